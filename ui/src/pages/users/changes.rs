//! Changes of users and roles: the forms, and the command of etcdctl for each change.

use kvorum_console_api::{ByteString, GrantedAccess, KeyPermission, KeyRange, Secret, UserChange};
use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::components::{ChangeForm, ChangeFuture, FieldKind, FormField};
use crate::text::bytes::{prefix_end, shell_word};

/// Role that permits everything, and user that authentication needs.
pub(super) const ROOT: &str = "root";

/// Makes a change.
pub(super) fn make(change: UserChange) -> ChangeFuture {
    Box::pin(async move { api::change_users(&change).await.map(drop) })
}

/// Returns the command that makes the same change, empty while a name is missing. etcdctl asks for passwords by itself.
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

fn typed_at(typed: &[String], index: usize) -> String {
    typed.get(index).cloned().unwrap_or_default()
}

fn user_with_password(typed: &[String]) -> UserChange {
    UserChange::AddUser {
        name: typed_at(typed, 0),
        password: Some(Secret(typed_at(typed, 1))),
    }
}

/// Adds a user, and grants the role if there is one.
fn add_user(typed: Vec<String>) -> ChangeFuture {
    Box::pin(async move {
        let user = typed_at(&typed, 0);
        let role = typed_at(&typed, 2);
        let is_there = role.is_empty() || {
            let store = api::users().await?;
            role == ROOT || store.roles.iter().any(|it| it.name == role)
        };
        if !is_there {
            return Err(ApiError {
                code: None,
                message: format!("there is no role {role}: add it first, or leave the field empty"),
                request_id: None,
            });
        }

        make(user_with_password(&typed)).await?;
        if role.is_empty() {
            return Ok(());
        }

        let granted = make(UserChange::GrantRole { user, role }).await;
        granted.map_err(|refused| ApiError {
            message: format!(
                "the user is added, but without the role: {}",
                refused.message
            ),
            ..refused
        })
    })
}

/// Returns the commands that add a user and grant the role, if there is one.
fn add_user_command(typed: &[String]) -> String {
    let user = typed_at(typed, 0);
    let role = typed_at(typed, 2);
    let add = command(&user_with_password(typed));
    match command(&UserChange::GrantRole { user, role }) {
        grant if grant.is_empty() => add,
        grant => format!("{add} && {grant}"),
    }
}

fn user_with_certificate(typed: &[String]) -> UserChange {
    UserChange::AddUser {
        name: typed_at(typed, 0),
        password: None,
    }
}

fn new_role(typed: &[String]) -> UserChange {
    UserChange::AddRole {
        name: typed_at(typed, 0),
    }
}

fn new_password(typed: &[String]) -> UserChange {
    UserChange::SetPassword {
        name: typed_at(typed, 0),
        password: Secret(typed_at(typed, 1)),
    }
}

/// Forms that add users and roles.
#[component]
pub(super) fn AddForms(again: RwSignal<u32>) -> impl IntoView {
    let name = FieldKind::Text;
    let password = FieldKind::Password;
    view! {
        <section class="card">
            <h2>"Add users and roles"</h2>
            <ChangeForm
                summary="Add a user with a password"
                fields=vec![
                    field("user-name", "Name of the user", "", name),
                    field("user-password", "Password of the user", "", password),
                    field("user-role", "Role", ROLE_HINT, FieldKind::Optional),
                ]
                yes="Add the user"
                command=add_user_command
                run=add_user
                again
            />
            <ChangeForm
                summary="Add a user with a client certificate only"
                fields=vec![field("certified-name", "Name in the certificate", CERTIFICATE_HINT, name)]
                yes="Add the user"
                command=|typed| command(&user_with_certificate(typed))
                run=|typed| make(user_with_certificate(&typed))
                again
            />
            <ChangeForm
                summary="Add a role"
                fields=vec![field("role-name", "Name of the role", "Then open it to grant permissions.", name)]
                yes="Add the role"
                command=|typed| command(&new_role(typed))
                run=|typed| make(new_role(&typed))
                again
            />
        </section>
    }
    .into_any()
}

const ROLE_HINT: &str =
    "Name of a role, which says what the user may do. You can grant roles later, too.";
const CERTIFICATE_HINT: &str =
    "kvorum cert client NAME creates a certificate. This user never gets a password.";

/// Form for a new password.
#[component]
pub(super) fn PasswordForm(user: String, again: RwSignal<u32>) -> impl IntoView {
    let hint = "Sessions and tokens of the user end.";
    view! {
        <section class="card">
            <h2>"Change the user"</h2>
            <ChangeForm
                summary="Set a new password"
                fields=vec![
                    field("user-name", "Name of the user", "", FieldKind::Text),
                    field("user-password", "New password of the user", hint, FieldKind::Password),
                ]
                given=vec![user]
                yes="Set the password"
                command=|typed| command(&new_password(typed))
                run=|typed| make(new_password(&typed))
                again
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
    (PREFIX, "All keys with a prefix"),
    (KEY, "One key"),
    (RANGE, "All keys from one to another"),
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
pub(super) fn GrantForm(role: String, again: RwSignal<u32>) -> impl IntoView {
    let first = "Empty for all keys only.";
    let end = "Only for a range, which ends before this key. Empty for all keys that follow.";
    view! {
        <section class="card">
            <h2>"Change the role"</h2>
            <ChangeForm
                summary="Grant a permission"
                fields=vec![
                    field("role-name", "Name of the role", "", FieldKind::Text),
                    field("grant-kind", "Keys", "", FieldKind::Choice(RANGES)),
                    field("grant-key", "Prefix or key", first, FieldKind::Optional),
                    field("grant-end", "End", end, FieldKind::Optional),
                    field("grant-access", "Access", "", FieldKind::Choice(ACCESSES)),
                ]
                given=vec![role]
                yes="Grant the permission"
                command=|typed| granted(typed).as_ref().map(command).unwrap_or_default()
                run=|typed| match granted(&typed) {
                    Some(change) => make(change),
                    None => Box::pin(async { Err(missing_keys()) }),
                }
                again
            />
        </section>
    }
    .into_any()
}

fn missing_keys() -> ApiError {
    ApiError {
        code: None,
        message: "type the prefix or key, or choose \"All keys\" without one".to_owned(),
        request_id: None,
    }
}

/// Returns the permission that is typed into the form; `None` if it does not say which keys it is for.
fn granted(typed: &[String]) -> Option<UserChange> {
    let kind = typed_at(typed, 1);
    let key = typed_at(typed, 2).into_bytes();
    if (kind == ALL) != key.is_empty() {
        return None;
    }

    let end = match &*kind {
        PREFIX | ALL => Some(prefix_end(&key)),
        RANGE => Some(match typed_at(typed, 3).into_bytes() {
            end if end.is_empty() => vec![0],
            end => end,
        }),
        _ => None,
    };

    // The store has no empty keys: all keys begin at the first possible one.
    let key = if key.is_empty() && end.is_some() {
        vec![0]
    } else {
        key
    };

    Some(UserChange::GrantPermission {
        role: typed_at(typed, 0),
        permission: KeyPermission {
            keys: KeyRange {
                key: ByteString::new(&key),
                range_end: end.as_deref().map(ByteString::new),
            },
            access: match &*typed_at(typed, 4) {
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
    fn a_command_makes_the_same_change_and_has_no_password() {
        let name = || "ada".to_owned();
        let password = || Secret("secret".into());
        for (change, wanted) in [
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
            assert_eq!(command(&change), format!("etcdctl {wanted}"));
        }
    }

    #[test]
    fn a_typed_permission_is_the_one_of_the_command() {
        for (kind, key, end, access, wanted) in [
            (PREFIX, "/app/", "", "both", "readwrite /app/ --prefix"),
            (ALL, "", "x", READ, "read '' --prefix"),
            (KEY, "motd", "x", WRITE, "write motd"),
            (RANGE, "a", "c", READ, "read a c"),
            (RANGE, "a", "", READ, "read a --from-key"),
        ] {
            let typed = ["app", kind, key, end, access].map(str::to_owned);
            let line = command(&granted(&typed).expect("complete"));
            let wanted = format!("etcdctl role grant-permission app {wanted}");
            assert_eq!(line, wanted);
        }

        let nothing = ["app", PREFIX, "", "", READ].map(str::to_owned);
        assert_eq!(granted(&nothing), None, "it would be all keys");
    }
}
