//! Decides what access each declared key has, and keeps its user and role as the members' files declare them.
//!
//! A declared user is an ordinary user without a password, marked by the role `declared:NAME`. It exists exactly while its key
//! has access, because both change in the same log entry. [`crate::sections`] decides which sections are in effect.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use kvorum_proto::authpb::{Permission, Role, User, UserAddOptions, permission::Type};
use kvorum_proto::kvorumpb::{AuditEvent, DeclaredAccess, DeclaredKey, DeclaredRole, SectionKind};
use kvorum_proto::{AuditOperation, prefix_range_end};

use crate::auth::{AuthStore, OBSERVER_ROLE, ROOT_ROLE, declared_role};
use crate::backend::MetadataWrite;
use crate::ca::{CaState, lesser};

/// Reason why a declared key has no access.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Denial {
    /// Its section was deleted.
    Removed,
    /// An administrator or a lockout has revoked the key or its user.
    Revoked,
    /// A user, certificate or token of this name was created otherwise.
    NameInUse,
    /// The cluster CA has issued a certificate for this key.
    KeyInUse,
    /// The files have another key for this name, or another name for this key.
    Conflict,
    /// All files that have it give rights that an edit has since reduced or deleted.
    Outdated,
}

/// Decides what access the files give to each key.
#[derive(Debug)]
pub struct Grants<'a> {
    ca: &'a CaState,
    auth: &'a AuthStore,
    /// Users that have a certificate or a token.
    with_credentials: BTreeSet<&'a str>,
    /// Number of the usable keys with each name, and with each digest.
    by_name: BTreeMap<&'a str, usize>,
    by_digest: BTreeMap<&'a [u8], usize>,
}

impl<'a> Grants<'a> {
    /// Reads all declared keys once.
    #[must_use]
    pub fn new(ca: &'a CaState, auth: &'a AuthStore) -> Self {
        let mut grants = Self {
            ca,
            auth,
            with_credentials: ca.users_with_credentials().collect(),
            by_name: BTreeMap::new(),
            by_digest: BTreeMap::new(),
        };
        for key in ca.declared_keys() {
            if grants.check_usable(key).is_ok() {
                *grants.by_name.entry(&key.user).or_default() += 1;
                *grants.by_digest.entry(&key.sha256).or_default() += 1;
            }
        }
        grants
    }

    /// Returns the access of one of the declared keys.
    ///
    /// # Errors
    /// Returns the reason if the files give it none.
    pub fn decide(&self, key: &DeclaredKey) -> Result<DeclaredAccess, Denial> {
        self.check_usable(key)?;

        let counts = [
            self.by_name.get(key.user.as_str()),
            self.by_digest.get(&key.sha256[..]),
        ];
        if counts.into_iter().flatten().any(|count| *count > 1) {
            return Err(Denial::Conflict);
        }
        rights(key, self.ca)
    }

    fn check_usable(&self, key: &DeclaredKey) -> Result<(), Denial> {
        let (ca, auth) = (self.ca, self.auth);
        let is_foreign = auth.user(&key.user).is_some() && !auth.is_declared(&key.user);
        let is_removed = if ca.has_sections() {
            rights_in_effect(key, ca).is_none()
        } else {
            ca.is_section_removed(key) || ca.declaring_members(key).is_empty()
        };

        if is_removed {
            Err(Denial::Removed)
        } else if ca.is_declared_key_revoked(key) {
            Err(Denial::Revoked)
        } else if is_foreign || self.with_credentials.contains(key.user.as_str()) {
            Err(Denial::NameInUse)
        } else if ca.client_keys.contains_key(&key.sha256) {
            Err(Denial::KeyInUse)
        } else {
            Ok(())
        }
    }
}

fn rights(key: &DeclaredKey, ca: &CaState) -> Result<DeclaredAccess, Denial> {
    if ca.has_sections() {
        return rights_in_effect(key, ca).cloned().ok_or(Denial::Removed);
    }

    // At feature level 4, a key has the rights that all files give.
    let sections = ca.declared_files.values().flat_map(|file| &file.sections);
    let own = sections.filter(|section| section.user == key.user);
    let mut of_key = own.clone().filter(|section| section.sha256 == key.sha256);
    if of_key.all(|section| ca.has_outdated_rights(key, section)) {
        return Err(Denial::Outdated);
    }

    let all = own.filter_map(|section| section.access.clone());
    all.reduce(lesser).ok_or(Denial::Removed)
}

fn rights_in_effect<'a>(key: &DeclaredKey, ca: &'a CaState) -> Option<&'a DeclaredAccess> {
    let section = ca.section(&(SectionKind::User, key.user.clone()));
    section
        .filter(|section| section.key == key.sha256)?
        .access
        .as_ref()
}

/// Describes rights, as in "has administrator access".
#[must_use]
pub fn describe(access: &DeclaredAccess) -> String {
    let kind = if access.is_read_only {
        "read"
    } else {
        "read and write"
    };

    match (access.role(), &access.prefixes[..]) {
        (DeclaredRole::Administrator, _) => "administrator access".to_owned(),
        (DeclaredRole::Observer, _) => "observer access".to_owned(),
        (DeclaredRole::Keys, []) => "access to no key".to_owned(),
        (DeclaredRole::Keys, [first, ..]) if first.is_empty() => {
            format!("{kind} access to all keys")
        }
        (DeclaredRole::Keys, prefixes) => format!("{kind} access to {}", prefixes.join(", ")),
    }
}

/// Returns the permissions of a role that has the keys of these rights.
pub(crate) fn permissions(access: &DeclaredAccess) -> Vec<Permission> {
    let kind = if access.is_read_only {
        Type::Read
    } else {
        Type::Readwrite
    };
    let permission = |prefix: &String| {
        // etcd's notation for the whole keyspace is a range from and to a zero byte.
        let end = prefix_range_end(prefix.as_bytes());
        let (key, end) = end.map_or((vec![0], vec![0]), |end| (prefix.clone().into(), end));
        Permission {
            perm_type: kind.into(),
            key: key.into(),
            range_end: end.into(),
        }
    };
    access.prefixes.iter().map(permission).collect()
}

/// Returns the user and the role that have exactly these rights.
fn account(name: &str, access: &DeclaredAccess) -> (User, Role) {
    let role = Role {
        name: declared_role(name).into(),
        key_permission: permissions(access),
    };

    // Sorted, as in etcd.
    let mut roles = vec![declared_role(name)];
    roles.extend(match access.role() {
        DeclaredRole::Administrator => Some(ROOT_ROLE.to_owned()),
        DeclaredRole::Observer => Some(OBSERVER_ROLE.to_owned()),
        DeclaredRole::Keys => None,
    });
    let user = User {
        name: name.to_owned().into(),
        roles,
        options: Some(UserAddOptions { no_password: true }),
        ..User::default()
    };
    (user, role)
}

/// Returns the accounts of the keys that have access.
fn accounts(ca: &CaState) -> BTreeMap<String, (User, Role)> {
    let account =
        |key: &DeclaredKey| Some((key.user.clone(), account(&key.user, key.granted.as_ref()?)));
    ca.declared_keys().filter_map(account).collect()
}

/// Returns the keys whose access differs from what the files give them, each with the latter.
fn due_grants(ca: &CaState, auth: &AuthStore) -> Vec<(DeclaredKey, Option<DeclaredAccess>)> {
    let grants = Grants::new(ca, auth);
    let due = ca.declared_keys().filter_map(|key| {
        let access = grants.decide(key).ok();
        (access != key.granted).then(|| (key.clone(), access))
    });
    due.collect()
}

/// Returns `false` if the next report of a member would change a user, as after the deletion of one that had its name.
#[must_use]
pub fn is_settled(ca: &CaState, auth: &AuthStore) -> bool {
    due_grants(ca, auth).is_empty() && auth.has_declared(&accounts(ca))
}

/// Changes of accounts that sections have caused.
#[derive(Debug, Default)]
pub(crate) struct Settled {
    /// True if users or roles have changed.
    pub(crate) has_changed_tables: bool,
    /// Names of the new users.
    pub(crate) added: Vec<String>,
    /// One event for each change of access, without an actor.
    pub(crate) events: Vec<AuditEvent>,
}

/// Gives each key the access that the files declare, and creates, changes or deletes its user.
pub(crate) fn settle(
    ca: &mut CaState,
    auth: &mut Arc<AuthStore>,
    writes: &mut Vec<MetadataWrite>,
) -> Settled {
    let mut settled = Settled::default();
    for (key, access) in due_grants(ca, auth) {
        settled.events.push(audit_event(&key, access.as_ref()));
        ca.grant_declared(&key, access, writes);
    }

    let accounts = accounts(ca);
    let added = accounts.keys().filter(|name| auth.user(name).is_none());
    settled.added = added.cloned().collect();
    settled.has_changed_tables = AuthStore::set_declared(auth, &accounts, writes);
    settled
}

fn audit_event(key: &DeclaredKey, access: Option<&DeclaredAccess>) -> AuditEvent {
    let (operation, rights) = match (&key.granted, access) {
        (_, None) => (AuditOperation::UserDeleted, "no access".to_owned()),
        (None, Some(access)) => (AuditOperation::UserAdded, describe(access)),
        (Some(_), Some(access)) => (AuditOperation::UserAccessChanged, describe(access)),
    };

    AuditEvent {
        operation: operation.into(),
        result: "ok".into(),
        detail: format!(
            "{} has {rights} with the key sha256:{:x}",
            key.user, key.sha256
        ),
        ..AuditEvent::default()
    }
}

/// Revokes the keys whose user or role a lockout has just withdrawn, because the files would restore those.
pub(crate) fn lock_out_withdrawn(
    ca: &mut CaState,
    auth: &AuthStore,
    now_unix_s: i64,
    writes: &mut Vec<MetadataWrite>,
) {
    for (name, (user, role)) in accounts(ca) {
        let is_kept =
            auth.user(&name) == Some(&user) && auth.role(&declared_role(&name)) == Some(&role);
        if let Some(key) = ca.declared_user(&name).filter(|_| !is_kept).cloned() {
            ca.lock_out_declared(&key, now_unix_s, writes);
        }
    }
}

#[cfg(test)]
mod tests;
