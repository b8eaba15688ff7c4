//! The roles that kvorum defines: that of observers, and those of declared users.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_proto::authpb::{Role, User};
use kvorum_proto::kvorumpb::auth_op::Op;

use super::store::{AuthMutation, AuthStore, name_to_string};
use crate::backend::MetadataWrite;
use crate::ca_error::CaError;
use crate::error::Error;

/// Role that reads the status, events, metrics and the list of backups. Its name cannot be mistaken for a role from etcd.
pub const OBSERVER_ROLE: &str = "kvorum:observer";
/// Start of the name of the role that marks a declared user, and has its permissions.
pub const DECLARED_ROLE_PREFIX: &str = "declared:";

/// Returns the name of a declared user's own role.
#[must_use]
pub fn declared_role(user: &str) -> String {
    format!("{DECLARED_ROLE_PREFIX}{user}")
}

impl AuthStore {
    /// Returns `true` if the user has the observer role.
    #[must_use]
    pub fn is_observer(&self, user: &str) -> bool {
        let roles = self.user(user).map(|user| &user.roles);
        roles.is_some_and(|roles| roles.iter().any(|role| role == OBSERVER_ROLE))
    }

    /// Returns `true` for an observer whose other roles let it write no key.
    #[must_use]
    pub fn is_only_observer(&self, user: &str) -> bool {
        let permissions = self.user_permissions(user);
        self.is_observer(user)
            && permissions.is_some_and(|granted| !granted.root && granted.write.is_empty())
    }

    /// Returns `true` if a section of the configuration file has created this user.
    #[must_use]
    pub fn is_declared(&self, user: &str) -> bool {
        let mut roles = self.user(user).into_iter().flat_map(|known| &known.roles);
        roles.any(|role| role.strip_prefix(DECLARED_ROLE_PREFIX) == Some(user))
    }

    /// Checks a change before it is proposed. The state machine cannot, because earlier releases apply the same commands.
    ///
    /// # Errors
    /// Returns `Declared` for a change of a declared user or its role, and `ObserverRole` for one of the observer role.
    pub fn check_not_reserved(&self, op: &Op) -> Result<(), Error> {
        let (user, role) = match op {
            Op::UserDelete(name) => (Some(name), None),
            Op::UserChangePassword(new) | Op::UserSetPassword(new) => (Some(&new.name), None),
            Op::UserGrantRole(grant) => (Some(&grant.user), Some(&grant.role)),
            Op::UserRevokeRole(grant) => (Some(&grant.user), None),
            Op::RoleAdd(name) => (None, Some(name)),
            Op::RoleGrantPermission(grant) if grant.role == OBSERVER_ROLE => {
                return Err(CaError::ObserverRole.into());
            }
            Op::RoleGrantPermission(grant) => (None, Some(&grant.role)),
            Op::RoleRevokePermission(interval) => (None, Some(&interval.role)),
            Op::RoleDelete(name) => {
                let holders = self.users().filter(|user| user.roles.contains(name));
                let mut names = holders.map(|user| name_to_string(&user.name));
                if names.any(|name| self.is_declared(&name)) {
                    return Err(CaError::Declared.into());
                }
                (None, None)
            }
            Op::Enable(_) | Op::Disable(_) | Op::UserAdd(_) | Op::TokenIssued(_) => (None, None),
        };

        if user.is_some_and(|user| self.is_declared(user))
            || role.is_some_and(|role| role.starts_with(DECLARED_ROLE_PREFIX))
        {
            return Err(CaError::Declared.into());
        }
        Ok(())
    }

    /// Returns `true` if the declared users are exactly these, each with its own role.
    pub(crate) fn has_declared(&self, accounts: &BTreeMap<String, (User, Role)>) -> bool {
        self.plan_declared(accounts).is_empty()
    }

    /// Makes these the declared users. Returns `true` if that has changed anything.
    pub(crate) fn set_declared(
        this: &mut Arc<Self>,
        accounts: &BTreeMap<String, (User, Role)>,
        writes: &mut Vec<MetadataWrite>,
    ) -> bool {
        let mutations = this.plan_declared(accounts);
        let has_changes = !mutations.is_empty();
        if has_changes {
            Arc::make_mut(this).apply_mutations(mutations, writes);
        }
        has_changes
    }

    /// Stores a role, and a user if there is one, as a section has them.
    pub(crate) fn put_account(
        this: &mut Arc<Self>,
        (user, role): (Option<User>, Role),
        writes: &mut Vec<MetadataWrite>,
    ) {
        let mut mutations = vec![AuthMutation::PutRole(role)];
        mutations.extend(user.map(AuthMutation::PutUser));
        Arc::make_mut(this).apply_mutations(mutations, writes);
    }

    fn plan_declared(&self, accounts: &BTreeMap<String, (User, Role)>) -> Vec<AuthMutation> {
        let mut mutations = Vec::new();

        let names = self.users().map(|user| name_to_string(&user.name));
        for name in names.filter(|name| self.is_declared(name) && !accounts.contains_key(name)) {
            let role = declared_role(&name);
            mutations.extend([AuthMutation::DropUser(name), AuthMutation::DropRole(role)]);
        }

        for (name, (user, role)) in accounts {
            if self.role(&declared_role(name)) != Some(role) {
                mutations.push(AuthMutation::PutRole(role.clone()));
            }
            if self.user(name) != Some(user) {
                mutations.push(AuthMutation::PutUser(user.clone()));
            }
        }

        let mut granted = accounts.values().flat_map(|(user, _)| &user.roles);
        if granted.any(|role| role == OBSERVER_ROLE) && self.role(OBSERVER_ROLE).is_none() {
            mutations.push(AuthMutation::PutRole(Role {
                name: OBSERVER_ROLE.into(),
                key_permission: Vec::new(),
            }));
        }
        mutations
    }
}
