//! Keeps authentication on at a site whose applications have passwords.
//!
//! A member admits such applications by admitting every client without a certificate. Only authentication keeps the
//! others away from the keys.

use kvorum_admin_api::MemberResponse;
use kvorum_keys::text::quote;
use kvorum_member::AdminError;

use super::accounts;
use crate::context::Admin;
use crate::queries::IdentifiesAllClients;

/// Rejects disabling authentication if that would open the keys of applications with passwords to anonymous clients. The
/// caller has caught up with the cluster.
pub async fn check_auth_disable(admin: &Admin) -> Result<(), AdminError> {
    let member = &admin.member;
    let Some(user) = password_user(admin).filter(|_| member.auth().is_enabled()) else {
        return Ok(());
    };

    let query = |id| (!member.is_arbiter(id)).then_some(IdentifiesAllClients);
    let reports = admin.queries.query_each(query).await;
    let reason = reports.iter().find_map(|report| {
        let name = &report.member_name;
        match &report.response {
            MemberResponse::Report(true) => None,
            MemberResponse::Report(false) => Some(format!(
                "member {name} admits clients without a certificate of the cluster CA"
            )),
            MemberResponse::Missing(error) => Some(format!(
                "member {name} may admit clients without a certificate (failed to query it: {error})"
            )),
        }
    });
    let Some(reason) = reason else {
        return Ok(());
    };

    let advice = if admin.process.host.client_tls.uses_cluster_ca {
        "First give the applications certificates, and restart all members without `client-cert-auth = false` and without \
         http:// client URLs"
    } else {
        "First remove the applications that have passwords"
    };
    Err(AdminError::conflict(format!(
        "disabling authentication would open all keys to anonymous clients, because {user} connects with a password and \
         {reason}. {advice}"
    )))
}

/// Returns the name of an application with a password. Under the cluster CA, that includes one that was set up with etcd's
/// commands. Without it, such users keep etcd's rules.
fn password_user(admin: &Admin) -> Option<String> {
    let users = admin.member.auth().store();

    if admin.process.host.client_tls.uses_cluster_ca {
        let user = users.users().find(|user| {
            !user.password.is_empty() && !users.is_root(&String::from_utf8_lossy(&user.name))
        });
        return user.map(|user| quote(&user.name));
    }

    let mut applications = accounts::list(&users, &admin.member.ca_state()).into_iter();
    let application = applications.find(|application| application.has_password);
    application.map(|application| quote(application.name.as_bytes()))
}
