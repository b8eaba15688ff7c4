//! Tables of users, roles and permissions, with the questions before their changes.

use kvorum_console_api::{
    ByteString, ClientOrigin, GrantedAccess, KeyPermission, KeyRange, MemberReport, UserChange,
    UserSummary, UsersResponse, WatchReport,
};

use super::address::UsersView;
use super::changes::{ROOT, command, make};
use crate::api;
use crate::components::{Cell, Confirmation, DataTable, TableRow, TablesFuture};
use crate::text::bytes::{self, escaped, prefix_end};
use crate::text::client_name::describe_client;

/// Requests the lists of users and roles, and whether authentication is on.
pub(super) fn ask_all(_: String) -> TablesFuture {
    Box::pin(async {
        let store = api::users().await?;
        // Who would lose access is only of interest before authentication is on.
        let watching = if store.auth_enabled {
            None
        } else {
            api::watches().await.ok()
        };
        let clients = watching.map(|reports| find_strangers(&store, &reports));

        Ok(vec![
            list_users(&store),
            list_roles(&store),
            authentication(&store, clients),
        ])
    })
}

/// Requests the roles of a user.
pub(super) fn ask_user(name: String) -> TablesFuture {
    Box::pin(async move { Ok(vec![roles_of(&api::users().await?, &name)]) })
}

/// Requests the permissions of a role.
pub(super) fn ask_role(name: String) -> TablesFuture {
    Box::pin(async move { Ok(vec![permissions_of(&api::users().await?, &name)]) })
}

/// Returns the question before a change.
fn question(
    title: String,
    text: String,
    yes: &'static str,
    change: UserChange,
) -> (&'static str, Confirmation) {
    let command = command(&change);
    let run = move || make(change.clone());
    (yes, Confirmation::new(title, text, (yes, command), run))
}

/// Adds a warning, and a word to type, to a change after which nobody is left who signs in with a password and may do
/// everything.
fn guard_last_root(
    (yes, mut question): (&'static str, Confirmation),
    is_last: bool,
    word: &str,
) -> (&'static str, Confirmation) {
    if is_last {
        question.text += " Warning: nobody is left then who can sign in with a password and has the role root, so \
                          nobody can manage users, roles and members in this console.";
        let hint = "To get in again, you need kvorum admin login-link on the machine of a member.";
        question.typed = Some((
            word.to_owned(),
            format!("{hint} Type {word} if you are sure."),
        ));
    }
    (yes, question)
}

/// Returns `true` if no other user than `name` has a password and the role `root`.
fn is_last_root(store: &UsersResponse, name: &str) -> bool {
    let mut roots = store.users.iter().filter(|user| is_root(user));
    roots.next().is_some_and(|user| user.name == name) && roots.next().is_none()
}

fn is_root(user: &UserSummary) -> bool {
    user.has_password && user.roles.iter().any(|role| role == ROOT)
}

fn list_users(store: &UsersResponse) -> DataTable {
    let row = |user: &UserSummary| TableRow {
        id: user.name.clone(),
        cells: vec![
            Cell::Link(
                escaped(user.name.as_bytes()),
                UsersView::User(user.name.clone()).href(),
            ),
            Cell::text(sign_in(user)),
            Cell::text(or_dash(user.roles.join(", "))),
        ],
        changes: vec![delete_user(store, &user.name)],
    };
    DataTable {
        title: "Users".to_owned(),
        columns: &["Name", "Signs in with", "Roles"],
        rows: store.users.iter().map(row).collect(),
        empty: "There is no user yet.".to_owned(),
        ..DataTable::default()
    }
}

const fn sign_in(user: &UserSummary) -> &'static str {
    if user.has_password {
        "password or certificate"
    } else {
        "certificate only"
    }
}

fn or_dash(text: String) -> String {
    if text.is_empty() {
        "–".to_owned()
    } else {
        text
    }
}

fn delete_user(store: &UsersResponse, name: &str) -> (&'static str, Confirmation) {
    let clients = if store.auth_enabled {
        "Its tokens become invalid, its open watches end, and a certificate with this name gives no more access."
    } else {
        "Clients with this name keep their access, as authentication is off."
    };
    let delete = question(
        format!("Delete the user {name}?"),
        format!("The user is signed out of this console everywhere. {clients}"),
        "Delete",
        UserChange::DeleteUser {
            name: name.to_owned(),
        },
    );
    guard_last_root(delete, is_last_root(store, name), name)
}

/// Returns the names of all roles. The role `root` counts even if nobody has added it.
fn role_names(store: &UsersResponse) -> Vec<&str> {
    let names = store.roles.iter().map(|role| role.name.as_str());
    let mut names: Vec<&str> = names.collect();
    if !names.contains(&ROOT) {
        names.push(ROOT);
    }
    names
}

/// Summarizes the permissions of a role.
fn summarize_role(store: &UsersResponse, name: &str) -> String {
    if name == ROOT {
        return "everything".to_owned();
    }
    let role = store.roles.iter().find(|role| role.name == name);
    let permissions = role.into_iter().flat_map(|role| &role.permissions);
    let permission = |it: &KeyPermission| format!("{} {}", access(it.access), show_keys(&it.keys));
    or_dash(permissions.map(permission).collect::<Vec<_>>().join(", "))
}

pub(super) const fn access(access: GrantedAccess) -> &'static str {
    match access {
        GrantedAccess::Read => "read",
        GrantedAccess::Write => "write",
        GrantedAccess::ReadWrite => "read and write",
    }
}

/// Formats a range for a table: `/app/…` for a prefix.
fn show_keys(keys: &KeyRange) -> String {
    let key = keys.key.bytes();
    let end = keys.range_end.as_ref();
    match end.map(ByteString::bytes) {
        Some(end) if key != [0] && end == prefix_end(&key) => format!("{}…", escaped(&key)),
        // A key that ends with an ellipsis must not look like a prefix.
        end => bytes::range(&key, end.as_deref()).replace('…', "\\u{2026}"),
    }
}

fn list_roles(store: &UsersResponse) -> DataTable {
    let row = |name: &str| {
        let holders = store.users.iter().filter(|user| has_role(user, name));
        let holders: Vec<&str> = holders.map(|user| user.name.as_str()).collect();
        TableRow {
            id: name.to_owned(),
            cells: vec![
                Cell::Link(
                    escaped(name.as_bytes()),
                    UsersView::Role(name.to_owned()).href(),
                ),
                Cell::text(summarize_role(store, name)),
                Cell::text(or_dash(holders.join(", "))),
            ],
            // The role root is there even if nobody has added it.
            changes: if store.roles.iter().any(|role| role.name == name) {
                vec![delete_role(store, name, &holders)]
            } else {
                Vec::new()
            },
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
) -> (&'static str, Confirmation) {
    let text = match holders {
        [] => "No user has this role.".to_owned(),
        _ => format!("These users lose what it permits: {}.", holders.join(", ")),
    };
    let delete = question(
        format!("Delete the role {name}?"),
        text,
        "Delete",
        UserChange::DeleteRole {
            name: name.to_owned(),
        },
    );
    let is_last = name == ROOT && store.users.iter().any(is_root);
    guard_last_root(delete, is_last, name)
}

/// Returns the number of clients that watch keys now, and the names of those that name no user.
fn find_strangers(
    store: &UsersResponse,
    reports: &[MemberReport<WatchReport>],
) -> (usize, Vec<String>) {
    let reports = reports.iter().filter_map(MemberReport::report);
    let watching = reports.flat_map(|report| &report.clients);

    // A client may watch at several members.
    let mut clients: Vec<&ClientOrigin> = Vec::new();
    for it in watching.filter(|it| it.watches > 0) {
        if !clients.contains(&&it.client) {
            clients.push(&it.client);
        }
    }

    let is_user = |name: &str| store.users.iter().any(|user| user.name == name);
    let strangers = clients.iter().filter(|client| !is_user(&client.user));
    let names = strangers.map(|client| describe_client(client).0);
    (clients.len(), names.collect())
}

fn authentication(store: &UsersResponse, clients: Option<(usize, Vec<String>)>) -> DataTable {
    let root = store.users.iter().find(|user| user.name == ROOT);
    let root = root.filter(|user| has_role(user, ROOT));
    let (state, meaning, changes) = match (store.auth_enabled, root) {
        (true, _) => (
            "On",
            "Clients must sign in as a user, and may do what its roles permit.",
            vec![turn_off()],
        ),
        (false, Some(root)) => ("Off", OPEN, vec![turn_on(root, clients)]),
        (false, None) => ("Off", OPEN, Vec::new()),
    };

    let mut remarks = vec!["This console asks for a user in any case.".to_owned()];
    if !store.auth_enabled && root.is_none() {
        remarks.push(
            "To turn authentication on, first add a user root with a password, and grant it the role root.".to_owned(),
        );
    }

    DataTable {
        title: "Authentication of clients".to_owned(),
        remarks,
        columns: &["State", "Meaning"],
        rows: vec![TableRow {
            id: "authentication".to_owned(),
            cells: vec![Cell::text(state), Cell::text(meaning)],
            changes,
        }],
        empty: String::new(),
    }
}

const OPEN: &str = "Every client that can connect may read and change all keys.";

/// Members know clients by their watches only.
const UNLISTED: &str =
    "Clients that only read and write are not listed here: they must sign in from then on, too.";

fn turn_on(
    root: &UserSummary,
    clients: Option<(usize, Vec<String>)>,
) -> (&'static str, Confirmation) {
    let affected = match clients {
        None => String::new(),
        Some((0, _)) => format!("No client watches keys now. {UNLISTED} "),
        Some((all, strangers)) if strangers.is_empty() => {
            format!("Clients that watch keys now: {all}, all with the name of a user. {UNLISTED} ")
        }
        Some((all, strangers)) => format!(
            "Clients that watch keys now: {all}. These are no users of this cluster, and lose access: {}. {UNLISTED} ",
            strangers.join(", ")
        ),
    };

    let root = if root.has_password {
        "The user root, which is needed, exists and has a password."
    } else {
        "The user root has no password, so only a client with a certificate for root can be root."
    };

    question(
        "Turn authentication on?".to_owned(),
        format!(
            "Clients must then sign in as a user, with a certificate or a password, and may only do what its roles \
             permit. All others are refused at once, and their watches end. {affected}{root}"
        ),
        "Turn on",
        UserChange::SetAuthentication { enabled: true },
    )
}

fn turn_off() -> (&'static str, Confirmation) {
    question(
        "Turn authentication off?".to_owned(),
        "Every client that can connect may then read and change all keys, and add and remove members. It may change users \
         and roles, too, unless the cluster has a certificate authority of its own: that takes an administrator's \
         certificate. All tokens become invalid. This console still asks for a user."
            .to_owned(),
        "Turn off",
        UserChange::SetAuthentication { enabled: false },
    )
}

fn roles_of(store: &UsersResponse, name: &str) -> DataTable {
    let Some(user) = store.users.iter().find(|user| user.name == name) else {
        return missing("user", name);
    };

    let row = |role: &str| {
        let is_granted = has_role(user, role);
        TableRow {
            id: role.to_owned(),
            cells: vec![
                Cell::Link(
                    escaped(role.as_bytes()),
                    UsersView::Role(role.to_owned()).href(),
                ),
                Cell::text(if is_granted { "yes" } else { "no" }),
                Cell::text(summarize_role(store, role)),
            ],
            changes: vec![match is_granted {
                true => revoke_role(store, name, role),
                false => grant_role(store, name, role),
            }],
        }
    };

    DataTable {
        title: format!("User {name}"),
        remarks: vec![format!("Signs in with: {}", sign_in(user))],
        columns: &["Role", "Granted", "Permissions"],
        rows: role_names(store).into_iter().map(row).collect(),
        empty: String::new(),
    }
}

fn grant_role(store: &UsersResponse, user: &str, role: &str) -> (&'static str, Confirmation) {
    let (yes, grant) = question(
        format!("Grant the role {role} to {user}?"),
        format!("It permits: {}.", summarize_role(store, role)),
        "Grant",
        UserChange::GrantRole {
            user: user.to_owned(),
            role: role.to_owned(),
        },
    );
    (yes, grant.harmless())
}

fn revoke_role(store: &UsersResponse, user: &str, role: &str) -> (&'static str, Confirmation) {
    let revoke = question(
        format!("Revoke the role {role} from {user}?"),
        format!(
            "The user loses what only this role permits: {}.",
            summarize_role(store, role)
        ),
        "Revoke",
        UserChange::RevokeRole {
            user: user.to_owned(),
            role: role.to_owned(),
        },
    );
    guard_last_root(revoke, role == ROOT && is_last_root(store, user), user)
}

fn permissions_of(store: &UsersResponse, name: &str) -> DataTable {
    let role = store.roles.iter().find(|role| role.name == name);
    if role.is_none() && name != ROOT {
        return missing("role", name);
    }

    let row = |permission: &KeyPermission| {
        let keys = show_keys(&permission.keys);
        let revoke = question(
            format!("Revoke the permission for {keys}?"),
            format!(
                "All users with the role {name} lose it, unless another role permits the same."
            ),
            "Revoke",
            UserChange::RevokePermission {
                role: name.to_owned(),
                keys: permission.keys.clone(),
            },
        );

        TableRow {
            id: keys.clone(),
            cells: vec![Cell::Code(keys), Cell::text(access(permission.access))],
            changes: vec![revoke],
        }
    };

    let permissions = role.into_iter().flat_map(|role| &role.permissions);
    DataTable {
        title: format!("Role {name}"),
        columns: &["Keys", "Access"],
        rows: permissions.map(row).collect(),
        empty: match name {
            ROOT => "This role permits everything.",
            _ => "This role permits nothing yet.",
        }
        .to_owned(),
        ..DataTable::default()
    }
}

fn missing(kind: &str, name: &str) -> DataTable {
    DataTable {
        title: format!("No such {kind}"),
        empty: format!("There is no {kind} {name}. It may have been deleted."),
        ..DataTable::default()
    }
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::{MemberAnswer, RoleSummary, WatchClient};

    use super::*;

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
    fn roles_are_shown_with_their_ranges_and_users() {
        let store = store();
        let roles: Vec<_> = list_roles(&store).rows.iter().map(cells).collect();
        let permissions = "read and write /app/…, read keys from a to c, write motd";
        assert_eq!(
            roles,
            [
                format!("app | {permissions} | ada"),
                "root | everything | ada, root".to_owned()
            ]
        );

        let granted = roles_of(&store, "root");
        let granted: Vec<_> = granted.rows.iter().map(|row| row.changes[0].0).collect();
        assert_eq!(granted, ["Grant", "Revoke"]);

        let permissions = permissions_of(&store, "app");
        let revoke = &permissions.rows[0].changes[0].1;
        assert_eq!(
            revoke.command,
            "etcdctl role revoke-permission app /app/ --prefix"
        );
        assert!(permissions_of(&store, "gone").title.starts_with("No such"));
    }

    #[test]
    fn the_last_root_with_a_password_is_guarded() {
        let mut store = store();
        let guards = |store: &UsersResponse| {
            let questions = [
                delete_user(store, "ada"),
                revoke_role(store, "ada", ROOT),
                revoke_role(store, "ada", "app"),
                delete_user(store, "root"),
                delete_role(store, ROOT, &[]),
            ];
            questions.map(|(_, question)| question.typed.is_some())
        };

        // The user root has no password, so it does not count.
        assert_eq!(guards(&store), [true, true, false, false, true]);
        store.users[1].has_password = true;
        assert_eq!(guards(&store), [false, false, false, false, true]);
    }

    #[test]
    fn authentication_is_turned_on_only_with_a_root_and_says_who_is_affected() {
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
            member_id: id.into(),
            member_name: id.into(),
            is_self: false,
            answer: MemberAnswer::Report(WatchReport {
                clients,
                ..WatchReport::default()
            }),
        };
        let reports = [
            report("1", vec![client("", 1), client("ada", 2), client("web", 0)]),
            report("2", vec![client("", 1)]),
        ];
        let clients = find_strangers(&store, &reports);
        assert_eq!(clients, (2, vec!["127.0.0.1".to_owned()]));

        let question = |store: &UsersResponse| {
            let table = authentication(store, Some(clients.clone()));
            let change = table.rows[0].changes.first();
            change.map(|(_, question)| question.text.clone())
        };
        let text = question(&store).expect("there is a root");
        assert!(
            text.contains(
                "now: 2. These are no users of this cluster, and lose access: 127.0.0.1."
            ),
            "{text}"
        );
        assert!(text.contains("root has no password"), "{text}");

        let (_, unwatched) = turn_on(&store.users[1], Some((0, Vec::new())));
        assert!(unwatched.text.contains("only read and write"));
        store.users.pop();
        assert_eq!(question(&store), None);
    }
}
