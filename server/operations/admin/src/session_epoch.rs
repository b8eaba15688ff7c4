//! The epoch of a user's console sessions. A session is valid only in the epoch in which it was opened.
//!
//! Sessions are not stored, so a revocation only suspends them: they would be accepted again once it is undone. Undoing it
//! therefore starts a new epoch. The epoch is the version of a task record, which every release replicates.

use std::fmt::Display;

use bytes::Bytes;
use kvorum_core::auth::ROOT_USER;
use kvorum_member::{AdminError, MemberHandle, Record};
use kvorum_proto::kvorumpb::{SetupLinkCreate, console_op::Op};

/// One for each user. It has no value.
const RECORDS: Record<Bytes> = Record::bytes("session-epoch/");

/// Returns the epoch of a user, as this member has applied it. The first one is 0.
#[must_use]
pub fn current(member: &MemberHandle, user: &str) -> u64 {
    RECORDS.of(user).version(&member.console())
}

/// Ends all sessions of a user, and the login links that could open one.
pub(crate) async fn advance(member: &MemberHandle, user: &str) -> Result<(), AdminError> {
    let epoch = current(member, user);
    let advanced = RECORDS.of(user).replace(member, epoch, None).await;
    advanced.map_err(not_ended)?;
    end_links(member, user).await
}

/// Ends the login links of a user.
pub(crate) async fn end_links(member: &MemberHandle, user: &str) -> Result<(), AdminError> {
    for change in expiring_links(member, user) {
        member.console_change(change).await.map_err(not_ended)?;
    }
    Ok(())
}

fn not_ended(error: impl Display) -> AdminError {
    let message = format!("failed to end the user's sessions: {error}; try again");
    AdminError::unavailable(message)
}

/// The log has no command that deletes a link, so each is replaced with an expired one. That requires root, or a user with a
/// password.
fn expiring_links(member: &MemberHandle, user: &str) -> Vec<Op> {
    let users = member.auth().store();
    if user != ROOT_USER && users.user(user).is_none_or(|user| user.password.is_empty()) {
        return Vec::new();
    }

    let (console, now_ms) = (member.console(), member.time().now.unix_ms());
    let open = console
        .links()
        .filter(|link| link.user == user && link.expires_unix_ms > now_ms);
    let expired = open.map(|link| SetupLinkCreate {
        code: link.digest.clone(),
        lifetime_ms: 0,
        first_run: false,
        user: user.to_owned(),
        by: "(expired, to replace an open link)".to_owned(),
        ..SetupLinkCreate::default()
    });
    expired.map(Op::LinkCreate).collect()
}
