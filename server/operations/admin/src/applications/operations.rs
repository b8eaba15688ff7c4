//! Operations that create, change and delete applications and reissue their credentials. Every attempted change is recorded in
//! the audit log, without the credentials.

use kvorum_admin_api::applications::{
    ApplicationCredentials, CERTIFICATE_TTL_MAX_S, CreateApplicationRequest,
    DeleteApplicationRequest, GrantAccessRequest, KeyScope, ReissueCredentialsRequest,
    SetupProgress, UpdateAccessRequest,
};
use kvorum_keys::text::quote;
use kvorum_member::AdminError;
use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::Permission;
use kvorum_proto::kvorumpb::CertificateKind;
use kvorum_settings::{BACKUP_TARGET, NOTIFICATION_CHANNELS};

use super::accounts::{self, Accounts, check_name, describe_access, permissions};
use super::credentials::{generate_password, issue_certificate};
use super::endpoints::Endpoints;
use super::snippets::{self, Connection};
use crate::audit::Actor;
use crate::context::Admin;

/// Smallest number of voters that tolerates a failure.
const FAULT_TOLERANT_VOTERS: usize = 3;
const PASSWORD_WITH_LIFETIME: &str = "a password does not expire: omit the lifetime";

/// Returns which steps of setting up the cluster are done.
#[must_use]
pub fn setup_progress(admin: &Admin) -> SetupProgress {
    let member = &admin.member;
    let ca_state = member.ca_state();
    let mut keys = ca_state.client_keys.values();
    let has_certificate =
        keys.any(|key| key.kind() == CertificateKind::Client && !ca_state.is_key_revoked(key));
    let voters = member
        .members()
        .into_iter()
        .filter(|member| !member.is_learner);
    let channels = member
        .settings()
        .get(NOTIFICATION_CHANNELS)
        .and_then(|text| serde_json::from_str::<Vec<serde_json::Value>>(&text).ok());

    SetupProgress {
        has_application: has_certificate
            || !accounts::list(&member.auth().store(), &ca_state).is_empty(),
        is_fault_tolerant: voters.count() >= FAULT_TOLERANT_VOTERS,
        has_backups: member.settings().get(BACKUP_TARGET).is_some(),
        has_notifications: channels.is_some_and(|channels| !channels.is_empty()),
    }
}

/// Creates an application's user, role and credentials.
pub async fn create(
    admin: Admin,
    actor: Actor,
    request: CreateApplicationRequest,
) -> Result<ApplicationCredentials, AdminError> {
    let detail = describe(&request.name, &request.keys, request.read_only);
    let create = async move |admin, actor| {
        let credentials = create_application(&admin, &actor, &request).await?;
        Ok(with_warnings(&admin, credentials))
    };
    admin
        .audited(actor, AuditOperation::ApplicationCreated, detail, create)
        .await
}

/// Creates an application without credentials. Succeeds if it exists with the same access, so that each of its hosts
/// can request a certificate with the same command.
pub async fn grant(
    admin: Admin,
    actor: Actor,
    request: GrantAccessRequest,
) -> Result<(), AdminError> {
    let GrantAccessRequest {
        name,
        keys,
        read_only,
    } = request;
    let detail = describe(&name, &keys, read_only);
    let wanted = permissions(&keys, read_only);

    // A repeated command changes nothing, so it is not recorded.
    let is_current = admin.catch_up().await;
    let exists = |wanted: &Vec<_>| accounts(&admin, &actor).exists_with(&name, wanted);
    if is_current && wanted.as_ref().is_ok_and(exists) {
        return Ok(());
    }

    let create = async move |admin: Admin, actor| {
        accounts::check_name(&name)?;
        let wanted = wanted?;
        admin.require_quorum().await?;

        // The first check may have had no quorum.
        let accounts = accounts(&admin, &actor);
        if accounts.exists_with(&name, &wanted) {
            return Ok(());
        }

        accounts.check_no_user(&name)?;
        accounts.check_no_credentials(&name)?;
        accounts.create(&name, wanted, None, async { Ok(()) }).await
    };
    admin
        .audited(actor, AuditOperation::ApplicationCreated, detail, create)
        .await
}

/// Describes an application for the audit log.
fn describe(name: &str, keys: &KeyScope, is_read_only: bool) -> String {
    format!(
        "{}, {}",
        quote(name.as_bytes()),
        describe_access(keys, is_read_only)
    )
}

/// Changes the keys that an application may access. Its credentials stay the same.
pub async fn update_access(
    admin: Admin,
    actor: Actor,
    request: UpdateAccessRequest,
) -> Result<(), AdminError> {
    let UpdateAccessRequest {
        name,
        keys,
        read_only,
    } = request.clone();
    let describe = move |granted: Option<&Vec<Permission>>| match granted {
        Some(granted) => {
            let name = quote(request.name.as_bytes());
            format!("{name}, {}", accounts::describe_permissions(granted))
        }
        None => describe(&request.name, &request.keys, read_only.unwrap_or_default()),
    };

    let update = async move |admin: Admin, actor| {
        admin.check_not_declared(&name, "change")?;
        admin.require_quorum().await?;

        let accounts = accounts(&admin, &actor);
        accounts.find(&name)?;
        let wanted = match read_only {
            Some(is_read_only) => permissions(&keys, is_read_only)?,
            None => accounts::with_same_access(&keys, &accounts.granted(&name))?,
        };
        accounts.set_permissions(&name, &wanted).await?;
        Ok(wanted)
    };
    let operation = AuditOperation::ApplicationAccessChanged;
    admin
        .audited_with(actor, operation, describe, update)
        .await
        .map(drop)
}

/// Issues a new certificate or password.
pub async fn reissue(
    admin: Admin,
    actor: Actor,
    request: ReissueCredentialsRequest,
) -> Result<ApplicationCredentials, AdminError> {
    let detail = quote(request.name.as_bytes());
    let reissue = async move |admin, actor| {
        let credentials = reissue_credentials(&admin, &actor, &request).await?;
        Ok(with_warnings(&admin, credentials))
    };
    let operation = AuditOperation::ApplicationCredentialsReissued;
    admin.audited(actor, operation, detail, reissue).await
}

/// Deletes an application, and revokes its certificates.
pub async fn delete(
    admin: Admin,
    actor: Actor,
    DeleteApplicationRequest { name }: DeleteApplicationRequest,
) -> Result<(), AdminError> {
    let detail = quote(name.as_bytes());
    let delete = async move |admin: Admin, actor| {
        admin.check_not_declared(&name, "remove")?;
        admin.require_quorum().await?;
        accounts(&admin, &actor).delete(&admin, &name).await
    };
    admin
        .audited(actor, AuditOperation::ApplicationDeleted, detail, delete)
        .await
}

fn with_warnings(admin: &Admin, mut credentials: ApplicationCredentials) -> ApplicationCredentials {
    credentials.warnings.extend(accounts::auth_warning(admin));

    let users = admin.member.auth().store();
    let hash = users.password_hash(&credentials.name);
    if hash.is_ok_and(|hash| !hash.is_empty()) {
        let endpoints = Endpoints::of(&admin.member, admin.process.host.client_tls);
        let requirements = endpoints.password_requirements(&users);
        credentials.warnings.extend(requirements);
    }
    credentials
}

fn accounts<'a>(admin: &'a Admin, actor: &Actor) -> Accounts<'a> {
    Accounts {
        member: &admin.member,
        caller: actor.auth_info.clone(),
    }
}

async fn endpoints(admin: &Admin) -> Result<Endpoints, AdminError> {
    if admin.member.is_self_arbiter() == Some(true) {
        let text = "an arbiter serves no clients: run this on another member";
        return Err(AdminError::conflict(text));
    }

    admin.require_quorum().await?;
    let endpoints = Endpoints::of(&admin.member, admin.process.host.client_tls);
    if endpoints.urls.is_empty() {
        let text =
            "no voter advertises a client URL: try again in a moment, or set advertise-client-urls";
        return Err(AdminError::conflict(text));
    }

    Ok(endpoints)
}

/// Returns the lifetime to request from the CA, where 0 selects the default.
fn lifetime_s(requested: Option<i64>) -> Result<i64, AdminError> {
    match requested {
        None => Ok(0),
        Some(ttl_s @ 1..=CERTIFICATE_TTL_MAX_S) => Ok(ttl_s),
        _ => Err(AdminError::unprocessable(
            "the certificate lifetime is out of range: use 1s to 3650d",
        )),
    }
}

async fn create_application(
    admin: &Admin,
    actor: &Actor,
    request: &CreateApplicationRequest,
) -> Result<ApplicationCredentials, AdminError> {
    let name = request.name.as_str();
    accounts::check_name(name)?;
    let permissions = permissions(&request.keys, request.read_only)?;
    let ttl_s = lifetime_s(request.ttl_s)?;

    let member = &admin.member;
    let endpoints = endpoints(admin).await?;
    check_credential_type(request, &endpoints)?;
    let accounts = accounts(admin, actor);
    accounts.check_no_user(name)?;
    accounts.check_no_credentials(name)?;

    let issued = if request.password {
        let (issued, hash) = generate_password(member, name).await?;
        accounts
            .create(name, permissions, Some(hash), async { Ok(issued) })
            .await?
    } else {
        let by = actor.name.clone();
        let certificate = issue_certificate(member, name, ttl_s, &by);
        accounts
            .create(name, permissions, None, certificate)
            .await?
    };

    let connection = Connection {
        name,
        keys: &request.keys,
        is_read_only: request.read_only,
        has_password: request.password,
        endpoints: &endpoints,
    };
    issued.bundle(member, name, &endpoints, snippets::all(&connection))
}

fn check_credential_type(
    request: &CreateApplicationRequest,
    endpoints: &Endpoints,
) -> Result<(), AdminError> {
    if request.password && request.ttl_s.is_some() {
        return Err(AdminError::unprocessable(PASSWORD_WITH_LIFETIME));
    }
    if !request.password && !endpoints.accept_certificates() {
        let text = "the client port does not use the cluster CA, so it accepts none of its certificates: choose a password";
        return Err(AdminError::conflict(text));
    }
    Ok(())
}

async fn reissue_credentials(
    admin: &Admin,
    actor: &Actor,
    request: &ReissueCredentialsRequest,
) -> Result<ApplicationCredentials, AdminError> {
    let name = request.name.as_str();
    let ttl_s = lifetime_s(request.ttl_s)?;
    let member = &admin.member;
    let endpoints = endpoints(admin).await?;
    let accounts = accounts(admin, actor);
    let application = match accounts.find(name) {
        Err(_) if member.auth().store().is_only_observer(name) => {
            return observer_credentials(admin, actor, name, ttl_s, &endpoints).await;
        }
        found => found?,
    };

    let is_usable =
        application.has_user && (application.has_password || endpoints.accept_certificates());
    if !is_usable || application.permissions.is_empty() {
        let text = format!(
            "application {name} has no usable user or permission: remove it and add it again"
        );
        return Err(AdminError::conflict(text));
    }

    if application.has_password && request.ttl_s.is_some() {
        return Err(AdminError::unprocessable(PASSWORD_WITH_LIFETIME));
    }

    let issued = if application.has_password {
        let (issued, hash) = generate_password(member, name).await?;
        accounts.set_password(name, hash).await?;
        issued
    } else {
        issue_certificate(member, name, ttl_s, &actor.name).await?
    };

    let connection = Connection {
        name,
        keys: &KeyScope::of(&application.permissions),
        is_read_only: application.is_read_only(),
        has_password: application.has_password,
        endpoints: &endpoints,
    };
    issued.bundle(member, name, &endpoints, snippets::all(&connection))
}

async fn observer_credentials(
    admin: &Admin,
    actor: &Actor,
    name: &str,
    ttl_s: i64,
    endpoints: &Endpoints,
) -> Result<ApplicationCredentials, AdminError> {
    check_name(name)?;
    if !endpoints.accept_certificates() {
        let text = format!(
            "the client port does not use the cluster CA: get a certificate for {name} from your own CA, or set a password"
        );
        return Err(AdminError::conflict(text));
    }

    let issued = issue_certificate(&admin.member, name, ttl_s, &actor.name).await?;
    let snippets = vec![snippets::observer(name, endpoints)];
    issued.bundle(&admin.member, name, endpoints, snippets)
}
