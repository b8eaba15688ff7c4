//! Keeps authentication on at a site whose applications have passwords.
//!
//! A member admits such applications by admitting every client without a certificate. Only authentication keeps the
//! others away from the keys.

use kvorum_admin_api::{MemberReport, MemberResponse};
use kvorum_keys::text::quote;
use kvorum_member::AdminError;

use super::accounts;
use crate::context::Admin;
use crate::process::host::ClientTls;
use crate::queries::ClientListener;

/// Rejects disabling authentication if that would open the keys of applications with passwords to anonymous clients. The
/// caller has caught up with the cluster.
pub async fn check_auth_disable(admin: &Admin) -> Result<(), AdminError> {
    let member = &admin.member;
    let users = member.auth().store();
    let with_passwords = users.users().filter(|user| !user.password.is_empty());
    let mut names = with_passwords.map(|user| String::from_utf8_lossy(&user.name));
    let Some(user) = names.find(|name| users.is_enabled() && !users.is_root(name)) else {
        return Ok(());
    };

    let mut applications = accounts::list(&users, &member.ca_state()).into_iter();
    let application = applications.find(|application| application.has_password);
    let uses_cluster_ca = admin.process.host.client_tls.uses_cluster_ca;
    if application.is_none() && !uses_cluster_ca {
        return Ok(());
    }

    let query = |id| (!member.is_arbiter(id)).then_some(ClientListener);
    let reports = admin.queries.query_each(query).await;
    let describe = |report| describe_open(report, application.is_some());
    let Some(reason) = reports.iter().find_map(describe) else {
        return Ok(());
    };

    let name = application.map_or(user, |application| application.name.into());
    let advice = if uses_cluster_ca {
        "First give the applications certificates, and restart all members without `client-cert-auth = false` and without \
         http:// client URLs"
    } else {
        "First remove the applications that have passwords"
    };
    Err(AdminError::conflict(format!(
        "disabling authentication would open all keys to anonymous clients, because {} connects with a password and \
         {reason}. {advice}",
        quote(name.as_bytes())
    )))
}

/// Says why a member would admit anonymous clients. A user from etcd's commands may be a person who only signs in to the
/// console, so without an application, only the setting that admits passwords counts.
fn describe_open(report: &MemberReport<ClientTls>, has_application: bool) -> Option<String> {
    let name = &report.member_name;
    match &report.response {
        MemberResponse::Report(tls) => {
            let is_open = !tls.requires_certificate || has_application && !tls.identifies_all_clients();
            is_open.then(|| {
                format!("member {name} admits clients without a certificate of the cluster CA")
            })
        }
        MemberResponse::Missing(error) => has_application.then(|| {
            format!("member {name} may admit clients without a certificate (failed to query it: {error})")
        }),
    }
}
