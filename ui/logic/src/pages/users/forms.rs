//! Forms that add and edit users and roles. Each turns its values into a list of changes.

use kvorum_admin_api::{
    ByteString, GrantedAccess, KeyPermission, KeyRange, Secret, UserChange, UserSummary,
    UsersResponse,
};

use super::changes::{ROOT, command, is_last_root, revoke_last_root};
use super::roles::{role_names, summarize_role};
use crate::api::ApiError;
use crate::components::dialogs::confirm::SendChange;
use crate::components::dialogs::confirm::form::{Form, FormField, FormOutcome, FormValues};
use crate::text::bytes::prefix_end;

const PREFIX: &str = "prefix";
const KEY: &str = "key";
const RANGE: &str = "range";
const ALL: &str = "all";
const NONE: &str = "none";
const SCOPES: [(&str, &str); 5] = [
    (PREFIX, "Prefix"),
    (KEY, "Single key"),
    (RANGE, "Range"),
    (ALL, "All keys"),
    (NONE, "No permission yet"),
];

const READ: &str = "read";
const WRITE: &str = "write";
const ACCESSES: [(&str, &str); 3] = [
    ("both", "Read and write"),
    (READ, "Read only"),
    (WRITE, "Write only"),
];

const PASSWORD: &str = "password";
const METHODS: [(&str, &str); 2] = [
    (PASSWORD, "Password or certificate"),
    ("certificate", "Certificate only"),
];

/// Applies changes in order, and stops at the first failure.
async fn apply_all(
    changes: Vec<UserChange>,
    send: SendChange<UserChange>,
) -> Result<FormOutcome, ApiError> {
    let mut applied = Vec::new();
    for change in changes {
        if let Err(mut error) = send(change.clone()).await {
            if !applied.is_empty() {
                error.message += &format!(" (already applied: {})", commands(&applied));
            }
            return Err(error);
        }
        applied.push(change);
    }
    Ok(FormOutcome::Close)
}

/// Returns the equivalent commands, or an empty string while a name is missing.
fn commands(changes: &[UserChange]) -> String {
    let lines: Vec<String> = changes.iter().map(command).collect();
    if lines.iter().any(String::is_empty) {
        return String::new();
    }
    lines.join(" && ")
}

/// Creates a form that applies the changes which `changes` derives from a name and the values.
fn form(
    title: &str,
    submit_label: &'static str,
    fields: Vec<FormField>,
    name: &str,
    changes: fn(&str, &FormValues) -> Vec<UserChange>,
    send: SendChange<UserChange>,
) -> Form {
    let (for_submit, for_command) = (name.to_owned(), name.to_owned());
    Form::new(title, submit_label, fields, move |values| {
        apply_all(changes(&for_submit, &values), send)
    })
    .command(move |values| commands(&changes(&for_command, values)))
    .keep_draft()
}

fn role_picker(store: &UsersResponse, selected: &[String]) -> FormField {
    let names = role_names(store);
    let label = |name: &&str| format!("{name}: {}", summarize_role(store, name));
    let labels: Vec<String> = names.iter().map(label).collect();
    let options: Vec<_> = names
        .into_iter()
        .zip(labels.iter().map(String::as_str))
        .collect();
    FormField::picker("roles", "Roles", &options, selected)
}

/// Returns the form that adds a user and grants its roles.
pub fn add_user(store: &UsersResponse, send: SendChange<UserChange>) -> Form {
    let fields = vec![
        FormField::text("name", "Username"),
        FormField::select("method", "Authentication", &METHODS)
            .hint("A certificate authenticates the user whose name is its subject."),
        FormField::password("password", "Password").shown_if("method", &[PASSWORD]),
        role_picker(store, &[]),
    ];
    form(
        "Add user",
        "Add user",
        fields,
        "",
        |_, values| {
            let name = values.get("name");
            let add = UserChange::AddUser {
                name: name.to_owned(),
                password: (values.get("method") == PASSWORD)
                    .then(|| Secret(values.get("password").to_owned())),
            };
            let grants = role_changes(name, &[], &values.selected("roles"));
            [vec![add], grants].concat()
        },
        send,
    )
}

pub(super) fn set_password(user: &str, send: SendChange<UserChange>) -> Form {
    let password = FormField::password("password", "New password")
        .hint("Invalidates the user's sessions and tokens.");
    form(
        &format!("Set password of {user}"),
        "Set password",
        vec![password],
        user,
        |user, values| {
            vec![UserChange::SetPassword {
                name: user.to_owned(),
                password: Secret(values.get("password").to_owned()),
            }]
        },
        send,
    )
}

/// Returns the form for a user's roles. Revoking the root role from the last administrator needs a confirmation.
pub(super) fn edit_roles(
    store: &UsersResponse,
    user: &UserSummary,
    send: SendChange<UserChange>,
) -> Form {
    let is_last_root = is_last_root(store, &user.name);
    let (name, held) = (user.name.clone(), user.roles.clone());
    let changes = move |values: &FormValues| role_changes(&name, &held, &values.selected("roles"));

    let (name, to_apply) = (user.name.clone(), changes.clone());
    let submit = move |values: FormValues| {
        let mut changes = to_apply(&values);
        let loses_root = is_last_root && !values.selected("roles").iter().any(|role| role == ROOT);
        let confirmation = loses_root.then(|| {
            changes.pop();
            revoke_last_root(&name, send)
        });
        async move {
            let outcome = apply_all(changes, send).await?;
            Ok(confirmation.map_or(outcome, FormOutcome::Next))
        }
    };

    let fields = vec![role_picker(store, &user.roles)];
    Form::new(&format!("Roles of {}", user.name), "Save", fields, submit)
        .command(move |values| commands(&changes(values)))
}

/// Returns the grants and revocations that turn `held` into `wanted`. The root role is revoked last, because users who
/// revoke their own can make no further changes.
fn role_changes(user: &str, held: &[String], wanted: &[String]) -> Vec<UserChange> {
    let added = wanted.iter().filter(|role| !held.contains(role));
    let grants = added.map(|role| UserChange::GrantRole {
        user: user.to_owned(),
        role: role.clone(),
    });

    let removed = held.iter().filter(|role| !wanted.contains(role));
    let (root, others): (Vec<_>, Vec<_>) = removed.partition(|role| *role == ROOT);
    let revocations = others
        .into_iter()
        .chain(root)
        .map(|role| UserChange::RevokeRole {
            user: user.to_owned(),
            role: role.clone(),
        });
    grants.chain(revocations).collect()
}

fn permission_fields(scopes: &[(&str, &str)]) -> Vec<FormField> {
    vec![
        FormField::select("scope", "Scope", scopes),
        FormField::text("key", "Prefix")
            .placeholder("/app/")
            .shown_if("scope", &[PREFIX]),
        FormField::text("key", "Key").shown_if("scope", &[KEY]),
        FormField::text("key", "Range start").shown_if("scope", &[RANGE]),
        FormField::text("end", "Range end")
            .hint("Exclusive. Leave empty for an open-ended range.")
            .optional()
            .shown_if("scope", &[RANGE]),
        FormField::select("access", "Access", &ACCESSES)
            .shown_if("scope", &[PREFIX, KEY, RANGE, ALL]),
    ]
}

/// Returns the form that adds a role with its first permission.
pub fn add_role(send: SendChange<UserChange>) -> Form {
    let mut fields = permission_fields(&SCOPES);
    fields.insert(0, FormField::text("name", "Role name"));
    form(
        "Add role",
        "Add role",
        fields,
        "",
        |_, values| {
            let name = values.get("name");
            let add = UserChange::AddRole {
                name: name.to_owned(),
            };
            [add].into_iter().chain(grant(name, values)).collect()
        },
        send,
    )
}

/// Returns the form that grants a permission to a role.
pub fn grant_permission(role: &str, send: SendChange<UserChange>) -> Form {
    let fields = permission_fields(&SCOPES[..SCOPES.len() - 1]);
    form(
        &format!("Grant permission to {role}"),
        "Grant permission",
        fields,
        role,
        |role, values| grant(role, values).into_iter().collect(),
        send,
    )
}

/// Builds the grant from the form values. Returns `None` while a required key is empty.
fn grant(role: &str, values: &FormValues) -> Option<UserChange> {
    let key = values.get("key").as_bytes();
    let (key, end) = match (values.get("scope"), values.get("end")) {
        // Keys cannot be empty, so the range of all keys starts at the smallest possible key.
        (ALL, _) => (&[0][..], Some(vec![0])),
        _ if key.is_empty() => return None,
        (PREFIX, _) => (key, Some(prefix_end(key))),
        (RANGE, "") => (key, Some(vec![0])),
        (RANGE, end) => (key, Some(end.as_bytes().to_vec())),
        _ => (key, None),
    };

    Some(UserChange::GrantPermission {
        role: role.to_owned(),
        permission: KeyPermission {
            keys: KeyRange {
                key: ByteString::new(key),
                range_end: end.as_deref().map(ByteString::new),
            },
            access: match values.get("access") {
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
    fn grant_form_matches_command() {
        for (scope, key, end, access, expected) in [
            (PREFIX, "/app/", "", "both", "readwrite /app/ --prefix"),
            (ALL, "", "", READ, "read '' --prefix"),
            (KEY, "motd", "", WRITE, "write motd"),
            (RANGE, "a", "c", READ, "read a c"),
            (RANGE, "a", "", READ, "read a --from-key"),
        ] {
            let values = FormValues::of(&[
                ("scope", scope),
                ("key", key),
                ("end", end),
                ("access", access),
            ]);
            let line = command(&grant("app", &values).expect("complete"));
            assert_eq!(
                line,
                format!("etcdctl role grant-permission app {expected}")
            );
        }

        let empty_prefix = FormValues::of(&[("scope", PREFIX)]);
        assert_eq!(
            grant("app", &empty_prefix),
            None,
            "an empty prefix would grant all keys"
        );
    }

    #[test]
    fn revokes_root_role_last() {
        let held = ["root", "old", "kept"].map(str::to_owned);
        let wanted = ["kept", "new"].map(str::to_owned);
        assert_eq!(
            commands(&role_changes("ada", &held, &wanted)),
            "etcdctl user grant-role ada new && etcdctl user revoke-role ada old && etcdctl user revoke-role ada root"
        );
    }
}
