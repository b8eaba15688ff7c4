//! Forms for modifying users and roles, and the equivalent etcdctl command for each change.

use kvorum_console_api::{ByteString, GrantedAccess, KeyPermission, KeyRange, Secret, UserChange};
use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::components::ChangeFuture;
use crate::components::change_form::{ChangeForm, FieldKind, FormField};
use crate::text::bytes::{prefix_end, shell_word};

/// Name of both the role with full access and the user that is required to enable authentication.
pub(super) const ROOT: &str = "root";

/// Sends a change to the server.
pub(super) fn apply(change: UserChange) -> ChangeFuture {
    Box::pin(async move { api::change_users(&change).await.map(drop) })
}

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

const fn field(
    id: &'static str,
    label: &'static str,
    hint: &'static str,
    kind: FieldKind,
) -> FormField {
    FormField {
        id,
        label,
        hint,
        kind,
    }
}

fn value_at(values: &[String], index: usize) -> String {
    values.get(index).cloned().unwrap_or_default()
}

fn user_with_password(values: &[String]) -> UserChange {
    UserChange::AddUser {
        name: value_at(values, 0),
        password: Some(Secret(value_at(values, 1))),
    }
}

/// Adds a user and grants the role, if one was entered.
fn add_user(values: Vec<String>) -> ChangeFuture {
    Box::pin(async move {
        let user = value_at(&values, 0);
        let role = value_at(&values, 2);
        let role_exists = role.is_empty() || {
            let store = api::users().await?;
            role == ROOT || store.roles.iter().any(|existing| existing.name == role)
        };
        if !role_exists {
            return Err(ApiError {
                code: None,
                message: format!("role {role} not found: add it first or leave the field empty"),
                request_id: None,
            });
        }

        apply(user_with_password(&values)).await?;
        if role.is_empty() {
            return Ok(());
        }

        let grant = apply(UserChange::GrantRole { user, role }).await;
        grant.map_err(|error| ApiError {
            message: format!(
                "user added, but failed to grant the role: {}",
                error.message
            ),
            ..error
        })
    })
}

/// Returns the commands that add a user and grant the role, if one was entered.
fn add_user_command(values: &[String]) -> String {
    let user = value_at(values, 0);
    let role = value_at(values, 2);
    let add = command(&user_with_password(values));
    match command(&UserChange::GrantRole { user, role }) {
        grant if grant.is_empty() => add,
        grant => format!("{add} && {grant}"),
    }
}

fn user_with_certificate(values: &[String]) -> UserChange {
    UserChange::AddUser {
        name: value_at(values, 0),
        password: None,
    }
}

fn new_role(values: &[String]) -> UserChange {
    UserChange::AddRole {
        name: value_at(values, 0),
    }
}

fn new_password(values: &[String]) -> UserChange {
    UserChange::SetPassword {
        name: value_at(values, 0),
        password: Secret(value_at(values, 1)),
    }
}

/// Forms that add users and roles.
#[component]
pub(super) fn AddForms(refresh: RwSignal<u32>) -> impl IntoView {
    let name = FieldKind::Text;
    let password = FieldKind::Password;
    view! {
        <section class="card">
            <h2>"Add users and roles"</h2>
            <ChangeForm
                summary="Add user with password"
                fields=vec![
                    field("user-name", "Username", "", name),
                    field("user-password", "Password", "", password),
                    field("user-role", "Role", ROLE_HINT, FieldKind::Optional),
                ]
                submit_label="Add user"
                command=add_user_command
                run=add_user
                refresh
            />
            <ChangeForm
                summary="Add certificate-only user"
                fields=vec![field("certified-name", "Certificate name", CERTIFICATE_HINT, name)]
                submit_label="Add user"
                command=|values| command(&user_with_certificate(values))
                run=|values| apply(user_with_certificate(&values))
                refresh
            />
            <ChangeForm
                summary="Add role"
                fields=vec![field("role-name", "Role name", "Open the role afterward to grant permissions.", name)]
                submit_label="Add role"
                command=|values| command(&new_role(values))
                run=|values| apply(new_role(&values))
                refresh
            />
        </section>
    }
    .into_any()
}

const ROLE_HINT: &str = "Optional. Roles can also be granted later.";
const CERTIFICATE_HINT: &str =
    "Issue the certificate with kvorum cert client NAME. This user cannot have a password.";

/// Form that sets a user's password.
#[component]
pub(super) fn PasswordForm(user: String, refresh: RwSignal<u32>) -> impl IntoView {
    let hint = "Invalidates the user's sessions and tokens.";
    view! {
        <section class="card">
            <h2>"Edit user"</h2>
            <ChangeForm
                summary="Change password"
                fields=vec![
                    field("user-name", "Username", "", FieldKind::Text),
                    field("user-password", "New password", hint, FieldKind::Password),
                ]
                prefill=vec![user]
                submit_label="Set password"
                command=|values| command(&new_password(values))
                run=|values| apply(new_password(&values))
                refresh
            />
        </section>
    }
    .into_any()
}

const PREFIX: &str = "prefix";
const KEY: &str = "key";
const RANGE: &str = "range";
const ALL: &str = "all";
const RANGES: &[(&str, &str)] = &[
    (PREFIX, "Prefix"),
    (KEY, "Single key"),
    (RANGE, "Range"),
    (ALL, "All keys"),
];
const READ: &str = "read";
const WRITE: &str = "write";
const ACCESSES: &[(&str, &str)] = &[
    ("both", "Read and write"),
    (READ, "Read only"),
    (WRITE, "Write only"),
];

/// Form that grants a permission to a role.
#[component]
pub(super) fn GrantForm(role: String, refresh: RwSignal<u32>) -> impl IntoView {
    let key_hint = "Required unless the scope is all keys.";
    let end = "Exclusive; only used for a range. Leave empty for an open-ended range.";
    view! {
        <section class="card">
            <h2>"Edit role"</h2>
            <ChangeForm
                summary="Grant permission"
                fields=vec![
                    field("role-name", "Role name", "", FieldKind::Text),
                    field("grant-kind", "Scope", "", FieldKind::Choice(RANGES)),
                    field("grant-key", "Prefix or key", key_hint, FieldKind::Optional),
                    field("grant-end", "Range end", end, FieldKind::Optional),
                    field("grant-access", "Access", "", FieldKind::Choice(ACCESSES)),
                ]
                prefill=vec![role]
                submit_label="Grant permission"
                command=|values| grant(values).as_ref().map(command).unwrap_or_default()
                run=|values| match grant(&values) {
                    Some(change) => apply(change),
                    None => Box::pin(async { Err(missing_keys()) }),
                }
                refresh
            />
        </section>
    }
    .into_any()
}

fn missing_keys() -> ApiError {
    ApiError {
        code: None,
        message: "enter a prefix or key, or select \"All keys\" and leave it empty".to_owned(),
        request_id: None,
    }
}

/// Builds the change from the form values. Returns `None` if the key does not fit the selected scope.
fn grant(values: &[String]) -> Option<UserChange> {
    let kind = value_at(values, 1);
    let key = value_at(values, 2).into_bytes();
    if (kind == ALL) != key.is_empty() {
        return None;
    }

    let end = match &*kind {
        PREFIX | ALL => Some(prefix_end(&key)),
        RANGE => Some(match value_at(values, 3).into_bytes() {
            end if end.is_empty() => vec![0],
            end => end,
        }),
        _ => None,
    };

    // Keys cannot be empty, so the range of all keys starts at the smallest possible key.
    let key = if key.is_empty() && end.is_some() {
        vec![0]
    } else {
        key
    };

    Some(UserChange::GrantPermission {
        role: value_at(values, 0),
        permission: KeyPermission {
            keys: KeyRange {
                key: ByteString::new(&key),
                range_end: end.as_deref().map(ByteString::new),
            },
            access: match &*value_at(values, 4) {
                READ => GrantedAccess::Read,
                WRITE => GrantedAccess::Write,
                _ => GrantedAccess::ReadWrite,
            },
        },
    })
}

#[cfg(test)]
mod tests {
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

    #[test]
    fn grant_form_matches_command() {
        for (kind, key, end, access, expected) in [
            (PREFIX, "/app/", "", "both", "readwrite /app/ --prefix"),
            (ALL, "", "x", READ, "read '' --prefix"),
            (KEY, "motd", "x", WRITE, "write motd"),
            (RANGE, "a", "c", READ, "read a c"),
            (RANGE, "a", "", READ, "read a --from-key"),
        ] {
            let values = ["app", kind, key, end, access].map(str::to_owned);
            let line = command(&grant(&values).expect("complete"));
            let expected = format!("etcdctl role grant-permission app {expected}");
            assert_eq!(line, expected);
        }

        let empty_prefix = ["app", PREFIX, "", "", READ].map(str::to_owned);
        assert_eq!(
            grant(&empty_prefix),
            None,
            "an empty prefix would grant all keys"
        );
    }
}
