//! Roles and their permissions as text.

use kvorum_admin_api::applications::ROLE_PREFIX;
use kvorum_admin_api::{
    ByteString, DECLARED_ROLE_PREFIX, GrantedAccess, KeyPermission, KeyRange, OBSERVER_ROLE,
    UserSummary, UsersResponse,
};

use super::changes::ROOT;
use crate::text::bytes::{self, escaped, prefix_end};

/// Roles that can be granted without being added, and whose rights are no permissions for keys.
pub const BUILT_IN_ROLES: [&str; 2] = [ROOT, OBSERVER_ROLE];

/// Returns `true` for a user that only its section in `kvorum.toml` changes.
pub(super) fn is_declared(user: &UserSummary) -> bool {
    let mut roles = user.roles.iter();
    roles.any(|role| role.strip_prefix(DECLARED_ROLE_PREFIX) == Some(&user.name))
}

/// Returns `true` for the user of an application, which has its own page. One with the root role is an administrator too.
pub(super) fn is_application(user: &UserSummary) -> bool {
    let mut roles = user.roles.iter();
    roles.clone().all(|role| role != ROOT) && roles.any(|role| is_own_role(user, role))
}

fn is_own_role(user: &UserSummary, role: &str) -> bool {
    role.strip_prefix(ROLE_PREFIX) == Some(&user.name)
}

/// Returns the role names, without those that only their application or declared user has. The built-in roles are included
/// even if they were never added.
pub(super) fn role_names(store: &UsersResponse) -> Vec<&str> {
    let is_listed = |role: &&str| {
        let mut holders = store
            .users
            .iter()
            .filter(|user| user.roles.iter().any(|held| held == role));
        let is_private = holders.next().is_some_and(|user| {
            role.strip_prefix(DECLARED_ROLE_PREFIX) == Some(&user.name)
                || is_application(user) && is_own_role(user, role)
        });
        !is_private || holders.next().is_some()
    };

    let mut names: Vec<&str> = store
        .roles
        .iter()
        .map(|role| role.name.as_str())
        .filter(is_listed)
        .collect();
    for role in BUILT_IN_ROLES {
        if !names.contains(&role) {
            names.push(role);
        }
    }
    names
}

/// Summarizes the permissions of a role.
pub(super) fn summarize_role(store: &UsersResponse, name: &str) -> String {
    match name {
        ROOT => return "full access".to_owned(),
        OBSERVER_ROLE => return "status, events, metrics and the list of backups".to_owned(),
        _ => {}
    }

    let role = store.roles.iter().find(|role| role.name == name);
    let permissions = role.into_iter().flat_map(|role| &role.permissions);
    let permission = |permission: &KeyPermission| {
        format!(
            "{} {}",
            access(permission.access),
            format_range(&permission.keys)
        )
    };
    match permissions.map(permission).collect::<Vec<_>>() {
        permissions if permissions.is_empty() => "no permissions".to_owned(),
        permissions => permissions.join(", "),
    }
}

pub(super) const fn access(access: GrantedAccess) -> &'static str {
    match access {
        GrantedAccess::Read => "read",
        GrantedAccess::Write => "write",
        GrantedAccess::ReadWrite => "read and write",
    }
}

/// Formats a range for a table: `/app/…` for a prefix.
pub(super) fn format_range(keys: &KeyRange) -> String {
    let key = keys.key.bytes();
    let end = keys.range_end.as_ref();
    match end.map(ByteString::bytes) {
        Some(end) if key != [0] && end == prefix_end(&key) => format!("{}…", escaped(&key)),
        // A key that ends with an ellipsis must not look like a prefix.
        end => bytes::range(&key, end.as_deref()).replace('…', "\\u{2026}"),
    }
}
