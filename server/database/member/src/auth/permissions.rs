//! Request authorization.

use std::sync::Arc;

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, AuthStore, RequiredPermission};
use tokio::sync::watch;

use crate::handle::{AuthHandle, MemberHandle};

/// Auth revision at the start of a read; `None` if no permission was checked.
#[derive(Clone, Copy, Debug)]
pub struct ReadPermit(Option<u64>);

impl MemberHandle {
    /// Returns `true` if the permissions of this caller are checked.
    pub(crate) fn is_checked(&self, caller: &AuthInfo) -> bool {
        !caller.is_internal() && (self.auth().is_enabled() || caller.has_native_rules())
    }

    /// Checks that the caller holds all required permissions. For requests that have no dedicated check.
    ///
    /// # Errors
    /// Returns the errors of `AuthStore::authorize`, and `AuthOldRevision` if root's credentials are older than the
    /// last change.
    pub fn authorize(
        &self,
        caller: &AuthInfo,
        required: &[RequiredPermission<'_>],
    ) -> Result<(), Error> {
        if !self.is_checked(caller) {
            return Ok(());
        }

        let is_role_check = |permission: &RequiredPermission<'_>| {
            matches!(
                permission,
                RequiredPermission::RootRole
                    | RequiredPermission::Compaction
                    | RequiredPermission::SelfOrRoot(_)
                    | RequiredPermission::RoleHolderOrRoot(_)
            )
        };
        if required.iter().any(is_role_check) {
            self.check_auth_revision(caller)?;
        }

        self.auth().store().authorize(caller, required)
    }

    /// Returns `AuthOldRevision` if the user's credentials are older than the last change applied by this member.
    pub(crate) fn check_auth_revision(&self, caller: &AuthInfo) -> Result<(), Error> {
        let stale = |user: &AuthInfo| {
            user.user_name().is_some()
                && self.is_checked(user)
                && user.auth_revision() < self.auth().store().revision()
        };
        if stale(caller) {
            Err(Error::AuthOldRevision)
        } else {
            Ok(())
        }
    }

    /// Rejects requests without credentials, after a read barrier has confirmed that authentication is enabled.
    /// Nothing is written to the log.
    pub(crate) async fn reject_anonymous(&self, caller: &AuthInfo) -> Result<(), Error> {
        if !caller.is_anonymous() || !self.auth().is_enabled() {
            return Ok(());
        }

        // Authentication may have been disabled through another member.
        self.read_barrier().await?;
        if self.auth().is_enabled() {
            Err(Error::UserEmpty)
        } else {
            Ok(())
        }
    }

    /// Rejects an observer. Under etcd's rules, any user may grant a lease, and renew or revoke one that has no keys.
    pub(crate) fn reject_observer(&self, caller: &AuthInfo) -> Result<(), Error> {
        let user = caller.user_name().filter(|_| self.is_checked(caller));
        if user.is_some_and(|user| self.auth().store().is_only_observer(user)) {
            return Err(Error::PermissionDenied);
        }
        Ok(())
    }

    /// Checks the caller's permissions before a read. Pass the permit to `finish_read` before the result is returned.
    ///
    /// # Errors
    /// Returns the errors of `AuthStore::authorize` if the caller lacks a required permission or has outdated
    /// credentials.
    pub fn begin_read<'n>(
        &self,
        caller: &AuthInfo,
        required: impl FnOnce() -> Vec<RequiredPermission<'n>>,
    ) -> Result<ReadPermit, Error> {
        if !self.is_checked(caller) {
            return Ok(ReadPermit(None));
        }
        let store = self.auth().store();
        store.authorize(caller, &required())?;
        Ok(ReadPermit(Some(store.revision())))
    }

    /// Checks after a read that permissions have not changed since `begin_read`, as the result may contain data
    /// written later. (etcd: doSerialize)
    ///
    /// # Errors
    /// If users or roles have changed during the read, returns `AuthOldRevision` for credentials from before that
    /// change, and the errors of `begin_read` for others. The result of the read must then be discarded.
    pub fn finish_read<'n>(
        &self,
        caller: &AuthInfo,
        permit: ReadPermit,
        required: impl FnOnce() -> Vec<RequiredPermission<'n>>,
    ) -> Result<(), Error> {
        match permit.0 {
            Some(revision) if revision == self.auth().store().revision() => Ok(()),
            // Credentials that outlast the change, such as a cluster certificate, are checked again.
            Some(_) if caller.auth_revision() < self.auth().store().revision() => {
                Err(Error::AuthOldRevision)
            }
            // `None`: authentication was enabled during the read.
            Some(_) | None => self.begin_read(caller, required).map(drop),
        }
    }
}

impl AuthHandle<'_> {
    /// Returns `true` if authentication is enabled.
    #[must_use]
    pub fn is_enabled(self) -> bool {
        self.handle.shared.auth.is_enabled()
    }

    /// Returns the users and roles as applied by this member.
    #[must_use]
    pub fn store(self) -> Arc<AuthStore> {
        self.handle.shared.auth.current()
    }

    /// Returns a receiver for a counter that increases whenever users or roles change.
    #[must_use]
    pub fn subscribe(self) -> watch::Receiver<u64> {
        self.handle.shared.auth.subscribe()
    }
}
