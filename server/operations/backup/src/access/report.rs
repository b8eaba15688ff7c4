//! Describes the access that one state has and another lacks.

use kvorum_core::auth::{AuthStore, DISABLED_PASSWORD, ROOT_USER};
use kvorum_core::ca::{CaState, self_issuer};
use kvorum_proto::authpb::Permission;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey, PresentedKey};
use kvorum_proto::{AuditOperation, prefix_range_end};
use kvorum_types::shell_quote;

use super::rights::{self, has_root_role};
use super::users::name_of;

/// Access that a way back withholds or reinstates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccessChange {
    /// Operation under which the audit log records that it was withheld.
    pub(crate) operation: AuditOperation,
    pub(crate) text: String,
}

/// Describes the users, roles and rights that `first` has and `second` lacks.
pub(crate) fn describe_users(first: &AuthStore, second: &AuthStore) -> Vec<AccessChange> {
    let mut changes = Vec::new();
    let mut add = |operation, text| changes.push(AccessChange { operation, text });
    if second.is_enabled() && !first.is_enabled() {
        let text = "access without authentication".to_owned();
        add(AuditOperation::AuthenticationEnabled, text);
    }

    for user in first.users() {
        let name = name_of(&user.name);
        let Some(other) = second.user(&name) else {
            add(AuditOperation::UserDeleted, format!("user {name:?}"));
            continue;
        };

        let (own, others) = (rights::of_user(first, user), rights::of_user(second, other));
        if has_root_role(user) && !has_root_role(other) {
            let text = format!("the root role of user {name:?}");
            add(AuditOperation::RoleRevoked, text);
        } else {
            for permission in rights::difference(&own, &others) {
                let text = format!("permission of user {name:?} to {}", describe(&permission));
                add(AuditOperation::PermissionRevoked, text);
            }
        }
    }

    for role in first.roles() {
        let name = name_of(&role.name);
        let Some(other) = second.role(&name) else {
            add(AuditOperation::RoleDeleted, format!("role {name:?}"));
            continue;
        };

        // The lines of its users already show what a role has lost.
        if first.users().all(|user| !user.roles.contains(&name)) {
            for permission in rights::difference(&role.key_permission, &other.key_permission) {
                let text = format!("permission of role {name:?} to {}", describe(&permission));
                add(AuditOperation::PermissionRevoked, text);
            }
        }
    }

    changes
}

/// Describes the passwords of `first` that `second` has replaced.
pub(crate) fn describe_passwords(first: &AuthStore, second: &AuthStore) -> Vec<AccessChange> {
    let changes = first.users().filter_map(|user| {
        let name = name_of(&user.name);
        let is_replaced = second.user(&name)?.password != user.password;
        (is_replaced && user.password.len() > DISABLED_PASSWORD.len()).then(|| AccessChange {
            operation: AuditOperation::UserPasswordChanged,
            text: format!("the earlier password of user {name:?}"),
        })
    });
    changes.collect()
}

/// Describes the passwords that are disabled in `result` but not in `before`, and how to set new ones.
pub(crate) fn describe_disabled(before: &AuthStore, result: &AuthStore) -> Vec<AccessChange> {
    let is_disabled = |store: &AuthStore, name: &str| {
        let user = store.user(name);
        user.is_some_and(|user| user.password == DISABLED_PASSWORD)
    };

    let names = result.users().map(|user| name_of(&user.name));
    let disabled = names.filter(|name| is_disabled(result, name) && !is_disabled(before, name));
    let changes = disabled.map(|name| {
        let quoted = shell_quote(&name);
        let flag = match &*name {
            ROOT_USER => String::new(),
            _ => format!(" --user={quoted}"),
        };
        let text = if result.is_root(&name) {
            format!(
                "the latest password of administrator {name:?} is disabled; for a login link, run `kvorum admin \
                 login-link{flag}` on a running member's host"
            )
        } else {
            format!(
                "the latest password of user {name:?} is disabled; set it with `kvorum user passwd {quoted}`"
            )
        };
        AccessChange {
            operation: AuditOperation::UserPasswordChanged,
            text,
        }
    });
    changes.collect()
}

/// Describes the keys and user names that `first` accepts and `second` rejects, except for the members' own keys.
pub(crate) fn describe_keys(first: &CaState, second: &CaState) -> Vec<AccessChange> {
    let is_accepted = |ca: &CaState, key: &ClientKey| {
        let presented = PresentedKey {
            sha256: key.sha256.clone(),
            serial: key.serial.clone(),
            user: key.user.clone(),
            issued_unix_s: key.issued_unix_s,
            first_safe_root: first.first_safe_root(),
            is_declared: false,
        };
        ca.key_rejection(&presented).is_none()
    };

    let keys = first.client_keys.values();
    let keys = keys
        .filter(|key| self_issuer(key).is_none())
        .filter(|key| is_accepted(first, key) && !is_accepted(second, key))
        .map(|key| {
            let holder = match key.kind() {
                CertificateKind::Admin => "administrator",
                _ => "user",
            };
            format!("certificate {:x} of {holder} {:?}", key.serial, key.user)
        });
    let users = second.revoked_users.keys();
    let users = users
        .filter(|user| !first.is_user_revoked(user))
        .map(|user| format!("all credentials of user {user:?}"));

    let change = |text| AccessChange {
        operation: AuditOperation::CertificateRevoked,
        text,
    };
    keys.chain(users).map(change).collect()
}

fn describe(permission: &Permission) -> String {
    let rights = match permission.perm_type() {
        Type::Read => "read",
        Type::Write => "write",
        Type::Readwrite => "read and write",
    };

    let Permission { key, range_end, .. } = permission;
    let keys = match (&key[..], &range_end[..]) {
        ([0], [0]) => "all keys".to_owned(),
        (_, []) => format!("the key {}", quote(key)),
        (_, [0]) => format!("the keys from {} on", quote(key)),
        (_, end) if prefix_range_end(key).as_deref() == Some(end) => {
            format!("the prefix {}", quote(key))
        }
        (_, end) => format!("the keys from {} to before {}", quote(key), quote(end)),
    };
    format!("{rights} {keys}")
}

fn quote(key: &[u8]) -> String {
    match str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => format!("\"{}\"", key.escape_ascii()),
    }
}
