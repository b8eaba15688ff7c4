//! The form that gives a colleague access: a user, a role for a prefix, and a generated password.

use std::pin::Pin;
use std::sync::{Arc, OnceLock};

use kvorum_admin_api::{
    ErrorCode, GrantedAccess, OBSERVER_ROLE, Secret, UserChange, UsersResponse,
};

use super::attempts::Attempts;
use super::changes::{ROOT, commands};
use super::forms::{create_role, prefix_permission, role_changes, role_picker};
use super::passwords::Passwords;
use super::prefixes::parse_prefix;
use crate::api::ApiError;
use crate::components::dialogs::confirm::SendChange;
use crate::components::dialogs::confirm::form::{Form, FormField, FormOutcome, FormValues};

const VIEWER: &str = "viewer";
const EDITOR: &str = "editor";
const OBSERVER: &str = "observer";
const ADMINISTRATOR: &str = "administrator";
const CUSTOM: &str = "custom";
const KINDS: [(&str, &str); 5] = [
    (VIEWER, "Viewer: reads keys"),
    (EDITOR, "Editor: reads and writes keys"),
    (OBSERVER, "Observer: reads status, events and metrics"),
    (ADMINISTRATOR, "Administrator: full access"),
    (CUSTOM, "Existing roles"),
];

/// Issues a certificate for the observer of this name, and returns the outcome that offers its files.
pub type IssueCertificate =
    fn(String) -> Pin<Box<dyn Future<Output = Result<FormOutcome, ApiError>>>>;

/// Returns the form that adds a user.
pub fn form(
    store: &UsersResponse,
    send: SendChange<UserChange>,
    passwords: Passwords,
    issue: IssueCertificate,
) -> Form {
    let fields = vec![
        FormField::text("name", "Username")
            .hint("A client certificate with this name gets the same access."),
        FormField::select("kind", "Access", &KINDS),
        FormField::text("prefix", "Prefix")
            .placeholder("/config/")
            .hint("Enter * for all keys.")
            .shown_if("kind", &[VIEWER, EDITOR]),
        role_picker(store, &[]).shown_if("kind", &[CUSTOM]),
        FormField::checkbox("certificate", "Certificate only, without a password", false)
            .shown_if("kind", &[OBSERVER, ADMINISTRATOR, CUSTOM]),
    ];

    let (for_submit, for_command) = (store.clone(), store.clone());
    let attempts = Attempts::new(send);
    // An attempt that has failed halfway may have set the password, so the next one must show the same.
    let generated = Arc::new(OnceLock::new());
    let submit = move |values: FormValues| {
        let (store, attempts) = (for_submit.clone(), attempts.clone());
        let password = generated.get_or_init(|| passwords.generate()).clone();
        async move {
            let password = password?;
            let outcome = attempts.apply(changes(&store, &values, &password)?).await?;

            let name = values.get("name").trim().to_owned();
            match (values.is_checked("certificate"), values.get("kind")) {
                (false, _) => Ok((passwords.show)(name, password)),
                (true, OBSERVER) => match issue(name).await {
                    // The client port does not use the cluster CA, so the operator's CA issues the certificate.
                    Err(error) if error.code == Some(ErrorCode::Conflict) => Ok(outcome),
                    issued => issued,
                },
                (true, _) => Ok(outcome),
            }
        }
    };
    let command = move |values: &FormValues| {
        let changes = changes(&for_command, values, "");
        changes
            .map(|changes| commands(&changes))
            .unwrap_or_default()
    };

    Form::new("Add user", "Add user", fields, submit)
        .text("The password is generated, and shown once.")
        .command(command)
        .keep_draft()
}

/// Returns the changes for the form's values. The role comes first, so that a failure leaves no user without access.
fn changes(
    store: &UsersResponse,
    values: &FormValues,
    password: &str,
) -> Result<Vec<UserChange>, ApiError> {
    let name = values.get("name").trim();
    if name.is_empty() {
        return Err(ApiError::invalid_input("enter a username"));
    }
    if store.users.iter().any(|user| user.name == name) {
        return Err(ApiError::invalid_input(
            "a user or an application has this name: choose another one",
        ));
    }

    let (mut changes, roles) = match values.get("kind") {
        ADMINISTRATOR => (Vec::new(), vec![ROOT.to_owned()]),
        OBSERVER => (Vec::new(), vec![OBSERVER_ROLE.to_owned()]),
        CUSTOM => (Vec::new(), values.selected("roles")),
        kind => {
            let prefix = values.get("prefix").trim();
            let role = format!("{kind}:{prefix}");
            (prepare_role(store, &role, kind, prefix)?, vec![role])
        }
    };

    changes.push(UserChange::AddUser {
        name: name.to_owned(),
        password: (!values.is_checked("certificate")).then(|| Secret(password.to_owned())),
    });
    changes.extend(role_changes(name, &[], &roles));
    Ok(changes)
}

/// Returns the changes that create the role for this kind of access to a prefix. All users with that access share it.
fn prepare_role(
    store: &UsersResponse,
    role: &str,
    kind: &str,
    prefix: &str,
) -> Result<Vec<UserChange>, ApiError> {
    let access = if kind == EDITOR {
        GrantedAccess::ReadWrite
    } else {
        GrantedAccess::Read
    };
    let permission = prefix_permission(parse_prefix(prefix)?.as_bytes(), access);

    let grant = UserChange::GrantPermission {
        role: role.to_owned(),
        permission: permission.clone(),
    };
    let existing = store.roles.iter().find(|existing| existing.name == role);
    match (existing, create_role(store, role)) {
        (Some(existing), _) if existing.permissions == [permission] => Ok(Vec::new()),
        (Some(_), Some(_)) => Err(ApiError::invalid_input(&format!(
            "the role {role} already exists with different permissions: delete it, or choose it under Existing roles"
        ))),
        (_, add) => Ok(add.into_iter().chain([grant]).collect()),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::RoleSummary;

    use super::*;

    fn line(store: &UsersResponse, kind: &str, prefix: &str) -> Option<String> {
        let values = FormValues::of(&[("name", " eve "), ("kind", kind), ("prefix", prefix)]);
        let changes = changes(store, &values, "secret").ok()?;
        Some(commands(&changes).replace("etcdctl ", "").replace('\'', ""))
    }

    #[test]
    fn grants_exactly_the_chosen_access() {
        let mut store = UsersResponse::default();
        let user = "user add eve && user grant-role eve";
        let new_role = |role: &str, permission: &str| {
            Some(format!(
                "role add {role} && role grant-permission {role} {permission} --prefix && {user} {role}"
            ))
        };
        assert_eq!(
            line(&store, VIEWER, "/a/"),
            new_role("viewer:/a/", "read /a/")
        );
        assert_eq!(
            line(&store, EDITOR, "*"),
            new_role("editor:*", "readwrite ")
        );
        assert_eq!(
            line(&store, ADMINISTRATOR, ""),
            Some(format!("{user} root"))
        );
        assert_eq!(
            line(&store, OBSERVER, ""),
            Some(format!("{user} {OBSERVER_ROLE}"))
        );
        assert_eq!(line(&store, VIEWER, " "), None);
        assert_eq!(line(&store, VIEWER, "/a/*"), None);

        store.roles.push(RoleSummary {
            name: "viewer:/a/".to_owned(),
            permissions: vec![prefix_permission(b"/a/", GrantedAccess::Read)],
        });
        assert_eq!(
            line(&store, VIEWER, "/a/"),
            Some(format!("{user} viewer:/a/"))
        );

        store.roles[0].permissions[0].access = GrantedAccess::ReadWrite;
        assert_eq!(line(&store, VIEWER, "/a/"), None, "a viewer could write");

        store.roles[0].permissions.clear();
        assert_eq!(
            line(&store, VIEWER, "/a/"),
            Some(format!(
                "role grant-permission viewer:/a/ read /a/ --prefix && {user} viewer:/a/"
            )),
            "an interrupted form has left the role"
        );
    }
}
