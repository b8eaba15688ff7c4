//! Forms that add and edit users and roles. Each turns its values into a list of changes.

use kvorum_admin_api::{
    ByteString, GrantedAccess, KeyPermission, KeyRange, Secret, UserChange, UserSummary,
    UsersResponse,
};

use super::attempts::Attempts;
use super::changes::{ROOT, command, commands, is_last_root, revoke_last_root};
use super::passwords::Passwords;
use super::prefixes::parse_prefix;
use super::roles::{is_declared, role_names, summarize_role};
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

/// Creates a form that applies the changes which `changes` derives from the values.
fn form(
    title: &str,
    submit_label: &'static str,
    fields: Vec<FormField>,
    changes: impl Fn(&FormValues) -> Result<Vec<UserChange>, ApiError> + Clone + Send + Sync + 'static,
    send: SendChange<UserChange>,
) -> Form {
    let (attempts, to_apply) = (Attempts::new(send), changes.clone());
    Form::new(title, submit_label, fields, move |values| {
        let (attempts, changes) = (attempts.clone(), to_apply(&values));
        async move { attempts.apply(changes?).await }
    })
    .command(move |values| commands(&changes(values).unwrap_or_default()))
    .keep_draft()
}

pub(super) fn role_picker(store: &UsersResponse, selected: &[String]) -> FormField {
    let names = role_names(store);
    let label = |name: &&str| format!("{name}: {}", summarize_role(store, name));
    let labels: Vec<String> = names.iter().map(label).collect();
    let options: Vec<_> = names
        .into_iter()
        .zip(labels.iter().map(String::as_str))
        .collect();
    FormField::picker("roles", "Roles", &options, selected)
}

/// Returns the form that sets a user's password, or generates one.
pub(super) fn set_password(user: &str, send: SendChange<UserChange>, passwords: Passwords) -> Form {
    let field = FormField::password("password", "New password")
        .hint("Leave it empty to generate one. A new password ends the user's sessions and tokens.")
        .optional();
    let change = |name: &str, password: &str| UserChange::SetPassword {
        name: name.to_owned(),
        password: Secret(password.to_owned()),
    };

    let name = user.to_owned();
    let submit = move |values: FormValues| {
        let name = name.clone();
        async move {
            if !values.get("password").is_empty() {
                send(change(&name, values.get("password"))).await?;
                return Ok(FormOutcome::Close);
            }

            let password = passwords.generate()?;
            send(change(&name, &password)).await?;
            Ok((passwords.show)(name, password))
        }
    };

    let line = command(&change(user, ""));
    Form::new(
        &format!("Set password of {user}"),
        "Set password",
        vec![field],
        submit,
    )
    .command(move |_| line.clone())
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
    let attempts = Attempts::new(send);
    let submit = move |values: FormValues| {
        let (attempts, mut changes) = (attempts.clone(), to_apply(&values));
        let loses_root = is_last_root && !values.selected("roles").iter().any(|role| role == ROOT);
        let confirmation = loses_root.then(|| {
            changes.pop();
            revoke_last_root(&name, send)
        });
        async move {
            let outcome = attempts.apply(changes).await?;
            Ok(confirmation.map_or(outcome, FormOutcome::Next))
        }
    };

    let fields = vec![role_picker(store, &user.roles)];
    Form::edit(&format!("Roles of {}", user.name), fields, submit)
        .command(move |values| commands(&changes(values)))
}

/// Returns the form for the users and applications that have a role.
pub(super) fn edit_holders(
    store: &UsersResponse,
    role: &str,
    send: SendChange<UserChange>,
) -> Form {
    let holders: Vec<String> = store
        .users
        .iter()
        .filter(|user| user.roles.iter().any(|held| held == role))
        .map(|user| user.name.clone())
        .collect();
    let options: Vec<_> = store
        .users
        .iter()
        .filter(|user| !is_declared(user))
        .map(|user| (&*user.name, &*user.name))
        .collect();
    let fields = vec![FormField::picker(
        "users",
        "Users and applications",
        &options,
        &holders,
    )];

    let (title, role) = (format!("Users of {role}"), [role.to_owned()]);
    let changes = move |values: &FormValues| {
        let wanted = values.selected("users");
        let added = wanted.iter().filter(|user| !holders.contains(user));
        let removed = holders.iter().filter(|user| !wanted.contains(user));
        let grants = added.flat_map(|user| role_changes(user, &[], &role));
        let revocations = removed.flat_map(|user| role_changes(user, &role, &[]));
        grants.chain(revocations).collect::<Vec<_>>()
    };

    let (attempts, to_apply) = (Attempts::new(send), changes.clone());
    Form::edit(&title, fields, move |values| {
        attempts.clone().apply(to_apply(&values))
    })
    .command(move |values| commands(&changes(values)))
}

/// Returns the grants and revocations that turn `held` into `wanted`. The root role is revoked last, because users who
/// revoke their own can make no further changes.
pub(super) fn role_changes(user: &str, held: &[String], wanted: &[String]) -> Vec<UserChange> {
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
pub fn add_role(store: UsersResponse, send: SendChange<UserChange>) -> Form {
    let mut fields = permission_fields(&SCOPES);
    fields.insert(0, FormField::text("name", "Role name"));

    let changes = move |values: &FormValues| {
        let name = values.get("name").trim();
        let grant = grant(name, values)?;
        Ok(create_role(&store, name).into_iter().chain(grant).collect())
    };
    form("Add role", "Add role", fields, changes, send)
}

/// Returns the change that adds a role. Returns `None` for one without permissions and users, which is what an interrupted
/// form leaves behind.
pub(super) fn create_role(store: &UsersResponse, name: &str) -> Option<UserChange> {
    let mut roles = store.roles.iter();
    let mut held = store.users.iter().flat_map(|user| &user.roles);
    let is_blank = roles.any(|role| role.name == name && role.permissions.is_empty())
        && held.all(|role| role != name);

    (!is_blank).then(|| UserChange::AddRole {
        name: name.to_owned(),
    })
}

/// Returns the form that grants a permission to a role.
pub fn grant_permission(role: &str, send: SendChange<UserChange>) -> Form {
    let fields = permission_fields(&SCOPES[..SCOPES.len() - 1]);
    let (title, role) = (format!("Grant permission to {role}"), role.to_owned());

    let changes = move |values: &FormValues| Ok(Vec::from_iter(grant(&role, values)?));
    form(&title, "Grant permission", fields, changes, send)
}

/// Returns the permission for the keys with a prefix; for all keys if it is empty.
pub(super) fn prefix_permission(prefix: &[u8], access: GrantedAccess) -> KeyPermission {
    // Keys cannot be empty, so the range of all keys starts at the smallest possible key.
    let (key, end) = match prefix {
        [] => (&[0][..], vec![0]),
        _ => (prefix, prefix_end(prefix)),
    };
    let keys = KeyRange {
        key: ByteString::new(key),
        range_end: Some(ByteString::new(&end)),
    };
    KeyPermission { keys, access }
}

/// Builds the grant from the form values. Returns `None` if they ask for no permission.
fn grant(role: &str, values: &FormValues) -> Result<Option<UserChange>, ApiError> {
    let key = values.get("key").trim();
    let access = match values.get("access") {
        READ => GrantedAccess::Read,
        WRITE => GrantedAccess::Write,
        _ => GrantedAccess::ReadWrite,
    };
    let until = |end: Option<&[u8]>| KeyPermission {
        keys: KeyRange {
            key: ByteString::new(key.as_bytes()),
            range_end: end.map(ByteString::new),
        },
        access,
    };

    let permission = match (values.get("scope"), values.get("end").trim()) {
        (NONE, _) => return Ok(None),
        (ALL, _) => prefix_permission(b"", access),
        (PREFIX, _) => prefix_permission(parse_prefix(key)?.as_bytes(), access),
        _ if key.is_empty() => return Err(ApiError::invalid_input("enter a key")),
        (RANGE, "") => until(Some(&[0])),
        (RANGE, end) if end <= key => {
            return Err(ApiError::invalid_input(
                "the range is empty: its end must come after its start",
            ));
        }
        (RANGE, end) => until(Some(end.as_bytes())),
        _ => until(None),
    };
    Ok(Some(UserChange::GrantPermission {
        role: role.to_owned(),
        permission,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grant_form_matches_command() {
        for (scope, key, end, access, expected) in [
            (PREFIX, " /app/ ", "", "both", "readwrite /app/ --prefix"),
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
            let line = commands(grant("app", &values).expect("valid").as_slice());
            assert_eq!(
                line,
                format!("etcdctl role grant-permission app {expected}")
            );
        }

        // An empty prefix would grant all keys.
        for (scope, key, end) in [(PREFIX, " ", ""), (PREFIX, "/app/*", ""), (RANGE, "c", "a")] {
            let values = FormValues::of(&[("scope", scope), ("key", key), ("end", end)]);
            assert!(grant("app", &values).is_err(), "{key:?}");
        }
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
