//! Single-use links that set a console password, for the first administrator and after a password is lost, or that sign in
//! a declared user.

use std::collections::BTreeSet;

use kvorum_admin_api::{CreateSetupLinkRequest, Secret, SetupLink};
use kvorum_core::auth::{DISABLED_PASSWORD, ROOT_USER};
use kvorum_core::ca::CaError;
use kvorum_member::console_tables::{self, ConsoleRequestError};
use kvorum_member::{AdminError, Error, MemberHandle};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{PresentedKey, UserPassword, auth_op};

use crate::audit::{Actor, AuditRecord};
use crate::context::Admin;
use crate::{session_epoch, users};

/// Creates a link to this member's console.
///
/// # Errors
/// Returns an error if the console has no login, the user does not exist, or there is no quorum.
pub async fn create(
    admin: &Admin,
    actor: &Actor,
    request: CreateSetupLinkRequest,
) -> Result<SetupLink, AdminError> {
    let console_url = login_url(admin)?;
    let user = request.user.as_deref().unwrap_or(ROOT_USER);
    if admin.member.auth().store().is_declared(user) {
        return Err(AdminError::conflict(format!(
            "{user} is a declared user, who requests a link with its own key: add --cert and --key"
        )));
    }

    if request.end_sessions {
        end_logins(&admin.member, actor, user).await?;
    }

    // The page of the first administrator's link also sets up the cluster, and that link ends once there is one.
    let first_run = user == ROOT_USER
        && admin.catch_up().await
        && !admin.member.auth().store().has_administrator();
    let created = new_link(&admin.member, console_url, first_run, user, &actor.name).await;
    created.map_err(|error| api_error(user, error))
}

/// Ends all sessions and links, and the password of `user`, any of which may have leaked.
async fn end_logins(member: &MemberHandle, actor: &Actor, user: &str) -> Result<(), AdminError> {
    // First, so that the password can request no further link.
    member.read_barrier().await?;
    disable_password(member, actor, user).await?;

    let ended = member.end_console_sessions(&actor.name).await;
    ended.map_err(|error| {
        AdminError::unavailable(format!("failed to invalidate sessions: {error}"))
    })?;

    // An earlier link would open a session, and replace the password that the new link sets.
    let linked: BTreeSet<String> = member
        .console()
        .links()
        .map(|link| link.user.clone())
        .collect();
    for user in linked {
        session_epoch::end_links(member, &user).await?;
    }

    // An earlier link may have set a password meanwhile.
    disable_password(member, actor, user).await
}

async fn disable_password(
    member: &MemberHandle,
    actor: &Actor,
    user: &str,
) -> Result<(), AdminError> {
    let store = member.auth().store();
    let password = store.user(user).map(|user| &user.password);
    if password.is_none_or(|hash| hash.is_empty() || *hash == DISABLED_PASSWORD) {
        return Ok(());
    }

    let change = auth_op::Op::UserChangePassword(UserPassword {
        name: user.to_owned(),
        password_hash: DISABLED_PASSWORD,
    });
    let changed = member.auth().change(&actor.auth_info, change).await;
    let result = changed.map(drop).map_err(users::api_error);

    let attempt = AuditRecord {
        operation: AuditOperation::PasswordChanged,
        detail: format!("{user}: disabled by a reset"),
    };
    actor.record(member, attempt, &result).await;
    result
}

/// Creates a link that signs in the declared user who has presented `key`.
///
/// # Errors
/// Returns an error if the console has no login, the key has lost its access, or there is no quorum.
pub async fn create_for_key(admin: &Admin, key: &PresentedKey) -> Result<SetupLink, AdminError> {
    let console_url = login_url(admin)?;
    let ca_state = admin.member.ca_state();
    let declared = ca_state
        .declared_user(&key.user)
        .filter(|declared| declared.sha256 == key.sha256)
        .ok_or(Error::Ca(CaError::RequesterRejected))?;

    let created = admin.member.create_key_link(declared).await;
    let link = created.map_err(|error| api_error(&key.user, error))?;
    Ok(with_url(console_url, &link))
}

fn login_url(admin: &Admin) -> Result<&str, AdminError> {
    let message = "console login is not enabled on this member: start it with --listen-console-url and \
        --console-login required";
    let url = admin.process.login_url.as_deref();
    url.ok_or_else(|| AdminError::conflict(message))
}

fn api_error(user: &str, error: ConsoleRequestError) -> AdminError {
    match error {
        ConsoleRequestError::Rejected(error) => {
            AdminError::unprocessable(format!("{user:?}: {error}"))
        }
        error => AdminError::unavailable(format!("failed to create setup link: {error}")),
    }
}

/// Returns a link that sets the root password, or `None` if an administrator already exists. Call this once the member
/// is ready.
///
/// # Errors
/// Returns an error if there is no quorum, or if an administrator was created concurrently.
pub async fn first(
    member: &MemberHandle,
    console_url: &str,
) -> Result<Option<SetupLink>, ConsoleRequestError> {
    member.create_session_key().await?;
    if member.auth().store().has_administrator() {
        return Ok(None);
    }

    new_link(member, console_url, true, ROOT_USER, "member startup")
        .await
        .map(Some)
}

async fn new_link(
    member: &MemberHandle,
    console_url: &str,
    first_run: bool,
    user: &str,
    by: &str,
) -> Result<SetupLink, ConsoleRequestError> {
    let link = member.create_setup_link(first_run, user, by).await?;
    Ok(with_url(console_url, &link))
}

fn with_url(console_url: &str, link: &console_tables::SetupLink) -> SetupLink {
    // The code follows `#`, which browsers do not send to the server.
    let url = format!(
        "{}/setup#{}",
        console_url.trim_end_matches('/'),
        &*link.code
    );
    SetupLink {
        url: Secret(url),
        expires_unix_ms: link.expires.unix_ms(),
    }
}
