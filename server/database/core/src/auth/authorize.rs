//! Permission check for all requests.

use std::ops::Bound::{Included, Unbounded};

use super::auth_info::AuthInfo;
use super::required_permissions::RequiredPermission;
use super::store::{AuthStore, UserPermissions};
use crate::error::Error;
use crate::lease::{LeaseKeys, Lessor};
use crate::mvcc::interval::Interval;
use crate::mvcc::interval_set::IntervalSet;
use crate::types::LeaseId;

impl AuthStore {
    /// Checks that the caller holds all `required` permissions. Lease permissions are granted to root only, because
    /// the keys of leases are not known here.
    ///
    /// # Errors
    /// Returns `UserEmpty` for an anonymous caller, `AuthOldRevision` if the caller was authenticated at an older auth
    /// revision, `UserNotFound` if the root role is required and the user does not exist, else `PermissionDenied`.
    pub fn authorize(
        &self,
        auth_info: &AuthInfo,
        required: &[RequiredPermission<'_>],
    ) -> Result<(), Error> {
        self.authorize_with_leases(auth_info, required, None)
    }

    /// Like `authorize`, but looks up the keys of leases in `lessor`.
    ///
    /// # Errors
    /// Returns the same errors as `authorize`.
    pub fn authorize_with_leases(
        &self,
        auth_info: &AuthInfo,
        required: &[RequiredPermission<'_>],
        lessor: Option<&Lessor>,
    ) -> Result<(), Error> {
        if !self.is_checked(auth_info) {
            return Ok(());
        }

        let user = auth_info.user_name().ok_or(Error::UserEmpty)?;
        let authorizer = Authorizer {
            store: self,
            user,
            auth_revision: auth_info.auth_revision(),
            has_native_rules: auth_info.has_native_rules(),
            permissions: self.user_permissions(user),
        };
        required
            .iter()
            .try_for_each(|permission| authorizer.check(permission, lessor))
    }

    /// Checks that the owner of an open watcher may still read its interval. Ignores the auth revision of the caller,
    /// because a watch outlives unrelated changes of users and roles.
    ///
    /// # Errors
    /// Returns the same errors as `authorize`.
    pub fn check_watch_permission(
        &self,
        auth_info: &AuthInfo,
        interval: Interval<'_>,
    ) -> Result<(), Error> {
        let current = auth_info.clone().at_revision(self.revision());
        self.authorize(&current, &[RequiredPermission::Read(interval)])
    }
}

struct Authorizer<'a> {
    store: &'a AuthStore,
    user: &'a str,
    auth_revision: u64,
    has_native_rules: bool,
    permissions: Option<&'a UserPermissions>,
}

impl Authorizer<'_> {
    fn check(
        &self,
        permission: &RequiredPermission<'_>,
        lessor: Option<&Lessor>,
    ) -> Result<(), Error> {
        let lessor = || lessor.ok_or(Error::PermissionDenied);
        match *permission {
            RequiredPermission::Authenticated => Ok(()),
            RequiredPermission::Compaction if self.has_native_rules => {
                self.check_keys(UserPermissions::covers_all_keys)
            }
            RequiredPermission::RootRole | RequiredPermission::Compaction => self.check_root(),
            RequiredPermission::SelfOrRoot(name) if name == self.user => Ok(()),
            RequiredPermission::SelfOrRoot(_) => self.check_root(),
            RequiredPermission::RoleHolderOrRoot(role) if self.has_role(role) => Ok(()),
            RequiredPermission::RoleHolderOrRoot(_) => self.check_root(),
            RequiredPermission::Read(interval) => self.check_keys(|r| r.read.covers(interval)),
            RequiredPermission::Write(interval) => self.check_keys(|r| r.write.covers(interval)),
            // The root role suffices, regardless of the auth revision. (etcd: checkLeasePutsKeys)
            RequiredPermission::LeaseRead(_)
            | RequiredPermission::LeaseWrite(_)
            | RequiredPermission::LeaseRevoke(_)
            | RequiredPermission::AllLeasesRead
                if self.check_root().is_ok() =>
            {
                Ok(())
            }
            RequiredPermission::LeaseRead(id) => self.check_leases(lessor()?.keys(id), |p| &p.read),
            RequiredPermission::LeaseWrite(id) => self.check_lease_write(lessor()?, id),
            RequiredPermission::LeaseRevoke(id) => self.check_lease_revoke(lessor()?, id),
            RequiredPermission::LeaseOwner(id) => self.check_lease_owner(lessor()?, id),
            RequiredPermission::AllLeasesRead => {
                self.check_leases(lessor()?.all_keys(), |p| &p.read)
            }
        }
    }

    fn check_root(&self) -> Result<(), Error> {
        match self.permissions {
            // To a certificate without a user, etcd's error would read as if the request named an unknown one.
            None if self.has_native_rules => Err(Error::PermissionDenied),
            None => Err(Error::UserNotFound),
            Some(permissions) if permissions.root => Ok(()),
            Some(_) => Err(Error::PermissionDenied),
        }
    }

    fn has_role(&self, role: &str) -> bool {
        let user = self.store.user(self.user);
        user.is_some_and(|user| user.roles.iter().any(|granted| granted == role))
    }

    /// Checks a key permission. Requires that the caller was authenticated at the current auth revision.
    fn check_keys(&self, covered: impl FnOnce(&UserPermissions) -> bool) -> Result<(), Error> {
        if self.auth_revision < self.store.revision() {
            return Err(Error::AuthOldRevision);
        }
        match self.permissions {
            Some(permissions) if permissions.root || covered(permissions) => Ok(()),
            _ => Err(Error::PermissionDenied),
        }
    }

    fn check_lease_owner(&self, lessor: &Lessor, id: LeaseId) -> Result<(), Error> {
        let is_owner = lessor.owner(id) == Some(self.user);
        self.check_keys(|_| is_owner)
    }

    fn check_lease_write(&self, lessor: &Lessor, id: LeaseId) -> Result<(), Error> {
        self.check_leases(lessor.keys(id), |permissions| &permissions.write)
            .or_else(|_| self.check_lease_owner(lessor, id))?;

        if lessor.is_restricted_to_sharers() && lessor.owner(id) != Some(self.user) {
            self.check_sharer(lessor, id)?;
        }
        Ok(())
    }

    fn check_lease_revoke(&self, lessor: &Lessor, id: LeaseId) -> Result<(), Error> {
        self.check_lease_write(lessor, id)?;
        self.check_sharer(lessor, id)
    }

    /// Users who may write the same keys are parts of one application, such as the API servers of Kubernetes or the nodes
    /// of Patroni, and use and clean up each other's leases. A lease whose owner was deleted has etcd's rules.
    fn check_sharer(&self, lessor: &Lessor, id: LeaseId) -> Result<(), Error> {
        let name = lessor.owner(id);
        let Some(owner) = name.and_then(|name| self.store.user_permissions(name)) else {
            return Ok(());
        };

        // Until a lease has a key, it may be meant for any that its owner may write.
        let is_unused = lessor.keys(id).is_some_and(LeaseKeys::is_empty);
        let needs_all_keys = is_unused && lessor.is_restricted_to_sharers();
        self.check_keys(|own| {
            let shares_keys = match (owner.root, needs_all_keys) {
                (true, true) => own.write.covers(Interval::FromKey(&[0])),
                (true, false) => !own.write.is_empty(),
                (false, true) => !owner.write.is_empty() && own.write.includes(&owner.write),
                (false, false) => own.write.overlaps(&owner.write),
            };
            name == Some(self.user) || shares_keys
        })
    }

    /// Checks the keys of each lease. A lease without keys needs no permission, whatever the caller's auth revision.
    fn check_leases<'k>(
        &self,
        leases: impl IntoIterator<Item = &'k LeaseKeys>,
        granted: fn(&UserPermissions) -> &IntervalSet,
    ) -> Result<(), Error> {
        for keys in leases.into_iter().filter(|keys| !keys.is_empty()) {
            let first_from = |start: &[u8]| {
                let mut rest = keys.range::<[u8], _>((Included(start), Unbounded));
                rest.next().map(|key| &**key)
            };
            self.check_keys(|permissions| granted(permissions).covers_sorted(first_from))?;
        }
        Ok(())
    }
}
