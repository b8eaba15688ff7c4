//! Changes to users and roles, their confirmations, and the equivalent etcdctl command for each.

use kvorum_admin_api::{
    ByteString, GrantedAccess, KeyRange, UserChange, UserSummary, UsersResponse,
};

use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::text::bytes::{prefix_end, shell_word};

/// Name of both the role with full access and the user that is required to enable authentication.
pub const ROOT: &str = "root";

/// Returns the equivalent etcdctl command, or an empty string if a name is missing. etcdctl prompts for passwords.
pub(super) fn command(change: &UserChange) -> String {
    let (words, names): (&str, Vec<&String>) = match change {
        UserChange::AddUser { name, .. } => ("user add", vec![name]),
        UserChange::DeleteUser { name } => ("user delete", vec![name]),
        UserChange::SetPassword { name, .. } => ("user passwd", vec![name]),
        UserChange::GrantRole { user, role } => ("user grant-role", vec![user, role]),
        UserChange::RevokeRole { user, role } => ("user revoke-role", vec![user, role]),
        UserChange::AddRole { name } => ("role add", vec![name]),
        UserChange::DeleteRole { name } => ("role delete", vec![name]),
        UserChange::GrantPermission { role, .. } => ("role grant-permission", vec![role]),
        UserChange::RevokePermission { role, .. } => ("role revoke-permission", vec![role]),
        UserChange::SetAuthentication { enabled: true } => ("auth enable", Vec::new()),
        UserChange::SetAuthentication { enabled: false } => ("auth disable", Vec::new()),
    };
    if names.iter().any(|name| name.is_empty()) {
        return String::new();
    }

    let mut line = format!("etcdctl {words}");
    for name in names {
        line += " ";
        line += &shell_word(name.as_bytes());
    }

    line + &match change {
        UserChange::AddUser { password: None, .. } => " --no-password".to_owned(),
        UserChange::GrantPermission { permission, .. } => {
            let access = match permission.access {
                GrantedAccess::Read => "read",
                GrantedAccess::Write => "write",
                GrantedAccess::ReadWrite => "readwrite",
            };
            format!(" {access} {}", range_arguments(&permission.keys))
        }
        UserChange::RevokePermission { keys, .. } => format!(" {}", range_arguments(keys)),
        _ => String::new(),
    }
}

/// Returns the equivalent commands, or an empty string while a name is missing.
pub(super) fn commands(changes: &[UserChange]) -> String {
    let lines: Vec<String> = changes.iter().map(command).collect();
    if lines.iter().any(String::is_empty) {
        return String::new();
    }
    lines.join(" && ")
}

fn range_arguments(keys: &KeyRange) -> String {
    let key = keys.key.bytes();
    let end = keys.range_end.as_ref();
    let word = shell_word(&key);
    match end.map(ByteString::bytes) {
        None => word,
        Some(end) if end == [0] && key == [0] => "'' --prefix".to_owned(),
        Some(end) if end == prefix_end(&key) => format!("{word} --prefix"),
        Some(end) if end == [0] => format!("{word} --from-key"),
        Some(end) => format!("{word} {}", shell_word(&end)),
    }
}

/// Builds a row action that applies `change` after confirmation.
pub(super) fn action(
    title: String,
    text: String,
    confirm_label: &'static str,
    change: UserChange,
    send: SendChange<UserChange>,
) -> (&'static str, Confirmation) {
    let command = command(&change);
    let run = move || send(change.clone());
    (
        confirm_label,
        Confirmation::new(title, text, confirm_label, command, run),
    )
}

/// If `is_last`, adds a warning and a typed confirmation to an action that removes the last user with both a password
/// and the root role.
pub(super) fn guard_last_root(
    (confirm_label, mut confirmation): (&'static str, Confirmation),
    is_last: bool,
    word: &str,
) -> (&'static str, Confirmation) {
    if is_last {
        confirmation.text += " Warning: no user with a password and the root role will remain, so users, roles and \
                          members can no longer be managed in the console.";
        let hint = "To regain access, run kvorum admin login-link on a member's host.";
        confirmation.challenge =
            Some((word.to_owned(), format!("{hint} To confirm, type: {word}")));
    }
    (confirm_label, confirmation)
}

/// Returns `true` if `name` is the only user with both a password and the root role.
pub(super) fn is_last_root(store: &UsersResponse, name: &str) -> bool {
    let mut roots = store.users.iter().filter(|user| is_root(user));
    roots.next().is_some_and(|user| user.name == name) && roots.next().is_none()
}

pub(super) fn is_root(user: &UserSummary) -> bool {
    user.has_password && user.roles.iter().any(|role| role == ROOT)
}

/// Returns the confirmation for revoking the root role from the last user who can sign in with it.
pub(super) fn revoke_last_root(user: &str, send: SendChange<UserChange>) -> Confirmation {
    let revoke = action(
        format!("Revoke role {ROOT} from {user}?"),
        "The user loses full access.".to_owned(),
        "Revoke",
        UserChange::RevokeRole {
            user: user.to_owned(),
            role: ROOT.to_owned(),
        },
        send,
    );
    guard_last_root(revoke, true, user).1
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::Secret;

    use super::*;

    #[test]
    fn command_omits_password() {
        let name = || "ada".to_owned();
        let password = || Secret("secret".into());
        for (change, expected) in [
            (
                UserChange::AddUser {
                    name: name(),
                    password: Some(password()),
                },
                "user add ada",
            ),
            (
                UserChange::AddUser {
                    name: "a b".into(),
                    password: None,
                },
                "user add 'a b' --no-password",
            ),
            (
                UserChange::SetPassword {
                    name: name(),
                    password: password(),
                },
                "user passwd ada",
            ),
            (
                UserChange::GrantRole {
                    user: name(),
                    role: "app".into(),
                },
                "user grant-role ada app",
            ),
        ] {
            assert_eq!(command(&change), format!("etcdctl {expected}"));
        }
    }
}
