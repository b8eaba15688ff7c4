//! Limits on the hosts that join with a bootstrap secret. They are checked when the membership change is applied, so a
//! request cannot outlast a removal or a lockout.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{AdmissionRecord, HostAdmission, HostReplacement, MemberChange};

use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::backend::MetadataWrite;
use crate::membership::ClusterMembership;
use crate::mutants::{self, Mutant};
use crate::types::MemberId;

/// How long a replacement counts toward the delay of the next one.
const REPLACEMENT_WINDOW_MS: u64 = 24 * 3600 * 1000;
/// Number of replacements of one member name within a day that are not delayed. A test or a repair can cause that many.
pub const REPLACEMENTS_FREE: usize = 3;
/// Delay after that many, which doubles with each further one up to the maximum.
const REPLACEMENT_DELAY_MIN_MS: u64 = 5000;
const REPLACEMENT_DELAY_MAX_MS: u64 = 3600 * 1000;

impl CaState {
    /// Returns the replacements of the day before `now_ms`, oldest first.
    pub fn recent_replacements(
        &self,
        now_ms: i64,
    ) -> impl Iterator<Item = &HostReplacement> + Clone {
        let all = self.admission.replacements.iter();
        all.filter(move |replacement| replacement.unix_ms.abs_diff(now_ms) < REPLACEMENT_WINDOW_MS)
    }

    /// Returns for how many more milliseconds the member `name` must not be replaced. Each replacement costs a snapshot,
    /// so a host with a failing disk must not request one after the other.
    #[must_use]
    pub fn replacement_delay_ms(&self, name: &str, now_ms: i64) -> u64 {
        let recent = self
            .recent_replacements(now_ms)
            .filter(|replacement| replacement.name == name);
        let (Some(excess), Some(last)) = (
            recent.clone().count().checked_sub(REPLACEMENTS_FREE),
            recent.last(),
        ) else {
            return 0;
        };

        let delay_ms = (REPLACEMENT_DELAY_MIN_MS << excess.min(16)).min(REPLACEMENT_DELAY_MAX_MS);
        delay_ms.saturating_sub(last.unix_ms.abs_diff(now_ms))
    }

    /// Checks that a host may join under this name with this secret.
    ///
    /// # Errors
    /// Returns `LockoutInProgress` during a lockout, `SecretDisabled` if a lockout has disabled the bootstrap secret,
    /// and `NameBarred` if an administrator has removed the member of this name and has not admitted it again.
    pub fn check_admission(&self, host: &HostAdmission) -> Result<(), CaError> {
        if self.is_locking_out() {
            Err(CaError::LockoutInProgress)
        } else if self.is_secret_disabled(&host.secret_id) {
            Err(CaError::SecretDisabled)
        } else if self.is_barred(&host.name) && !mutants::on(Mutant::RemovedNameAdmitted) {
            Err(CaError::NameBarred)
        } else {
            Ok(())
        }
    }

    /// Returns `true` if an administrator has removed the member of this name, and has not admitted it again.
    #[must_use]
    pub fn is_barred(&self, name: &str) -> bool {
        self.admission
            .barred_names
            .iter()
            .any(|barred| barred == name)
    }

    /// Returns `true` if a stolen host may have had the bootstrap secret with this ID.
    #[must_use]
    pub fn is_secret_disabled(&self, id: &[u8]) -> bool {
        self.admission
            .disabled_secrets
            .iter()
            .any(|disabled| disabled == id)
    }

    /// Returns `true` if a member or a joining host has ever had the bootstrap secret with this ID.
    #[must_use]
    pub fn knows_secret(&self, id: &[u8]) -> bool {
        let mut known = self.admission.known_secrets.iter();
        known.any(|known| known == id) || self.is_secret_disabled(id)
    }

    /// Records the effects of a membership change that has turned `before` into `after`.
    pub fn record_member_change(
        &mut self,
        change: &MemberChange,
        (before, after): (&ClusterMembership, &ClusterMembership),
        writes: &mut Vec<MetadataWrite>,
    ) {
        if let Some(host) = &change.admission {
            self.record_secret(&host.secret_id);
            if before
                .iter()
                .any(|member| after.is_removed(MemberId(member.id)))
            {
                self.record_replacement(host);
            }
        }

        for removed in before
            .iter()
            .filter(|member| after.is_removed(MemberId(member.id)))
        {
            let name = &removed.name;
            if !change.is_automatic && !name.is_empty() && !self.is_barred(name) {
                self.update_admission(|record| record.barred_names.push(name.clone()));
            }
        }
        writes.append(&mut self.writes);
    }

    /// Lifts the bar on a name under which a member has started, as after a join with a token.
    pub(crate) fn record_started(&mut self, name: &str, writes: &mut Vec<MetadataWrite>) {
        self.lift_bar(name);
        writes.append(&mut self.writes);
    }

    fn record_replacement(&mut self, host: &HostAdmission) {
        let mut replacements: Vec<_> = self.recent_replacements(host.unix_ms).cloned().collect();
        replacements.push(HostReplacement {
            name: host.name.clone(),
            unix_ms: host.unix_ms,
        });
        self.update_admission(|record| record.replacements = replacements);
    }

    /// Lets the host `name` join at once, on the request of an administrator.
    pub(super) fn admit_host(&mut self, name: &str) {
        self.lift_bar(name);
        self.update_admission(|record| {
            record
                .replacements
                .retain(|replacement| replacement.name != name)
        });
    }

    fn lift_bar(&mut self, name: &str) {
        self.update_admission(|record| record.barred_names.retain(|barred| barred != name));
    }

    pub(super) fn record_secret(&mut self, id: &Bytes) {
        if !id.is_empty() && !self.knows_secret(id) {
            self.update_admission(|record| record.known_secrets.push(id.clone()));
        }
    }

    /// Disables the secrets of all members, past and present: a file can reach a disk without its member reporting it.
    pub(super) fn disable_known_secrets(&mut self) {
        self.update_admission(|record| record.disabled_secrets.append(&mut record.known_secrets));
    }

    fn update_admission(&mut self, update: impl FnOnce(&mut AdmissionRecord)) {
        let mut record = self.admission.clone();
        update(&mut record);
        if record != self.admission && self.is_initialized() {
            self.writes.push(CaTableKey::Admission.put(&record));
            self.admission = record;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replacements_of_one_name_back_off() {
        let mut state = CaState::default();
        let mut now_ms = 0;
        let mut delays_s = Vec::new();
        for _ in 0..15 {
            let delay_ms = state.replacement_delay_ms("a", now_ms);
            delays_s.push(delay_ms / 1000);
            now_ms += delay_ms.cast_signed();

            assert_eq!(state.replacement_delay_ms("a", now_ms), 0);
            assert_eq!(state.replacement_delay_ms("b", now_ms), 0);
            state.admission.replacements.push(HostReplacement {
                name: "a".into(),
                unix_ms: now_ms,
            });
        }

        assert_eq!(delays_s[..6], [0, 0, 0, 5, 10, 20]);
        assert_eq!(delays_s[13..], [3600, 3600]);
    }
}
