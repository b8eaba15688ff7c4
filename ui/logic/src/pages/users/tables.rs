//! Role and permission tables, and the confirmations for the actions on users and roles.

use kvorum_admin_api::{
    ClientOrigin, KeyPermission, MemberReport, OBSERVER_ROLE, UserChange, UserSummary,
    UsersResponse, WatchReport,
};

use super::changes::{ROOT, action, guard_last_root, is_last_root, is_root};
use super::forms;
use super::passwords::Passwords;
use super::roles::{BUILT_IN_ROLES, access, format_range, role_names, summarize_role};
use super::url::role_href;
use crate::components::dialogs::confirm::{Confirmation, SendChange};
use crate::components::tables::data_tables::{Cell, DataTable, TableRow};
use crate::text::bytes::escaped;
use crate::text::client_name::describe_client;

/// Returns the actions that edit a user; none for a name that has only a certificate. `own_name` is the signed-in user's.
pub fn edit_user(
    store: &UsersResponse,
    name: &str,
    own_name: &str,
    send: SendChange<UserChange>,
    passwords: Passwords,
) -> Vec<(&'static str, Confirmation)> {
    let Some(user) = store.users.iter().find(|user| user.name == name) else {
        return Vec::new();
    };

    let mut actions = vec![("Edit roles", forms::edit_roles(store, user, send).into())];
    // A new password ends the session before it could be shown, so users change their own under Account.
    if user.has_password && name != own_name {
        let form = forms::set_password(name, send, passwords);
        actions.push(("Set password", form.into()));
    }
    actions
}

fn or_dash(text: String) -> String {
    if text.is_empty() {
        "–".to_owned()
    } else {
        text
    }
}

/// Returns the action that ends all access under a name.
pub fn delete_user(
    store: &UsersResponse,
    name: &str,
    send: SendChange<UserChange>,
) -> (&'static str, Confirmation) {
    let clients = if store.is_enforced {
        "Its tokens, login links and watches end, and its certificates are revoked."
    } else {
        "Only certificates of the cluster CA lose their access, because authentication is disabled."
    };
    let delete = action(
        format!("Delete user {name}?"),
        format!("The user is signed out of all console sessions. {clients}"),
        "Delete",
        UserChange::DeleteUser {
            name: name.to_owned(),
        },
        send,
    );
    guard_last_root(delete, is_last_root(store, name), name)
}

/// Builds the table of roles.
pub fn list_roles(store: &UsersResponse, send: SendChange<UserChange>) -> DataTable {
    let row = |name: &str| {
        let holders: Vec<&str> = store
            .users
            .iter()
            .filter(|user| has_role(user, name))
            .map(|user| user.name.as_str())
            .collect();

        let mut actions = Vec::new();
        if name != ROOT {
            actions.push(("Edit users", forms::edit_holders(store, name, send).into()));
        }
        // A built-in role cannot be deleted unless it was added.
        if store.roles.iter().any(|role| role.name == name) {
            actions.push(delete_role(store, name, &holders, send));
        }

        TableRow {
            id: name.to_owned(),
            cells: vec![
                Cell::Link(escaped(name.as_bytes()), role_href(name)),
                Cell::text(summarize_role(store, name)),
                Cell::text(or_dash(holders.join(", "))),
            ],
            actions,
        }
    };
    DataTable {
        title: "Roles".to_owned(),
        columns: &["Name", "Permissions", "Users"],
        rows: role_names(store).into_iter().map(row).collect(),
        ..DataTable::default()
    }
}

fn has_role(user: &UserSummary, role: &str) -> bool {
    user.roles.iter().any(|held| held == role)
}

fn delete_role(
    store: &UsersResponse,
    name: &str,
    holders: &[&str],
    send: SendChange<UserChange>,
) -> (&'static str, Confirmation) {
    let text = match holders {
        [] => "No users have this role.".to_owned(),
        _ => format!(
            "These users will lose its permissions: {}.",
            holders.join(", ")
        ),
    };
    let delete = action(
        format!("Delete role {name}?"),
        text,
        "Delete",
        UserChange::DeleteRole {
            name: name.to_owned(),
        },
        send,
    );
    let is_last = name == ROOT && store.users.iter().any(is_root);
    guard_last_root(delete, is_last, name)
}

/// Returns the number of clients with active watches, and the names of those that do not match a user.
pub fn find_unknown_clients(
    store: &UsersResponse,
    reports: &[MemberReport<WatchReport>],
) -> (usize, Vec<String>) {
    let reports = reports.iter().filter_map(MemberReport::report);
    let watching = reports.flat_map(|report| &report.clients);

    // Deduplicate, because a client can have watches on several members.
    let mut clients: Vec<&ClientOrigin> = Vec::new();
    for watcher in watching.filter(|watcher| watcher.watches > 0) {
        if !clients.contains(&&watcher.client) {
            clients.push(&watcher.client);
        }
    }

    let is_user = |name: &str| store.users.iter().any(|user| user.name == name);
    let unknown = clients.iter().filter(|client| !is_user(&client.user));
    let names = unknown.map(|client| describe_client(client).0);
    (clients.len(), names.collect())
}

/// Builds the table of the authentication status. `clients` is the result of [`find_unknown_clients`].
pub fn authentication(
    store: &UsersResponse,
    clients: Option<(usize, Vec<String>)>,
    send: SendChange<UserChange>,
) -> DataTable {
    let root = store
        .users
        .iter()
        .find(|user| user.name == ROOT)
        .filter(|user| has_role(user, ROOT));
    let (disabled, effect) = if store.is_enforced {
        (Cell::text("Certificates only"), CERTIFICATES_ONLY)
    } else {
        (
            Cell::Warning("Disabled".to_owned(), String::new()),
            AUTH_DISABLED,
        )
    };
    let (state, description, actions) = match (store.auth_enabled, root) {
        (true, _) => (
            Cell::Badge("good", "Enabled".to_owned(), String::new()),
            "Clients must authenticate and are limited by their roles.",
            vec![disable_auth(send)],
        ),
        (false, Some(root)) => (disabled, effect, vec![enable_auth(root, clients, send)]),
        (false, None) => (disabled, effect, Vec::new()),
    };

    let mut notes = vec!["The console requires a login regardless of this setting.".to_owned()];
    if !store.auth_enabled && root.is_none() {
        notes.push(
            "To enable authentication, first add a root user with a password and grant it the root role.".to_owned(),
        );
    }

    DataTable {
        title: "Client authentication".to_owned(),
        notes,
        columns: &["Status", "Description"],
        rows: vec![TableRow {
            id: "authentication".to_owned(),
            cells: vec![state, Cell::text(description)],
            actions,
        }],
        empty: String::new(),
    }
}

const AUTH_DISABLED: &str = "Any client that can connect without a certificate of the cluster CA can read and write all keys.";
const CERTIFICATES_ONLY: &str = "Clients are limited by the roles of their certificate's user. Passwords are accepted only while \
    authentication is enabled.";

/// Members track only clients that have watches.
const UNLISTED: &str = "Clients without watches are not listed, but must also authenticate.";

fn enable_auth(
    root: &UserSummary,
    clients: Option<(usize, Vec<String>)>,
    send: SendChange<UserChange>,
) -> (&'static str, Confirmation) {
    let affected = match clients {
        None => String::new(),
        Some((0, _)) => format!("No clients have active watches. {UNLISTED} "),
        Some((all, unknown)) if unknown.is_empty() => {
            format!("Clients with active watches: {all}, all matching a user. {UNLISTED} ")
        }
        Some((all, unknown)) => format!(
            "Clients with active watches: {all}. These match no user and will lose access: {}. {UNLISTED} ",
            unknown.join(", ")
        ),
    };

    let root = if root.has_password {
        "The required root user exists and has a password."
    } else {
        "The root user has no password and can authenticate only with a certificate."
    };

    action(
        "Enable authentication?".to_owned(),
        format!(
            "Clients must authenticate with a certificate or password and are limited by their roles. All other \
             clients are rejected immediately, and their watches are canceled. {affected}{root}"
        ),
        "Enable",
        UserChange::SetAuthentication { enabled: true },
        send,
    )
}

fn disable_auth(send: SendChange<UserChange>) -> (&'static str, Confirmation) {
    action(
        "Disable authentication?".to_owned(),
        "Certificates of the cluster CA stay limited by their roles. Any other client that can connect will be able to \
         read and write all keys and, without the cluster CA, to change members, users and roles. All tokens are \
         invalidated. The console still requires a login."
            .to_owned(),
        "Disable",
        UserChange::SetAuthentication { enabled: false },send
    )
}

/// Builds the table of a role's permissions.
pub fn permissions_of(
    store: &UsersResponse,
    name: &str,
    send: SendChange<UserChange>,
) -> DataTable {
    let role = store.roles.iter().find(|role| role.name == name);
    if role.is_none() && !BUILT_IN_ROLES.contains(&name) {
        return unknown_role(name);
    }

    let row = |permission: &KeyPermission| {
        let keys = format_range(&permission.keys);
        let revoke = action(
            format!("Revoke permission for {keys}?"),
            format!("Users with role {name} lose this permission unless another role grants it."),
            "Revoke",
            UserChange::RevokePermission {
                role: name.to_owned(),
                keys: permission.keys.clone(),
            },
            send,
        );

        TableRow {
            id: keys.clone(),
            cells: vec![Cell::Code(keys), Cell::text(access(permission.access))],
            actions: vec![revoke],
        }
    };

    let permissions = role.into_iter().flat_map(|role| &role.permissions);
    DataTable {
        title: format!("Role {name}"),
        columns: &["Keys", "Access"],
        rows: permissions.map(row).collect(),
        empty: match name {
            ROOT => "This role has full access.",
            OBSERVER_ROLE => {
                "This role reads the status, events, metrics and the list of backups, and no key."
            }
            _ => "This role has no permissions.",
        }
        .to_owned(),
        ..DataTable::default()
    }
}

fn unknown_role(name: &str) -> DataTable {
    DataTable {
        title: "Unknown role".to_owned(),
        empty: format!("The role {name} does not exist. It may have been deleted."),
        ..DataTable::default()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{
        ByteString, GrantedAccess, KeyRange, MemberResponse, RoleSummary, WatchClient,
    };

    use super::*;
    use crate::components::dialogs::confirm::never_send;
    use crate::pages::users::roles::is_application;

    fn store() -> UsersResponse {
        let user = |name: &str, has_password, roles: &[&str]| UserSummary {
            name: name.into(),
            has_password,
            roles: roles.iter().map(|role| (*role).to_owned()).collect(),
        };
        let permission = |access, key: &[u8], end: Option<&[u8]>| KeyPermission {
            keys: KeyRange {
                key: ByteString::new(key),
                range_end: end.map(ByteString::new),
            },
            access,
        };

        UsersResponse {
            auth_enabled: false,
            is_enforced: false,
            users: vec![
                user("ada", true, &["app", "root"]),
                user("root", false, &["root"]),
            ],
            roles: vec![RoleSummary {
                name: "app".into(),
                permissions: vec![
                    permission(GrantedAccess::ReadWrite, b"/app/", Some(b"/app0")),
                    permission(GrantedAccess::Read, b"a", Some(b"c")),
                    permission(GrantedAccess::Write, b"motd", None),
                ],
            }],
        }
    }

    fn cells(row: &TableRow) -> String {
        let cell = |cell: &Cell| match cell {
            Cell::Text(text, _) | Cell::Code(text) | Cell::Link(text, _) => text.clone(),
            other => format!("{other:?}"),
        };
        row.cells.iter().map(cell).collect::<Vec<_>>().join(" | ")
    }

    #[test]
    fn lists_roles_with_permissions_and_users() {
        let store = store();
        let roles: Vec<_> = list_roles(&store, never_send)
            .rows
            .iter()
            .map(cells)
            .collect();
        let permissions = "read and write /app/…, read keys from a to c, write motd";
        assert_eq!(
            roles,
            [
                format!("app | {permissions} | ada"),
                "root | full access | ada, root".to_owned(),
                format!("{OBSERVER_ROLE} | status, events, metrics and the list of backups | –")
            ]
        );

        let permissions = permissions_of(&store, "app", never_send);
        let revoke = &permissions.rows[0].actions[0].1;
        assert_eq!(
            revoke.command,
            "etcdctl role revoke-permission app /app/ --prefix"
        );
        let permissions_of = |store, name| permissions_of(store, name, never_send);
        assert!(
            permissions_of(&store, "deleted")
                .title
                .starts_with("Unknown")
        );
    }

    #[test]
    fn applications_are_not_repeated() {
        let mut store = store();
        store.roles[0].name = "app:shop".into();
        store.users[0].name = "shop".into();
        store.users[0].roles = vec!["app:shop".into()];
        assert!(is_application(&store.users[0]));
        assert_eq!(role_names(&store), BUILT_IN_ROLES);

        // Access beyond the application's must stay in sight.
        store.users[1].roles.push("app:shop".into());
        assert_eq!(role_names(&store), ["app:shop", ROOT, OBSERVER_ROLE]);
        store.users[0].roles.push(ROOT.into());
        assert!(!is_application(&store.users[0]));
    }

    #[test]
    fn guards_last_root_with_password() {
        let mut store = store();
        let guards = |store: &UsersResponse| {
            let actions = [
                delete_user(store, "ada", never_send),
                delete_user(store, "root", never_send),
                delete_role(store, ROOT, &[], never_send),
            ];
            actions.map(|(_, confirmation)| confirmation.challenge.is_some())
        };

        // The root user has no password, so it does not count.
        assert_eq!(guards(&store), [true, false, true]);
        store.users[1].has_password = true;
        assert_eq!(guards(&store), [false, false, true]);
    }

    #[test]
    fn enabling_auth_requires_root_and_lists_affected_clients() {
        let mut store = store();
        let client = |user: &str, watches| WatchClient {
            client: ClientOrigin {
                address: "127.0.0.1".into(),
                user: user.into(),
                user_agent: String::new(),
            },
            watches,
            ..WatchClient::default()
        };

        let report = |id: &str, clients| MemberReport {
            member_id: id.parse().expect("the ID is hexadecimal"),
            member_name: id.into(),
            is_self: false,
            response: MemberResponse::Report(WatchReport {
                clients,
                ..WatchReport::default()
            }),
        };
        let reports = [
            report("1", vec![client("", 1), client("ada", 2), client("web", 0)]),
            report("2", vec![client("", 1)]),
        ];
        let clients = find_unknown_clients(&store, &reports);
        assert_eq!(clients, (2, vec!["127.0.0.1".to_owned()]));

        let dialog_text = |store: &UsersResponse| {
            let table = authentication(store, Some(clients.clone()), never_send);
            let change = table.rows[0].actions.first();
            change.map(|(_, confirmation)| confirmation.text.clone())
        };
        let text = dialog_text(&store).expect("root exists");
        assert!(
            text.contains("watches: 2. These match no user and will lose access: 127.0.0.1."),
            "{text}"
        );
        assert!(text.contains("root user has no password"), "{text}");

        let (_, unwatched) = enable_auth(&store.users[1], Some((0, Vec::new())), never_send);
        assert!(unwatched.text.contains("without watches"));
        store.users.pop();
        assert_eq!(dialog_text(&store), None);
    }
}
