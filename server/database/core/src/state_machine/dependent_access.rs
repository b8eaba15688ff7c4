//! Access that rests on other access ends with it, in the same entry. This applies from feature level 5 on.
//!
//! - A login link and an unused token end when the credentials with which they were requested are no longer accepted, or the
//!   password among them is replaced. An administrator's token also ends when its user loses the root role.
//! - An administrator's key has the rights of its user; see [`crate::administrators`].
//! - A user stops owning a lease when it loses the permission to write one of the lease's keys. The lease then has etcd's rules,
//!   under which that user can neither renew nor revoke it. A key that the owner never could write has no such effect.

use std::sync::Arc;

use kvorum_proto::kvorumpb::command::Op;
use kvorum_proto::kvorumpb::{Command, Requester, TokenRole, auth_op, ca_op, console_op};

use super::{ApplyContext, StateMachine};
use crate::administrators;
use crate::auth::AuthStore;
use crate::backend::MetadataWrite;
use crate::feature_level::FeatureLevel;
use crate::mvcc::MvccStore;
use crate::requester::check_requester;

/// Returns `true` for a change of users or roles. A login is none.
pub(crate) fn changes_users(op: &Op) -> bool {
    matches!(op, Op::Auth(change) if !matches!(change.op, Some(auth_op::Op::TokenIssued(_))))
}

impl StateMachine {
    /// Returns the users before a command, if the command can grant or end access.
    pub(super) fn users_before(&self, op: &Op) -> Option<Arc<AuthStore>> {
        let concerns_access = changes_users(op) || matches!(op, Op::Ca(_) | Op::Console(_));
        (concerns_access && self.feature_level.level >= FeatureLevel::V0_7)
            .then(|| Arc::clone(&self.auth))
    }

    /// Completes a command for which [`users_before`](Self::users_before) has returned `before`.
    pub(super) fn update_dependent_access(
        &mut self,
        store: &mut MvccStore,
        command: &Command,
        before: &Arc<AuthStore>,
    ) {
        let mut writes = Vec::new();
        if let Some((op, requester)) = command.op.as_ref().zip(command.requester.as_deref()) {
            self.record_requester(op, requester, &mut writes);
        }
        if !Arc::ptr_eq(before, &self.auth) {
            self.disown_leases(before, &mut writes);
        }

        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        self.end_requested_access(store, before);
    }

    /// Returns `true` if this command can add a key with rights of its own, or end the conflict that has preserved those.
    pub(super) fn may_convert_administrators(&self, op: &Op) -> bool {
        (changes_users(op) || matches!(op, Op::Ca(_) | Op::FeatureLevel(_)))
            && self.feature_level.level >= FeatureLevel::V0_7
    }

    /// Ties the administrators' keys to the root role. Returns `true` if that has changed a user.
    pub(super) fn convert_administrators(
        &mut self,
        store: &mut MvccStore,
        context: ApplyContext,
    ) -> bool {
        let now_unix_s = context.unix_ms.unwrap_or_default() / 1000;
        let due = administrators::due(&self.ca, &self.auth, now_unix_s);
        if due.is_empty() {
            return false;
        }

        let revision = self.auth.revision();
        let mut writes = Vec::new();
        let ca = Arc::make_mut(&mut self.ca);
        for name in administrators::convert(due, ca, &mut self.auth, &mut writes) {
            writes.extend(self.lessor.disown(&name));
        }

        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
        self.auth.revision() != revision
    }

    /// Deletes the links and the unused tokens whose requester has lost its access. Below level 5, none has a requester.
    /// `before` has the users before the current entry.
    pub(super) fn end_requested_access(&mut self, store: &mut MvccStore, before: &AuthStore) {
        let has_ended = |requester: Option<&Requester>| {
            requester.is_some_and(|requester| {
                check_requester(requester, &self.ca, &self.auth).is_err()
                    || has_lost_password(requester, before, &self.auth)
            })
        };

        let links = self.console.links();
        let links = links.filter(|link| has_ended(link.requester.as_deref()));
        let links = Vec::from_iter(links.map(|link| link.digest.clone()));

        let is_demoted = |name: &str| before.is_root(name) && !self.auth.is_root(name);
        let tokens = self.ca.tokens.values().filter(|token| {
            (token.key_sha256.is_empty() && has_ended(token.requester.as_deref()))
                || (token.role() == TokenRole::Admin && is_demoted(&token.name))
        });
        let tokens = Vec::from_iter(tokens.map(|token| token.id.clone()));

        let mut writes = Vec::new();
        for digest in links {
            Arc::make_mut(&mut self.console).delete_link(&digest, &self.auth, &mut writes);
        }
        for id in tokens {
            writes.push(Arc::make_mut(&mut self.ca).delete_token(&id));
        }
        writes
            .into_iter()
            .for_each(|write| store.add_metadata_write(write));
    }

    fn record_requester(
        &mut self,
        op: &Op,
        requester: &Requester,
        writes: &mut Vec<MetadataWrite>,
    ) {
        match op {
            Op::Ca(change) => {
                if let Some(ca_op::Op::TokenCreate(token)) = &change.op {
                    let ca = Arc::make_mut(&mut self.ca);
                    writes.extend(ca.set_token_requester(&token.id, requester));
                }
            }
            Op::Console(change) => {
                if let Some(console_op::Op::LinkCreate(link)) = &change.op {
                    let console = Arc::make_mut(&mut self.console);
                    console.set_link_requester(&link.code, requester, &self.auth, writes);
                }
            }
            _ => {}
        }
    }

    fn disown_leases(&mut self, before: &AuthStore, writes: &mut Vec<MetadataWrite>) {
        let mut owners = self.lessor.owner_names();
        owners.retain(|owner| !self.auth.has_same_permissions(before, owner));
        for owner in owners {
            let is_lost =
                |key: &[u8]| before.may_write(&owner, key) && !self.auth.may_write(&owner, key);
            writes.extend(self.lessor.disown_leases_with(&owner, is_lost));
        }
    }
}

/// Without a key, a requester has signed in with its password, or with a session or a token that ends with the password.
fn has_lost_password(requester: &Requester, before: &AuthStore, after: &AuthStore) -> bool {
    let [before, after] =
        [before, after].map(|users| users.user(&requester.root_user).map(|user| &user.password));
    requester.key.is_none() && before != after
}
