//! Users, roles and the permissions computed from them.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::authpb::{Permission, Role, User, permission::Type};
use prost::Message;

use super::auth_info::AuthInfo;
use crate::backend::MetadataWrite;
use crate::error::Error;
use crate::mvcc::interval::Interval;
use crate::mvcc::interval_set::IntervalSet;

/// User that cannot be deleted while authentication is enabled.
pub const ROOT_USER: &str = "root";
/// Role with all permissions.
pub const ROOT_ROLE: &str = "root";
/// Auth revision before the first change.
const FIRST_REVISION: u64 = 1;

/// Meta keys. Values: one byte, eight bytes, an encoded `authpb.User`, an encoded `authpb.Role`.
const META_ENABLED: &str = "auth/enabled";
const META_REVISION: &str = "auth/revision";
const META_USER: &str = "auth/user/";
const META_ROLE: &str = "auth/role/";

/// User with the permissions computed from its roles.
#[derive(Clone, Debug, PartialEq)]
struct UserEntry {
    user: User,
    permissions: UserPermissions,
}

/// Effective permissions of a user.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct UserPermissions {
    /// True if the user has the root role, which permits everything.
    pub(super) root: bool,
    pub(super) read: IntervalSet,
    pub(super) write: IntervalSet,
}

impl UserPermissions {
    /// Returns `true` if the permissions of the roles allow reading and writing all keys.
    pub(super) fn covers_all_keys(&self) -> bool {
        let all = Interval::FromKey(&[0]);
        self.read.covers(all) && self.write.covers(all)
    }
}

/// Replicated users and roles, and the flag that enables authentication.
#[derive(Clone, PartialEq)]
pub struct AuthStore {
    enabled: bool,
    revision: u64,
    users: BTreeMap<String, Arc<UserEntry>>,
    roles: BTreeMap<String, Arc<Role>>,
}

impl fmt::Debug for AuthStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omits the password hashes.
        f.debug_struct("AuthStore")
            .field("enabled", &self.enabled)
            .field("revision", &self.revision)
            .field("users", &self.users.keys())
            .field("roles", &self.roles)
            .finish()
    }
}

impl Default for AuthStore {
    fn default() -> Self {
        Self {
            enabled: false,
            revision: FIRST_REVISION,
            users: BTreeMap::new(),
            roles: BTreeMap::new(),
        }
    }
}

/// Single write to the auth tables.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum AuthMutation {
    Enable(bool),
    PutUser(User),
    DropUser(String),
    PutRole(Role),
    DropRole(String),
}

/// Converts a name to text. Requests carry names as strings, etcd's tables as bytes.
pub(super) fn name_to_string(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

impl AuthStore {
    /// Returns the keys that a user's roles grant read access to. The root role grants none by name.
    #[must_use]
    pub fn readable_keys(&self, user: &str) -> Option<&IntervalSet> {
        Some(&self.user_permissions(user)?.read)
    }

    /// Returns `true` if authentication is enabled.
    #[must_use]
    pub fn is_enabled(&self) -> bool {
        self.enabled
    }

    /// Returns the auth revision, which increases with every change.
    #[must_use]
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns a user, including the password hash.
    #[must_use]
    pub fn user(&self, name: &str) -> Option<&User> {
        self.users.get(name).map(|entry| &entry.user)
    }

    /// Returns all users, sorted by name.
    pub fn users(&self) -> impl Iterator<Item = &User> {
        self.users.values().map(|entry| &entry.user)
    }

    /// Looks up a role by name.
    #[must_use]
    pub fn role(&self, name: &str) -> Option<&Role> {
        self.roles.get(name).map(|role| &**role)
    }

    /// Returns all roles, sorted by name.
    pub fn roles(&self) -> impl Iterator<Item = &Role> {
        self.roles.values().map(|role| &**role)
    }

    /// Returns the permissions of a role. The root role has all permissions, regardless of what was granted to it.
    ///
    /// # Errors
    /// Returns `RoleNotFound` if the role does not exist.
    pub fn permissions(&self, role: &str) -> Result<Vec<Permission>, Error> {
        let stored = self.role(role).ok_or(Error::RoleNotFound)?;
        if role != ROOT_ROLE {
            return Ok(stored.key_permission.clone());
        }
        Ok(vec![Permission {
            perm_type: Type::Readwrite as i32,
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        }])
    }

    /// Returns `true` if a user with the root role can log in, by password or certificate.
    #[must_use]
    pub fn has_administrator(&self) -> bool {
        let mut users = self.users.values();
        users.any(|entry| {
            entry.permissions.root
                && (!entry.user.password.is_empty() || has_no_password(&entry.user))
        })
    }

    /// Returns `true` if the user exists and has the root role.
    #[must_use]
    pub fn is_root(&self, user: &str) -> bool {
        self.user_permissions(user)
            .is_some_and(|permissions| permissions.root)
    }

    /// Returns `true` if the roles of `user` let it write `key`.
    #[must_use]
    pub fn may_write(&self, user: &str, key: &[u8]) -> bool {
        self.user_permissions(user)
            .is_some_and(|permissions| permissions.root || permissions.write.contains(key))
    }

    pub(crate) fn has_same_permissions(&self, other: &Self, user: &str) -> bool {
        self.user_permissions(user) == other.user_permissions(user)
    }

    /// Returns the names of the users whose roles deny access to some keys.
    pub fn restricted_users(&self) -> impl Iterator<Item = &str> {
        let restricted = self
            .users
            .iter()
            .filter(|(_, entry)| !entry.permissions.root && !entry.permissions.covers_all_keys());
        restricted.map(|(name, _)| name.as_str())
    }

    /// Returns `true` if the permissions of this caller are checked.
    #[must_use]
    pub fn is_checked(&self, auth_info: &AuthInfo) -> bool {
        !auth_info.is_internal() && (self.enabled || auth_info.has_native_rules())
    }

    /// Returns the hash against which a user's password is verified.
    ///
    /// # Errors
    /// Returns an error if the user does not exist or has no password.
    pub fn password_hash(&self, name: &str) -> Result<&Bytes, Error> {
        let user = self.user(name).ok_or(Error::AuthFailed)?;
        if has_no_password(user) {
            Err(Error::NoPasswordUser)
        } else {
            Ok(&user.password)
        }
    }

    pub(super) fn user_permissions(&self, user: &str) -> Option<&UserPermissions> {
        self.users.get(user).map(|entry| &entry.permissions)
    }

    pub(super) fn all_permissions(&self) -> impl Iterator<Item = (&str, &UserPermissions)> {
        let users = self.users.iter();
        users.map(|(name, entry)| (name.as_str(), &entry.permissions))
    }

    /// Applies validated mutations. Appends the metadata writes to persist to `writes`.
    pub(super) fn apply_mutations(
        &mut self,
        mutations: Vec<AuthMutation>,
        writes: &mut Vec<MetadataWrite>,
    ) {
        // Enabling authentication changes no permissions. Everything else invalidates earlier permission checks.
        let advances_revision = mutations
            .iter()
            .any(|e| !matches!(e, AuthMutation::Enable(true)));
        for mutation in mutations {
            writes.push(to_metadata_write(&mutation));
            self.apply_mutation(mutation);
        }

        if advances_revision {
            self.revision += 1;
            let value = Bytes::copy_from_slice(&self.revision.to_be_bytes());
            writes.push(MetadataWrite::MetaPut(META_REVISION.into(), value));
        }
    }

    fn apply_mutation(&mut self, mutation: AuthMutation) {
        match mutation {
            AuthMutation::Enable(on) => self.enabled = on,
            AuthMutation::PutUser(user) => self.put_user(user),
            AuthMutation::DropUser(name) => drop(self.users.remove(&name)),
            AuthMutation::PutRole(role) => {
                let name = name_to_string(&role.name);
                self.roles.insert(name.clone(), Arc::new(role));
                self.recompute_permissions(|user| user.roles.contains(&name));
            }
            AuthMutation::DropRole(name) => {
                self.roles.remove(&name);
                self.recompute_permissions(|user| user.roles.contains(&name));
            }
        }
    }

    fn put_user(&mut self, user: User) {
        let effective = self.compute_permissions(&user);
        let name = name_to_string(&user.name);
        self.users.insert(
            name,
            Arc::new(UserEntry {
                user,
                permissions: effective,
            }),
        );
    }

    /// Recomputes the permissions of the selected users.
    fn recompute_permissions(&mut self, is_selected: impl Fn(&User) -> bool) {
        let users: Vec<User> = self.users().filter(|u| is_selected(u)).cloned().collect();
        users.into_iter().for_each(|user| self.put_user(user));
    }

    fn compute_permissions(&self, user: &User) -> UserPermissions {
        let roles = user.roles.iter().filter_map(|role| self.role(role));
        let permissions: Vec<&Permission> = roles.flat_map(|r| &r.key_permission).collect();
        let intervals = |access: Type| {
            let kinds = [access as i32, Type::Readwrite as i32];
            let granted = permissions.iter().filter(|p| kinds.contains(&p.perm_type));
            IntervalSet::union(granted.map(|p| Interval::new(&p.key, &p.range_end)))
        };

        UserPermissions {
            root: user.roles.iter().any(|role| role == ROOT_ROLE),
            read: intervals(Type::Read),
            write: intervals(Type::Write),
        }
    }

    /// Returns the complete state as writes to an empty meta table.
    #[must_use]
    pub fn to_metadata_writes(&self) -> Vec<MetadataWrite> {
        if *self == Self::default() {
            return Vec::new();
        }

        let revision = Bytes::copy_from_slice(&self.revision.to_be_bytes());
        let mut writes = vec![
            to_metadata_write(&AuthMutation::Enable(self.enabled)),
            MetadataWrite::MetaPut(META_REVISION.into(), revision),
        ];
        writes.extend(
            self.users()
                .map(|u| to_metadata_write(&AuthMutation::PutUser(u.clone()))),
        );
        writes.extend(
            self.roles()
                .map(|r| to_metadata_write(&AuthMutation::PutRole(r.clone()))),
        );
        writes
    }

    /// Loads one metadata row. Returns `false` if the key is not an auth key. Call `finish_restore` after the last
    /// row.
    pub fn restore(&mut self, key: &str, value: &Bytes) -> bool {
        if key == META_ENABLED {
            self.enabled = value.as_ref() == [1];
        } else if key == META_REVISION {
            let number = value.as_ref().try_into().map(u64::from_be_bytes);
            self.revision = number.unwrap_or(FIRST_REVISION);
        } else if key.starts_with(META_USER) {
            if let Ok(user) = User::decode(value.clone()) {
                self.put_user(user);
            }
        } else if key.starts_with(META_ROLE) {
            if let Ok(role) = Role::decode(value.clone()) {
                self.roles
                    .insert(name_to_string(&role.name), Arc::new(role));
            }
        } else {
            return false;
        }
        true
    }

    /// Adds a user from another cluster. Call `finish_restore` after the last one.
    pub fn import_user(&mut self, user: User) {
        self.put_user(user);
    }

    /// Adds a role from another cluster. Call `finish_restore` after the last one.
    pub fn import_role(&mut self, role: Role) {
        self.roles
            .insert(name_to_string(&role.name), Arc::new(role));
    }

    /// Imports the enabled flag and the auth revision of another cluster.
    pub fn import_state(&mut self, enabled: bool, revision: u64) {
        self.enabled = enabled;
        self.revision = revision.max(FIRST_REVISION);
    }

    /// Computes the permissions of all users after the last row was loaded.
    pub fn finish_restore(&mut self) {
        self.recompute_permissions(|_| true);
    }
}

pub(super) fn has_no_password(user: &User) -> bool {
    user.options.as_ref().is_some_and(|o| o.no_password)
}

fn to_metadata_write(mutation: &AuthMutation) -> MetadataWrite {
    let name = |prefix: &str, name: &[u8]| format!("{prefix}{}", name_to_string(name));
    match mutation {
        AuthMutation::Enable(on) => {
            let value = Bytes::from_static(if *on { &[1] } else { &[0] });
            MetadataWrite::MetaPut(META_ENABLED.into(), value)
        }
        AuthMutation::PutUser(user) => {
            let value = user.encode_to_vec().into();
            MetadataWrite::MetaPut(name(META_USER, &user.name), value)
        }
        AuthMutation::DropUser(user) => MetadataWrite::MetaDelete(name(META_USER, user.as_bytes())),
        AuthMutation::PutRole(role) => {
            let value = role.encode_to_vec().into();
            MetadataWrite::MetaPut(name(META_ROLE, &role.name), value)
        }
        AuthMutation::DropRole(role) => MetadataWrite::MetaDelete(name(META_ROLE, role.as_bytes())),
    }
}
