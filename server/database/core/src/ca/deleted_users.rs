//! The keys of deleted users. **Invariant: a key of a deleted user never opens the account of a later user of that name.**
//!
//! A deletion makes the revocation of each of the user's keys permanent, also if the key was revoked before. It sets
//! `is_by_removal`, which every release stores. `revoked_by` stays empty unless an administrator revokes the key too, so a
//! restore that brings the user back can tell which keys may return with it.

use kvorum_proto::kvorumpb::{ClientKey, Revocation, ca_op::Op, revocation::Subject};

use super::ended_access::revocation;
use super::removed_members::self_issuer;
use super::revocation_cause::{WITHHELD_BY, is_by_administrator};
use super::{CaError, CaState, RevocationCause};

impl CaState {
    /// Returns the changes that permanently end the access of all keys and tokens that `user` has now, and leave the name free.
    #[must_use]
    pub fn deleting_user(&self, user: &str) -> Vec<Op> {
        self.ending_keys_of(user, |key| {
            let earlier = self.revoked_serials.get(&key.series);
            (!self.is_key_of_deleted_user(key) && self_issuer(key).is_none()).then(|| Revocation {
                subject: Some(Subject::Serial(key.series.clone())),
                is_by_removal: true,
                ..earlier.cloned().unwrap_or_default()
            })
        })
    }

    /// Returns `true` if `user` has a key that is not revoked, or a token.
    #[must_use]
    pub fn has_credentials(&self, user: &str) -> bool {
        self.users_with_credentials().any(|name| name == user)
    }

    /// Returns the user of each such certificate and token.
    pub(crate) fn users_with_credentials(&self) -> impl Iterator<Item = &str> {
        let keys = self.client_keys.values();
        let keys = keys.filter(|key| !self.is_serial_revoked(&key.series));
        let tokens = self.user_tokens().map(|token| token.name.as_str());
        keys.map(|key| key.user.as_str()).chain(tokens)
    }

    /// Returns `true` if the user of this key was deleted after the key was issued.
    #[must_use]
    pub fn is_key_of_deleted_user(&self, key: &ClientKey) -> bool {
        self.revocation_cause(key) == Some(RevocationCause::UserDeleted)
    }

    /// Returns `true` if the deletion of its user has revoked this key, and no administrator has.
    #[must_use]
    pub fn is_ended_only_by_deletion(&self, key: &ClientKey) -> bool {
        self.is_key_of_deleted_user(key)
            && !is_by_administrator(&self.revoked_serials[&key.series])
            && !self.is_user_revoked(&key.user)
    }

    /// Returns the change that revokes a certificate on behalf of the administrator `by`. A permanent revocation stays so.
    #[must_use]
    pub fn revoking_serial(&self, serial: &[u8], by: &str) -> Op {
        Op::Revoke(self.serial_revocation(serial, by))
    }

    pub(super) fn serial_revocation(&self, serial: &[u8], by: &str) -> Revocation {
        // An administrator of that name must not pass for a way back.
        let by = if by == WITHHELD_BY {
            "user restore"
        } else {
            by
        };

        Revocation {
            is_by_removal: self.is_serial_of_deleted_user(serial),
            ..revocation(Subject::Serial(serial.to_vec().into()), by)
        }
    }

    /// Returns the change that undoes the revocation of a certificate.
    ///
    /// # Errors
    /// Returns `UserDeleted` if the certificate is one of a deleted user.
    pub fn unrevoking_serial(&self, serial: &[u8], by: &str) -> Result<Op, CaError> {
        if self.is_serial_of_deleted_user(serial) {
            return Err(CaError::UserDeleted);
        }

        let subject = Subject::Serial(serial.to_vec().into());
        Ok(Op::Unrevoke(revocation(subject, by)))
    }

    fn is_serial_of_deleted_user(&self, serial: &[u8]) -> bool {
        match self.key_with_serial(serial) {
            Some(key) => self.is_key_of_deleted_user(key),
            // A restore can leave a revocation without the record of its key.
            None => {
                let revocation = self.revoked_serials.get(serial);
                revocation.is_some_and(|revocation| revocation.is_by_removal)
            }
        }
    }

    /// Accepts the keys again that only the deletion of their user has ended, for a restore that brings back the users
    /// for which `is_restored` holds.
    pub fn reinstate_deleted_keys(&mut self, is_restored: impl Fn(&str) -> bool) {
        let keys = self.client_keys.values();
        let reinstated =
            keys.filter(|key| self.is_ended_only_by_deletion(key) && is_restored(&key.user));

        for series in Vec::from_iter(reinstated.map(|key| key.series.clone())) {
            if let Some(revocation) = self.revoked_serials.remove(&series) {
                self.remember_lift(revocation);
            }
        }
    }
}
