//! The end of a client's access. **Invariant: once a key was rejected, only a command that names it makes it accepted again.**
//!
//! The revocation of a user bars a name, and is lifted to use that name again. So it is never all that rejects a key: the
//! proposer also revokes each of the user's series, which is a form that every release enforces.
//!
//! A key can lack a record, because it was issued after the state to which the cluster went back, or by a copy of the CA. From
//! feature level 5 on, it is rejected. Below that, its certificate is accepted by its dates, and no one knows its serial
//! number. A *revocation by date* ends that for the certificates that were issued before a time. It needs feature level 2,
//! and is stored as a [`KeyCutoff`].

use std::collections::BTreeMap;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    ClientKey, JoinToken, KeyCutoff, PresentedKey, Revocation, TokenRole, ca_op::Op,
    revocation::Subject,
};

use super::apply::ROWS_MAX;
use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::revocation_cause::is_by_administrator;
use super::{CaError, CaState};

/// Name of the revocation by date for all users.
const ALL_USERS: &str = "";
/// Number of revoked keys and revocations by date above which they are purged.
const REJECTED_MAX: usize = ROWS_MAX / 4;

/// Reason why a key that a listener has verified is not accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum KeyRejection {
    /// It is the own key, with this serial number, of a member that was removed.
    MemberRemoved(Bytes),
    /// The series or certificate with this serial number is revoked.
    Revoked(Bytes),
    /// Its user is revoked.
    UserRevoked,
    /// It has no record, and a revocation by date or a lockout has ended the access of such keys.
    Ended,
    /// It has no record. An administrator can add one.
    Unrecorded,
    /// It was declared for this user, and the files no longer give it access.
    Undeclared,
}

/// Returns the revocation of a subject by the administrator `by`, as it is proposed.
#[must_use]
pub fn revocation(subject: Subject, by: &str) -> Revocation {
    Revocation {
        subject: Some(subject),
        revoked_by: by.to_owned(),
        ..Revocation::default()
    }
}

impl CaState {
    /// Returns why a client's key is not accepted in this state, or `None` if it is. The key may have been presented in an
    /// earlier state.
    #[must_use]
    pub fn key_rejection(&self, key: &PresentedKey) -> Option<KeyRejection> {
        let record = self.client_keys.get(&key.sha256);
        let serial = record.map_or(&key.serial, |record| &record.series);
        let has_ended = key.first_safe_root < self.first_safe_root()
            || self.is_revoked_by_date(&key.user, key.issued_unix_s);

        if self.is_issued_by_removed_member(serial) {
            Some(KeyRejection::MemberRemoved(serial.clone()))
        } else if self.is_user_revoked(&key.user) {
            Some(KeyRejection::UserRevoked)
        } else if self.is_serial_revoked(serial) {
            Some(KeyRejection::Revoked(serial.clone()))
        } else if key.is_declared {
            let declared = self.declared_user(&key.user);
            let has_access = declared.is_some_and(|declared| declared.sha256 == key.sha256);
            (!has_access).then_some(KeyRejection::Undeclared)
        } else if record.is_some() {
            None
        } else if has_ended {
            Some(KeyRejection::Ended)
        } else {
            self.requires_records.then_some(KeyRejection::Unrecorded)
        }
    }

    /// Returns `true` if a certificate of this user and time is accepted only with a record of its key.
    #[must_use]
    pub fn is_revoked_by_date(&self, user: &str, issued_unix_s: i64) -> bool {
        let mut date_revocations = [user, ALL_USERS]
            .map(|name| self.date_revocations.get(name))
            .into_iter()
            .flatten();
        date_revocations.any(|revocation| issued_unix_s < revocation.issued_before_unix_s)
    }

    /// Returns the changes that revoke a user on behalf of the administrator `by`. The first one bars the name.
    #[must_use]
    pub fn revoking_user(&self, user: &str, by: &str) -> Vec<Op> {
        let mut changes = vec![Op::Revoke(revocation(Subject::User(user.to_owned()), by))];
        changes.extend(self.revoking_keys_of(user, by));
        changes
    }

    /// Returns the changes that allow the name of a revoked user again. They end its keys first, because a revocation may
    /// have been interrupted after it had barred the name.
    ///
    /// # Errors
    /// Returns `NotRevoked` if the user is not revoked.
    pub fn unrevoking_user(&self, user: &str, by: &str) -> Result<Vec<Op>, CaError> {
        if !self.is_user_revoked(user) {
            return Err(CaError::NotRevoked);
        }

        let mut changes = self.revoking_keys_of(user, by);
        changes.push(Op::Unrevoke(revocation(Subject::User(user.to_owned()), by)));
        Ok(changes)
    }

    fn revoking_keys_of(&self, user: &str, by: &str) -> Vec<Op> {
        let mut changes = self.ending_keys_of(user, |key| {
            let is_named = self
                .revoked_serials
                .get(&key.series)
                .is_some_and(is_by_administrator);
            let is_revoked = is_named || self.is_issued_by_removed_member(&key.series);
            (!is_revoked).then(|| self.serial_revocation(&key.series, by))
        });

        changes.extend(self.revoking_declared_keys(user, by));
        changes
    }

    /// Returns the changes that end the access of all keys and tokens that `user` has now, and leave the name free.
    /// `due_revocation` returns the revocation that the series of a key still needs.
    pub(super) fn ending_keys_of(
        &self,
        user: &str,
        due_revocation: impl Fn(&ClientKey) -> Option<Revocation>,
    ) -> Vec<Op> {
        let mut changes: Vec<_> = self
            .tokens_of(user)
            .map(|token| Op::TokenRevoke(token.id.clone()))
            .collect();

        let keys = self.client_keys.values().filter(|key| key.user == user);
        let by_series: BTreeMap<_, _> = keys.map(|key| (&key.series, key)).collect();
        let revocations = by_series.into_values().filter_map(due_revocation);
        changes.extend(revocations.map(Op::Revoke));

        changes.push(Op::UserCutoff(user.to_owned()));
        changes
    }

    pub(super) fn tokens_of(&self, user: &str) -> impl Iterator<Item = &JoinToken> {
        self.user_tokens().filter(move |token| token.name == user)
    }

    /// Returns the tokens that are for users instead of hosts.
    pub(super) fn user_tokens(&self) -> impl Iterator<Item = &JoinToken> {
        let tokens = self.tokens.values();
        tokens.filter(|token| matches!(token.role(), TokenRole::Client | TokenRole::Admin))
    }

    pub(super) fn revoke_user_by_date(
        &mut self,
        user: &str,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        if !(1..=NAME_BYTES).contains(&user.len()) {
            return Err(CaError::Malformed);
        }

        self.put_date_revocation(user, now_unix_s);
        Ok(())
    }

    fn put_date_revocation(&mut self, user: &str, issued_before_unix_s: i64) {
        self.adopt_date_revocation(&KeyCutoff {
            user: user.to_owned(),
            issued_before_unix_s,
        });
        self.writes
            .push(CaTableKey::DateRevocation(user).put(&self.date_revocations[user]));
    }

    /// Adds a revocation by date, unless its user has a later one.
    pub(super) fn adopt_date_revocation(&mut self, revocation: &KeyCutoff) {
        let known = self
            .date_revocations
            .entry(revocation.user.clone())
            .or_insert_with(|| revocation.clone());
        known.issued_before_unix_s = known
            .issued_before_unix_s
            .max(revocation.issued_before_unix_s);
    }

    /// Returns the change that keeps rejected keys from filling the tables, if it is due. The record of a revoked key is
    /// otherwise kept until its certificates expire, which can take ten years.
    #[must_use]
    pub fn due_purge_of_rejected(&self) -> Option<Op> {
        let keys = self.client_keys.values();
        let revoked = keys.filter(|key| self.is_serial_revoked(&key.series));

        (revoked.count() + self.date_revocations.len() > REJECTED_MAX)
            .then_some(Op::RejectedKeysPurge(true))
    }

    /// Replaces the revoked keys with their revocations, and all revocations by date, with one by date that rejects no less.
    pub(super) fn purge_rejected(&mut self, now_unix_s: i64) {
        let keys = self.client_keys.values();
        let revoked: Vec<ClientKey> = keys
            .filter(|key| self.is_serial_revoked(&key.series))
            .cloned()
            .collect();

        // The clock may have been ahead when a row was written.
        let mut issued_before_unix_s = now_unix_s;
        for key in revoked {
            issued_before_unix_s = issued_before_unix_s.max(key.issued_unix_s.saturating_add(1));
            self.client_keys.remove(&key.sha256);
            self.writes
                .push(CaTableKey::ClientKey(&key.sha256).delete());
            if self.revoked_serials.remove(&key.series).is_some() {
                self.writes
                    .push(CaTableKey::RevokedSerial(&key.series).delete());
            }
        }
        for (user, revocation) in std::mem::take(&mut self.date_revocations) {
            issued_before_unix_s = issued_before_unix_s.max(revocation.issued_before_unix_s);
            if user != ALL_USERS {
                self.writes.push(CaTableKey::DateRevocation(&user).delete());
            }
        }

        self.put_date_revocation(ALL_USERS, issued_before_unix_s);
        self.update_removal_revocations();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revoked_keys_are_purged_before_they_fill_the_table() {
        const NOW: i64 = 1_800_000_000;

        let mut ca = CaState::default();
        let mut presented = Vec::new();
        for number in 0..=REJECTED_MAX + 1 {
            let id = Bytes::copy_from_slice(&number.to_be_bytes());
            // The last one was issued while the clock was ahead.
            let issued_unix_s = if number > REJECTED_MAX {
                NOW + 1000
            } else {
                NOW
            };
            let key = ClientKey {
                sha256: id.clone(),
                series: id.clone(),
                issued_unix_s,
                ..ClientKey::default()
            };
            ca.client_keys.insert(id.clone(), key);
            presented.push(PresentedKey {
                sha256: id.clone(),
                serial: id.clone(),
                issued_unix_s,
                ..PresentedKey::default()
            });

            if number > 0 {
                ca.insert_revocation(revocation(Subject::Serial(id), "ada"));
            }
        }
        assert!(ca.due_purge_of_rejected().is_some());

        ca.purge_rejected(NOW);
        assert_eq!((ca.client_keys.len(), ca.revoked_serials.len()), (1, 0));
        assert_eq!(ca.due_purge_of_rejected(), None);
        let accepted = presented
            .iter()
            .filter(|key| ca.key_rejection(key).is_none());
        assert!(accepted.eq(&presented[..1]));
    }
}
