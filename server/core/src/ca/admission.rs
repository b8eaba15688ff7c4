//! Limits on the hosts that join with a bootstrap secret. They are checked when the membership change is applied, so a
//! request cannot outlast a removal or a lockout.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{AdmissionRecord, HostAdmission, MemberChange};

use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::backend::MetadataWrite;
use crate::membership::ClusterMembership;
use crate::mutants::{self, Mutant};
use crate::types::MemberId;

impl CaState {
    /// Checks that a host may join under this name with this secret.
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

    /// Records the effects of a membership change that has turned `before` into `after`.
    pub fn record_member_change(
        &mut self,
        change: &MemberChange,
        (before, after): (&ClusterMembership, &ClusterMembership),
        writes: &mut Vec<MetadataWrite>,
    ) {
        if let Some(host) = &change.admission {
            self.record_secret(&host.secret_id);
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

    pub(super) fn lift_bar(&mut self, name: &str) {
        self.update_admission(|record| record.barred_names.retain(|barred| barred != name));
    }

    pub(super) fn record_secret(&mut self, id: &Bytes) {
        let is_known = self.admission.known_secrets.contains(id) || self.is_secret_disabled(id);
        if !id.is_empty() && !is_known {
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
