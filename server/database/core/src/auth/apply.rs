//! Applies user and role changes. Each change is validated first, then applied atomically. (etcd: server/auth/store.go)

use bytes::Bytes;
use kvorum_proto::authpb::{Permission, Role, User, UserAddOptions};
use kvorum_proto::kvorumpb::{self, auth_op::Op};

use super::store::{
    AuthMutation, AuthStore, ROOT_ROLE, ROOT_USER, has_no_password, name_to_string,
};
use crate::error::Error;
use crate::mvcc::interval::Interval;

/// Length of a token digest, in bytes.
const DIGEST_BYTES: usize = 32;

/// Change of the set of valid tokens. Members apply these events in log order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AuthEvent {
    /// A token was issued to a user.
    TokenIssued {
        /// Owner of the token.
        user: String,
        /// SHA-256 digest of the token.
        token_sha256: [u8; DIGEST_BYTES],
        /// Index of the entry that issued the token.
        index: u64,
    },
    /// The user was deleted or has a new password: all earlier tokens of the user are invalid.
    UserTokensRevoked(String),
    /// All earlier tokens are invalid.
    AllTokensRevoked,
}

/// Effect of an applied auth change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AuthApplyResult {
    /// True if users, roles or the enabled flag changed.
    pub tables_changed: bool,
    /// Change of the set of valid tokens, if any.
    pub event: Option<AuthEvent>,
}

/// Validated change, ready to be applied.
#[derive(Debug, Default)]
pub(super) struct ValidatedAuthChange {
    pub(super) mutations: Vec<AuthMutation>,
    pub(super) event: Option<AuthEvent>,
}

impl From<AuthMutation> for ValidatedAuthChange {
    fn from(mutation: AuthMutation) -> Self {
        Self {
            mutations: vec![mutation],
            event: None,
        }
    }
}

impl AuthStore {
    /// Applies the auth change in the entry at `index`, atomically. Appends the metadata writes to
    /// persist to `writes`.
    ///
    /// # Errors
    /// Returns an error if the change breaks one of etcd's rules for users and roles.
    pub fn apply(
        this: &mut std::sync::Arc<Self>,
        op: &kvorumpb::AuthOp,
        index: u64,
        writes: &mut Vec<crate::backend::MetadataWrite>,
    ) -> Result<AuthApplyResult, Error> {
        let plan = match &op.op {
            Some(op) => this.plan(op, index)?,
            // An operation added in a later version.
            None => return Err(Error::InvalidAuthMgmt),
        };
        let tables_changed = !plan.mutations.is_empty();
        if tables_changed {
            // Copies the tables only while readers still hold the previous version.
            std::sync::Arc::make_mut(this).apply_mutations(plan.mutations, writes);
        }

        Ok(AuthApplyResult {
            tables_changed,
            event: plan.event,
        })
    }

    /// Sets a user's password. The root user is created if necessary and is granted the root role.
    pub fn set_password(
        this: &mut std::sync::Arc<Self>,
        name: &str,
        password_hash: &Bytes,
        writes: &mut Vec<crate::backend::MetadataWrite>,
    ) -> AuthApplyResult {
        let mut user = this.user(name).cloned().unwrap_or_default();
        user.name = name.to_owned().into();
        user.password = password_hash.clone();
        user.options = Some(UserAddOptions { no_password: false });

        let mut mutations = Vec::new();
        if name == ROOT_USER {
            if let Err(position) = user
                .roles
                .binary_search_by(|role| role.as_str().cmp(ROOT_ROLE))
            {
                user.roles.insert(position, ROOT_ROLE.to_owned());
            }
            if this.role(ROOT_ROLE).is_none() {
                mutations.push(AuthMutation::PutRole(Role {
                    name: ROOT_ROLE.into(),
                    key_permission: Vec::new(),
                }));
            }
        }

        mutations.push(AuthMutation::PutUser(user));
        std::sync::Arc::make_mut(this).apply_mutations(mutations, writes);
        AuthApplyResult {
            tables_changed: true,
            event: Some(AuthEvent::UserTokensRevoked(name.to_owned())),
        }
    }

    /// Grants the root role unless the user has it. A missing user is created without a password.
    pub(crate) fn grant_root_role(
        this: &mut std::sync::Arc<Self>,
        name: &str,
        writes: &mut Vec<crate::backend::MetadataWrite>,
    ) {
        if this.is_root(name) {
            return;
        }

        let mut user = this.user(name).cloned().unwrap_or_else(|| User {
            name: name.to_owned().into(),
            options: Some(UserAddOptions { no_password: true }),
            ..User::default()
        });
        user.roles.push(ROOT_ROLE.to_owned());
        user.roles.sort();
        std::sync::Arc::make_mut(this).apply_mutations(vec![AuthMutation::PutUser(user)], writes);
    }

    /// Deletes users, takes all permissions from roles, and invalidates all tokens. `root` loses only its password, and
    /// roles stay granted, so that the other users do not change.
    pub(crate) fn withdraw(
        this: &mut std::sync::Arc<Self>,
        users: &[String],
        roles: &[String],
        writes: &mut Vec<crate::backend::MetadataWrite>,
    ) -> AuthApplyResult {
        let users = users.iter().map(|name| match this.user(name) {
            Some(root) if name == ROOT_USER => AuthMutation::PutUser(User {
                password: Bytes::new(),
                ..root.clone()
            }),
            _ => AuthMutation::DropUser(name.clone()),
        });
        let roles = roles.iter().map(|name| {
            AuthMutation::PutRole(Role {
                name: name.clone().into(),
                key_permission: Vec::new(),
            })
        });

        let mutations: Vec<_> = users.chain(roles).collect();
        let tables_changed = !mutations.is_empty();
        if tables_changed {
            std::sync::Arc::make_mut(this).apply_mutations(mutations, writes);
        }
        AuthApplyResult {
            tables_changed,
            event: Some(AuthEvent::AllTokensRevoked),
        }
    }

    fn plan(&self, op: &Op, index: u64) -> Result<ValidatedAuthChange, Error> {
        match op {
            Op::Enable(_) => self.plan_enable(),
            Op::Disable(_) => Ok(self.plan_disable()),
            Op::UserAdd(r) => self.plan_user_add(r),
            Op::UserDelete(name) => self.plan_user_delete(name),
            Op::UserChangePassword(r) => self.plan_change_password(r),
            Op::UserSetPassword(r) => self.plan_set_password(r),
            Op::UserGrantRole(r) => self.plan_grant_role(r),
            Op::UserRevokeRole(r) => self.plan_revoke_role(r),
            Op::RoleAdd(name) => self.plan_role_add(name),
            Op::RoleDelete(name) => self.plan_role_delete(name),
            Op::RoleGrantPermission(r) => self.plan_grant_permission(r),
            Op::RoleRevokePermission(r) => self.plan_revoke_permission(r),
            Op::TokenIssued(r) => self.plan_token(r, index),
        }
    }

    fn plan_enable(&self) -> Result<ValidatedAuthChange, Error> {
        if self.is_enabled() {
            return Ok(ValidatedAuthChange::default());
        }
        let root = self.user(ROOT_USER).ok_or(Error::RootUserNotExist)?;
        if root.roles.iter().any(|role| role == ROOT_ROLE) {
            Ok(AuthMutation::Enable(true).into())
        } else {
            Err(Error::RootRoleNotExist)
        }
    }

    fn plan_disable(&self) -> ValidatedAuthChange {
        if !self.is_enabled() {
            return ValidatedAuthChange::default();
        }
        ValidatedAuthChange {
            mutations: vec![AuthMutation::Enable(false)],
            event: Some(AuthEvent::AllTokensRevoked),
        }
    }

    fn plan_user_add(&self, r: &kvorumpb::UserAdd) -> Result<ValidatedAuthChange, Error> {
        if r.name.is_empty() {
            return Err(Error::UserEmpty);
        }
        if self.user(&r.name).is_some() {
            return Err(Error::UserExists);
        }

        let password = if r.no_password {
            Bytes::new()
        } else {
            r.password_hash.clone()
        };
        let user = User {
            name: r.name.clone().into(),
            password,
            roles: Vec::new(),
            options: Some(UserAddOptions {
                no_password: r.no_password,
            }),
        };
        Ok(AuthMutation::PutUser(user).into())
    }

    fn plan_user_delete(&self, name: &str) -> Result<ValidatedAuthChange, Error> {
        if self.is_enabled() && name == ROOT_USER {
            return Err(Error::InvalidAuthMgmt);
        }
        self.require_user(name)?;
        Ok(ValidatedAuthChange {
            mutations: vec![AuthMutation::DropUser(name.to_owned())],
            event: Some(AuthEvent::UserTokensRevoked(name.to_owned())),
        })
    }

    fn plan_change_password(
        &self,
        r: &kvorumpb::UserPassword,
    ) -> Result<ValidatedAuthChange, Error> {
        let user = self.require_user(&r.name)?;
        let password = if has_no_password(user) {
            Bytes::new()
        } else {
            r.password_hash.clone()
        };
        Ok(with_new_password(User {
            password,
            ..user.clone()
        }))
    }

    fn plan_set_password(&self, r: &kvorumpb::UserPassword) -> Result<ValidatedAuthChange, Error> {
        Ok(with_new_password(User {
            password: r.password_hash.clone(),
            options: Some(UserAddOptions { no_password: false }),
            ..self.require_user(&r.name)?.clone()
        }))
    }

    fn plan_grant_role(&self, r: &kvorumpb::UserRole) -> Result<ValidatedAuthChange, Error> {
        let user = self.require_user(&r.user)?;
        if r.role != ROOT_ROLE {
            self.require_role(&r.role)?;
        }

        // Sorted, as in etcd.
        let Err(position) = user.roles.binary_search(&r.role) else {
            return Ok(ValidatedAuthChange::default());
        };

        let mut user = user.clone();
        user.roles.insert(position, r.role.clone());
        Ok(AuthMutation::PutUser(user).into())
    }

    fn plan_revoke_role(&self, r: &kvorumpb::UserRole) -> Result<ValidatedAuthChange, Error> {
        if self.is_enabled() && r.user == ROOT_USER && r.role == ROOT_ROLE {
            return Err(Error::InvalidAuthMgmt);
        }
        let user = self.require_user(&r.user)?;
        match without_role(user, &r.role) {
            Some(user) => Ok(AuthMutation::PutUser(user).into()),
            None => Err(Error::RoleNotGranted),
        }
    }

    fn plan_role_add(&self, name: &str) -> Result<ValidatedAuthChange, Error> {
        if name.is_empty() {
            return Err(Error::RoleEmpty);
        }
        if self.role(name).is_some() {
            return Err(Error::RoleExists);
        }

        let role = Role {
            name: name.to_owned().into(),
            key_permission: Vec::new(),
        };
        Ok(AuthMutation::PutRole(role).into())
    }

    fn plan_role_delete(&self, name: &str) -> Result<ValidatedAuthChange, Error> {
        if self.is_enabled() && name == ROOT_ROLE {
            return Err(Error::InvalidAuthMgmt);
        }

        self.require_role(name)?;
        let users = self.users().filter_map(|user| without_role(user, name));
        let mut mutations = vec![AuthMutation::DropRole(name.to_owned())];
        mutations.extend(users.map(AuthMutation::PutUser));

        Ok(ValidatedAuthChange {
            mutations,
            event: None,
        })
    }

    fn plan_grant_permission(&self, r: &kvorumpb::RoleGrant) -> Result<ValidatedAuthChange, Error> {
        let new = r.permission.as_ref().ok_or(Error::PermissionNotGiven)?;
        if !is_interval(new) {
            return Err(Error::InvalidAuthMgmt);
        }

        let mut role = self.require_role(&r.role)?.clone();
        let permissions = &mut role.key_permission;
        let same = |p: &&mut Permission| p.key == new.key && p.range_end == new.range_end;
        if let Some(existing) = permissions.iter_mut().find(same) {
            existing.perm_type = new.perm_type;
        } else {
            let position = permissions.partition_point(|p| p.key <= new.key);
            permissions.insert(position, new.clone());
        }

        Ok(AuthMutation::PutRole(role).into())
    }

    fn plan_revoke_permission(
        &self,
        r: &kvorumpb::RoleInterval,
    ) -> Result<ValidatedAuthChange, Error> {
        let mut role = self.require_role(&r.role)?.clone();
        let before = role.key_permission.len();
        let same = |p: &Permission| p.key == r.key && p.range_end == r.range_end;
        role.key_permission.retain(|p| !same(p));
        if role.key_permission.len() == before {
            Err(Error::PermissionNotGranted)
        } else {
            Ok(AuthMutation::PutRole(role).into())
        }
    }

    /// Validates a new token. The password was checked before the proposal, so the auth revision must not have changed
    /// since.
    fn plan_token(
        &self,
        r: &kvorumpb::TokenIssued,
        index: u64,
    ) -> Result<ValidatedAuthChange, Error> {
        if !self.is_enabled() {
            return Err(Error::AuthNotEnabled);
        }
        if r.auth_revision != self.revision() {
            return Err(Error::AuthOldRevision);
        }

        let user = self.user(&r.user).filter(|user| !has_no_password(user));
        let (Some(user), Ok(token_sha256)) = (user, r.token_sha256.as_ref().try_into()) else {
            return Err(Error::AuthFailed);
        };

        Ok(ValidatedAuthChange {
            mutations: Vec::new(),
            event: Some(AuthEvent::TokenIssued {
                user: name_to_string(&user.name),
                token_sha256,
                index,
            }),
        })
    }

    fn require_user(&self, name: &str) -> Result<&User, Error> {
        self.user(name).ok_or(Error::UserNotFound)
    }

    fn require_role(&self, name: &str) -> Result<&Role, Error> {
        self.role(name).ok_or(Error::RoleNotFound)
    }
}

fn with_new_password(user: User) -> ValidatedAuthChange {
    ValidatedAuthChange {
        event: Some(AuthEvent::UserTokensRevoked(name_to_string(&user.name))),
        mutations: vec![AuthMutation::PutUser(user)],
    }
}

/// Returns the user without the role, or `None` if the user does not have it.
fn without_role(user: &User, role: &str) -> Option<User> {
    let mut user = user.clone();
    let before = user.roles.len();
    user.roles.retain(|existing| existing != role);
    (user.roles.len() < before).then_some(user)
}

/// Returns `true` if the permission covers a key or a non-empty interval.
fn is_interval(permission: &Permission) -> bool {
    match Interval::new(&permission.key, &permission.range_end) {
        Interval::Key(key) | Interval::FromKey(key) => !key.is_empty(),
        Interval::Range(key, end) => !key.is_empty() && key < end,
    }
}
