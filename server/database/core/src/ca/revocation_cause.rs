//! Why a certificate is revoked. The stored form has no field for that, so it follows from the revocation and its key.

use kvorum_proto::kvorumpb::{ClientKey, Revocation};

use super::CaState;
use super::removed_members::self_issuer;

/// Takes the place of an administrator's name in the revocation of a key that a way back has withheld.
pub(super) const WITHHELD_BY: &str = "restore";

/// Reason for the revocation of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RevocationCause {
    /// An administrator or a lockout has revoked it.
    Administrator,
    /// It was not valid in both the state that the cluster went back to and the latest one.
    Withheld,
    /// It is the own key of a member that was removed, or replaced by a restore.
    MemberRemoved,
    /// Its user was deleted.
    UserDeleted,
    /// Its holder is gone, and there is no record that tells who that was. The end of a section looks the same;
    /// see [`CaState::section_revocations`].
    HolderRemoved,
}

impl RevocationCause {
    /// Returns the cause of a revocation. `key` is a record of the revoked series, if there is one.
    #[must_use]
    pub fn of(revocation: &Revocation, key: Option<&ClientKey>) -> Self {
        match (revocation.is_by_removal, key.map(self_issuer)) {
            (false, _) if revocation.revoked_by == WITHHELD_BY => Self::Withheld,
            (false, _) => Self::Administrator,
            (true, Some(Some(_))) => Self::MemberRemoved,
            (true, Some(None)) => Self::UserDeleted,
            (true, None) => Self::HolderRemoved,
        }
    }
}

/// Returns `true` if an administrator has named the subject, whatever else has ended its access.
pub(super) fn is_by_administrator(revocation: &Revocation) -> bool {
    !["", WITHHELD_BY].contains(&&*revocation.revoked_by)
}

impl CaState {
    /// Returns why the series of a key is revoked; `None` if it is not.
    #[must_use]
    pub fn revocation_cause(&self, key: &ClientKey) -> Option<RevocationCause> {
        let derived = self.removal_revocations.get(&key.series);
        let revocation = derived.or(self.revoked_serials.get(&key.series))?;
        Some(RevocationCause::of(revocation, Some(key)))
    }

    /// Dates the removal of the members that a restore replaces. A saved state has the times at which they issued their own
    /// keys instead, because it cannot know when it will be restored.
    pub fn date_replaced_members(&mut self, now_unix_s: i64) {
        let keys = self.client_keys.values();
        for key in keys.filter(|key| self_issuer(key).is_some()) {
            if let Some(revocation) = self.revoked_serials.get_mut(&key.series)
                && revocation.is_by_removal
                && revocation.since_unix_s == key.issued_unix_s
            {
                revocation.since_unix_s = now_unix_s;
            }
        }
    }
}
