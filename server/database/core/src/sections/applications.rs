//! Keeps the user and the role of each declared application as its section has them.
//!
//! When a section is removed, its role loses all permissions, once. The user and its keys stay, so they work again if the
//! section returns, and an administrator can change or delete the application like any other.

use std::collections::BTreeSet;
use std::sync::Arc;

use kvorum_proto::AuditOperation;
use kvorum_proto::authpb::{Permission, Role, User, UserAddOptions, permission::Type};
use kvorum_proto::kvorumpb::{AuditEvent, DeclaredAccess, Section, SectionKind};

use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::ca::{CaState, SectionId};
use crate::declared_users::{Settled, describe, permissions};

fn role_name(application: &str) -> String {
    format!("app:{application}")
}

/// Returns `true` if a user has this name and is no application. A section would share its access with that user.
#[must_use]
pub fn is_foreign_user(auth: &AuthStore, name: &str) -> bool {
    auth.user(name).is_some_and(|user| {
        !user.roles.contains(&role_name(name))
            && (!user.roles.is_empty() || !user.password.is_empty())
    })
}

/// Returns the section of an existing application with the access that it has now, if a section can express that.
pub(super) fn as_it_is(section: &Section, auth: &AuthStore) -> Option<Section> {
    let role = auth.role(&role_name(&section.name));
    let granted = &role
        .filter(|_| section.kind() == SectionKind::Application)?
        .key_permission;

    let prefix = |permission: &Permission| match &permission.key[..] {
        [0] => Some(String::new()),
        key => String::from_utf8(key.to_vec()).ok(),
    };
    let access = DeclaredAccess {
        is_read_only: granted.first()?.perm_type() == Type::Read,
        prefixes: granted.iter().map(prefix).collect::<Option<_>>()?,
        ..DeclaredAccess::default()
    };
    (permissions(&access) == *granted).then(|| Section {
        access: Some(access),
        ..section.clone()
    })
}

/// Returns the role of an application, and its user if that needs a change, unless both are as `access` has them.
fn due_account(
    name: &str,
    access: &DeclaredAccess,
    auth: &AuthStore,
) -> Option<(Option<User>, Role)> {
    let role = Role {
        name: role_name(name).into(),
        key_permission: permissions(access),
    };
    let new_user = || User {
        name: name.to_owned().into(),
        options: Some(UserAddOptions { no_password: true }),
        ..User::default()
    };
    let user = auth.user(name).cloned().unwrap_or_else(new_user);
    let user = user.roles.is_empty().then(|| User {
        roles: vec![role_name(name)],
        ..user
    });

    let is_due = user.is_some() || auth.role(&role_name(name)) != Some(&role);
    (is_due && !is_foreign_user(auth, name)).then_some((user, role))
}

/// Returns the applications in effect with their access; none during a lockout, which withdraws accounts until it has finished.
fn in_effect(ca: &CaState) -> impl Iterator<Item = (&str, &DeclaredAccess)> {
    let sections = ca
        .sections_of(SectionKind::Application)
        .filter(|_| !ca.is_locking_out());
    sections.filter_map(|section| Some((section.name.as_str(), section.access.as_ref()?)))
}

pub(super) fn is_settled(ca: &CaState, auth: &AuthStore) -> bool {
    in_effect(ca).all(|(name, access)| due_account(name, access, auth).is_none())
}

/// Creates and changes the accounts. `changed` has the sections that the current entry has changed.
pub(super) fn settle(
    ca: &CaState,
    auth: &mut Arc<AuthStore>,
    changed: &BTreeSet<SectionId>,
    settled: &mut Settled,
    writes: &mut Vec<MetadataWrite>,
) {
    let no_access = DeclaredAccess::default();
    let removed = changed.iter().filter(|id| {
        id.0 == SectionKind::Application && ca.section(id).is_none() && auth.user(&id.1).is_some()
    });
    let removed = Vec::from_iter(removed.map(|(_, name)| (name.as_str(), &no_access)));

    for (name, access) in in_effect(ca).chain(removed) {
        let Some(account) = due_account(name, access, auth) else {
            continue;
        };
        let operation = if auth.user(name).is_none() {
            settled.added.push(name.to_owned());
            AuditOperation::ApplicationCreated
        } else {
            AuditOperation::ApplicationAccessChanged
        };
        settled.events.push(AuditEvent {
            operation: operation.into(),
            result: "ok".into(),
            detail: format!("\"{name}\", {}", describe(access)),
            ..AuditEvent::default()
        });
        settled.has_changed_tables = true;
        AuthStore::put_account(auth, account, writes);
    }
}
