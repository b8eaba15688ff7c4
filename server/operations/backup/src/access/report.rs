//! Describes the access that one state has and another lacks.

use std::fmt;

use kvorum_admin_api::access_list::PendingCredential;
use kvorum_core::auth::{AuthStore, ROOT_USER, is_usable_password, withheld_password};
use kvorum_core::ca::{CaState, access_end, self_issuer};
use kvorum_member::SiteState;
use kvorum_proto::authpb::permission::Type;
use kvorum_proto::authpb::{Permission, User};
use kvorum_proto::kvorumpb::{CertificateKind, ClientKey, KeyRenewal, PresentedKey};
use kvorum_proto::{AuditOperation, prefix_range_end};
use kvorum_types::{Timestamp, shell_quote};

use super::rights::{self, has_root_role};
use super::sources::Start;
use super::users::name_of;
use super::withheld_users::WithheldUser;

/// Access that a way back withholds or reinstates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccessChange {
    /// Operation under which the audit log records that it was withheld.
    pub(crate) operation: AuditOperation,
    pub(super) access: String,
    reason: Option<&'static str>,
    /// How it comes back.
    remedy: Option<String>,
}

impl AccessChange {
    const fn new(operation: AuditOperation, access: String) -> Self {
        Self {
            operation,
            access,
            reason: None,
            remedy: None,
        }
    }

    /// Returns `true` for the key of a client.
    pub(crate) fn is_certificate(&self) -> bool {
        self.operation == AuditOperation::CertificateRevoked
    }
}

impl fmt::Display for AccessChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.access)?;
        if let Some(reason) = self.reason {
            write!(f, " ({reason})")?;
        }
        match &self.remedy {
            Some(remedy) => write!(f, "; {remedy}"),
            None => Ok(()),
        }
    }
}

fn with_reason(mut changes: Vec<AccessChange>, reason: &'static str) -> Vec<AccessChange> {
    for change in &mut changes {
        change.reason = Some(reason);
    }
    changes
}

fn accepting(id: &str) -> String {
    let command = PendingCredential::command(id);
    format!("if you recognize it, run `{command}`")
}

/// Describes the access of the chosen state that the result lacks, and the passwords that it has disabled.
pub(super) fn describe_ended(
    start: &Start<'_>,
    auth: &AuthStore,
    ca: &CaState,
    now: Timestamp,
) -> Vec<AccessChange> {
    let mut ended = describe_users(start.auth, auth);
    ended.extend(describe_passwords(start.auth, auth));
    ended.extend(describe_keys(start.chosen_ca, ca, now));

    let mut changes = with_reason(ended, "ended later");
    changes.extend(describe_disabled(start.auth, auth));
    changes
}

/// Describes the access of the `latest` states that the `result` lacks.
pub(super) fn describe_added(
    latest: &[SiteState],
    result: &SiteState,
    withheld_users: &[WithheldUser],
    now: Timestamp,
) -> Vec<AccessChange> {
    let mut added = Vec::new();

    // A user that an earlier restore has withheld, and that none of these states has, is no news.
    for withheld in withheld_users {
        let name = withheld.name();
        if latest.iter().all(|state| state.auth.user(&name).is_none()) {
            continue;
        }

        let command = PendingCredential::command(&PendingCredential::id_of_user(&name));
        added.push(AccessChange {
            remedy: Some(format!(
                "it comes back with any of its credentials that you accept, or with `{command}`"
            )),
            ..AccessChange::new(AuditOperation::UserDeleted, format!("user {name:?}"))
        });
        added.extend(describe_disabled_password(&withheld.user));
    }

    if let Some(last) = latest.last() {
        added.extend(describe_users(&last.auth, &result.auth));

        let is_usable = |user: &&User| {
            let latest = last.auth.user(&name_of(&user.name));
            latest.is_some_and(|latest| is_usable_password(&latest.password))
        };
        let users = result.auth.users().filter(is_usable);
        added.extend(users.filter_map(describe_disabled_password));
    }

    let keys = latest.iter();
    added.extend(keys.flat_map(|state| describe_keys(&state.ca, &result.ca, now)));
    with_reason(added, "only in the latest state")
}

/// Describes the users, roles and rights that `first` has and `second` lacks.
pub(super) fn describe_users(first: &AuthStore, second: &AuthStore) -> Vec<AccessChange> {
    let mut changes = Vec::new();
    let mut add = |operation, text| changes.push(AccessChange::new(operation, text));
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
pub(super) fn describe_passwords(first: &AuthStore, second: &AuthStore) -> Vec<AccessChange> {
    let changes = first.users().filter_map(|user| {
        let name = name_of(&user.name);
        let is_replaced = second.user(&name)?.password != user.password;
        (is_replaced && is_usable_password(&user.password)).then(|| {
            let access = format!("the earlier password of user {name:?}");
            AccessChange::new(AuditOperation::UserPasswordChanged, access)
        })
    });
    changes.collect()
}

/// Describes the passwords that `result` has disabled since `before`.
fn describe_disabled(before: &AuthStore, result: &AuthStore) -> Vec<AccessChange> {
    let changed = result.users().filter(|user| {
        let earlier = before.user(&name_of(&user.name));
        earlier.is_none_or(|earlier| earlier.password != user.password)
    });
    changed.filter_map(describe_disabled_password).collect()
}

/// Describes a user's password if it is disabled, and how the user gets in again.
fn describe_disabled_password(user: &User) -> Option<AccessChange> {
    if user.password.is_empty() || is_usable_password(&user.password) {
        return None;
    }

    let name = name_of(&user.name);
    let quoted = shell_quote(&name);
    let (holder, link) = match &*name {
        _ if !has_root_role(user) => ("user", String::new()),
        ROOT_USER => ("administrator", " or `kvorum admin login-link`".to_owned()),
        _ => (
            "administrator",
            format!(" or `kvorum admin login-link --user={quoted}`"),
        ),
    };
    let replacing = format!("set another with `kvorum user passwd {quoted}`{link}");
    let remedy = match withheld_password(&user.password) {
        Some(_) => {
            let accepting = accepting(&PendingCredential::id_of_password(&name));
            format!("{accepting}, or else {replacing}")
        }
        None => replacing,
    };

    let access = format!("the latest password of {holder} {name:?}");
    Some(AccessChange {
        remedy: Some(remedy),
        ..AccessChange::new(AuditOperation::UserPasswordChanged, access)
    })
}

/// Describes the keys and user names that `first` accepts and `second` rejects, except for the members' own keys.
pub(super) fn describe_keys(
    first: &CaState,
    second: &CaState,
    now: Timestamp,
) -> Vec<AccessChange> {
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
    let change = |access| AccessChange::new(AuditOperation::CertificateRevoked, access);

    let keys = first.client_keys.values();
    let keys = keys
        .filter(|key| self_issuer(key).is_none() && access_end(key) >= now.unix_s())
        .filter(|key| is_accepted(first, key) && !is_accepted(second, key))
        .map(|key| {
            let holder = match key.kind() {
                CertificateKind::Admin => "administrator",
                _ => "user",
            };
            let record = second.client_keys.get(&key.sha256);
            let withheld = record.filter(|record| second.is_withheld(record));
            AccessChange {
                remedy: withheld.map(describe_remedy),
                ..change(format!(
                    "certificate {:x} of {holder} {:?}",
                    key.serial, key.user
                ))
            }
        });
    let users = second.revoked_users.keys();
    let users = users
        .filter(|user| !first.is_user_revoked(user))
        .map(|user| change(format!("all credentials of user {user:?}")));

    keys.chain(users).collect()
}

fn describe_remedy(key: &ClientKey) -> String {
    let accepting = accepting(&PendingCredential::id_of_key(&key.sha256));
    match key.renewal() {
        KeyRenewal::Managed => {
            format!("a member that manages it replaces it; otherwise, {accepting}")
        }
        _ => accepting,
    }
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
