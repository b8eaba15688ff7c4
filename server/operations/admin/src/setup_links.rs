//! Single-use links that set a console password: for the first administrator, and after a password is lost.

use std::collections::BTreeSet;

use kvorum_admin_api::{CreateSetupLinkRequest, Secret, SetupLink};
use kvorum_core::auth::ROOT_USER;
use kvorum_member::console_tables::ConsoleRequestError;
use kvorum_member::{AdminError, MemberHandle};

use crate::audit::Actor;
use crate::context::Admin;
use crate::session_epoch;

/// Creates a link to this member's console.
///
/// # Errors
/// Returns an error if the console has no login, the user does not exist, or there is no quorum.
pub async fn create(
    admin: &Admin,
    actor: &Actor,
    request: CreateSetupLinkRequest,
) -> Result<SetupLink, AdminError> {
    let Some(console_url) = &admin.process.login_url else {
        let message = "console login is not enabled on this member: start it with --listen-console-url and \
            --console-login required";
        return Err(AdminError::conflict(message));
    };

    if request.end_sessions {
        let ended = admin.member.end_console_sessions(&actor.name).await;
        ended.map_err(|error| {
            AdminError::unavailable(format!("failed to invalidate sessions: {error}"))
        })?;

        // An earlier link would open a session, and replace the password that the new link sets.
        let console = admin.member.console();
        let users: BTreeSet<String> = console.links().map(|link| link.user.clone()).collect();
        for user in users {
            session_epoch::end_links(&admin.member, &user).await?;
        }
    }

    let user = request.user.as_deref().unwrap_or(ROOT_USER);
    // The page of the first administrator's link also sets up the cluster, and that link ends once there is one.
    let first_run = user == ROOT_USER
        && admin.catch_up().await
        && !admin.member.auth().store().has_administrator();
    let created = new_link(&admin.member, console_url, first_run, user, &actor.name).await;
    created.map_err(|error| match error {
        ConsoleRequestError::Rejected(error) => {
            AdminError::unprocessable(format!("{user:?}: {error}"))
        }
        error => AdminError::unavailable(format!("failed to create setup link: {error}")),
    })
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

    // The code follows `#`, which browsers do not send to the server.
    let url = format!(
        "{}/setup#{}",
        console_url.trim_end_matches('/'),
        &*link.code
    );
    Ok(SetupLink {
        url: Secret(url),
        expires_unix_ms: link.expires.unix_ms(),
    })
}
