//! Revocations that were lifted. Earlier states of the site still have them, and a way back combines the revocations of all
//! states. **Invariant: a lift excuses only the revocation that it has ended, never a later one of that subject.**
//!
//! A revocation is identified by its subject and its time.

use kvorum_proto::kvorumpb::{Revocation, revocation::Subject};

use super::CaState;
use super::persistence::CaTableKey;
use crate::backend::MetadataWrite;

/// Number of lifts that are kept. The revocation of a forgotten one can return, which is the safe error.
const LIFTED_MAX: usize = 1024;

impl CaState {
    /// Returns `other`, another state of this site, without the revocations that this state has lifted.
    #[must_use]
    pub fn without_lifted(&self, other: &Self) -> Self {
        let mut other = other.clone();
        for lifted in &self.lifted.revocations {
            let is_same = |revocation: &Revocation| revocation.since_unix_s == lifted.since_unix_s;
            match &lifted.subject {
                Some(Subject::Serial(serial))
                    if other.revoked_serials.get(serial).is_some_and(is_same) =>
                {
                    other.revoked_serials.remove(serial);
                }
                Some(Subject::User(user)) if other.revoked_users.get(user).is_some_and(is_same) => {
                    other.revoked_users.remove(user);
                }
                _ => {}
            }
        }
        other
    }

    /// Replaces the lifts by those of the `chosen` state of a restore. A thief may have made the later ones.
    pub fn take_lifts_of(&mut self, chosen: &Self) {
        self.lifted.clone_from(&chosen.lifted);
    }

    /// Returns the stored revocation that `request` asks to lift.
    pub(crate) fn stored_revocation(&self, request: &Revocation) -> Option<Revocation> {
        match self.revoked_subject(request)? {
            Subject::Serial(serial) => self.revoked_serials.get(&serial).cloned(),
            Subject::User(user) => self.revoked_users.get(&user).cloned(),
        }
    }

    /// Records a lift, and returns the row to store. Needs feature level 4.
    pub(crate) fn record_lift(&mut self, revocation: Revocation) -> MetadataWrite {
        self.remember_lift(revocation);
        CaTableKey::Lifted.put(&self.lifted)
    }

    pub(super) fn remember_lift(&mut self, revocation: Revocation) {
        let lifted = &mut self.lifted.revocations;
        lifted.push(revocation);
        lifted.drain(..lifted.len().saturating_sub(LIFTED_MAX));
    }

    /// Returns the time of a new revocation. It is later than those of the subject's lifted ones, whatever the clock says.
    pub(super) fn revocation_time(&self, subject: Option<&Subject>, now_unix_s: i64) -> i64 {
        let lifted = self.lifted.revocations.iter();
        let own = lifted.filter(|lifted| lifted.subject.as_ref() == subject);
        own.map(|lifted| lifted.since_unix_s.saturating_add(1))
            .fold(now_unix_s, i64::max)
    }
}
