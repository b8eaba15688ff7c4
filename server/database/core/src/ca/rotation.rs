//! Rotation of the root CA. The stage is computed from replicated state, so a new leader continues where the previous
//! one stopped.
//!
//! A rotation waits only for members. Clients are accepted by the records of their keys, and verify the members through
//! cross-signed roots, so none of them needs the old root.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{
    CaRotation, IssuingCaRecord, MemberCaStatus, RootCaRecord, RotationBegin, RotationForce,
    RotationProgress, RotationStage,
};

use super::join_tokens::NAME_BYTES;
use super::persistence::CaTableKey;
use super::{CaError, CaState};
use crate::membership::ClusterMembership;
use crate::types::MemberId;

/// Maximum length of a certificate, in bytes.
pub(super) const DER_BYTES: usize = 16 << 10;
/// Maximum number of cross-signed roots in a server's chain. With the leaf and the issuing CA, it then has ten
/// certificates; Java rejects longer chains, whichever root it trusts.
pub const CROSS_SIGNED_MAX: usize = 8;

/// Returns `true` if the length is valid for a certificate or sealed key.
pub(super) fn is_der(der: &Bytes) -> bool {
    (1..=DER_BYTES).contains(&der.len())
}

pub(super) fn is_issuer(issuer: &IssuingCaRecord) -> bool {
    is_der(&issuer.der)
        && is_der(&issuer.sealed_key)
        && issuer.cross_der.len() <= CROSS_SIGNED_MAX
        && issuer.cross_der.iter().all(is_der)
}

impl CaState {
    /// Returns the rotation in progress, if any.
    #[must_use]
    pub fn rotation(&self) -> Option<&CaRotation> {
        self.metadata.rotation.as_ref()
    }

    /// Returns `true` if a later root has taken over issuance. A retired root is trusted only for the member
    /// keys that this state records.
    #[must_use]
    pub fn is_retired(&self, root: u64) -> bool {
        self.issuer().is_some_and(|issuer| root < issuer.root)
    }

    /// Computes the progress of the rotation.
    #[must_use]
    pub fn rotation_progress(&self, members: &ClusterMembership) -> RotationProgress {
        let Some(rotation) = self.rotation() else {
            return RotationProgress::default();
        };

        let pending = |is_done: &dyn Fn(&MemberCaStatus) -> bool| -> Vec<u64> {
            let ids = members.iter().map(|m| m.id);
            let required = ids.filter(|id| !rotation.without_members.contains(id));
            let statuses = &self.member_statuses;
            let is_pending = |id: &u64| !statuses.get(&MemberId(*id)).is_some_and(is_done);
            required.filter(is_pending).collect()
        };

        let has_switched = self.is_retired(rotation.old_root);
        let waiting_members = if has_switched {
            pending(&|status| status.root == rotation.new_root)
        } else {
            pending(&|status| status.bundle_version >= self.bundle_version())
        };

        let stage = match (has_switched, waiting_members.is_empty()) {
            (false, false) => RotationStage::DistributeRoot,
            (false, true) => RotationStage::SwitchIssuer,
            (true, false) => RotationStage::ReissueMembers,
            (true, true) => RotationStage::RemoveOldRoot,
        };
        RotationProgress {
            stage: stage.into(),
            waiting_members,
        }
    }

    pub(super) fn begin_rotation(
        &mut self,
        begin: &RotationBegin,
        now_unix_s: i64,
    ) -> Result<(), CaError> {
        if self.rotation().is_some() {
            return Err(CaError::RotationInProgress);
        }

        self.check_version(begin.expected_version)?;
        let is_valid = is_der(&begin.root_der)
            && is_der(&begin.sealed_root_key)
            && begin.started_by.len() <= NAME_BYTES;
        if !is_valid {
            return Err(CaError::Malformed);
        }

        let old_root = self.issuer().map_or(0, |issuer| issuer.root);
        let new_root = self.add_root(&begin.root_der, &begin.sealed_root_key, now_unix_s);
        self.metadata.rotation = Some(CaRotation {
            old_root,
            new_root,
            started_unix_s: now_unix_s,
            started_by: begin.started_by.clone(),
            ..CaRotation::default()
        });
        Ok(())
    }

    pub(super) fn force_rotation(&mut self, force: &RotationForce) -> Result<(), CaError> {
        self.check_version(force.expected_version)?;
        let rotation = self.metadata.rotation.as_mut().ok_or(CaError::NoRotation)?;
        for id in &force.without_members {
            if !rotation.without_members.contains(id) {
                rotation.without_members.push(*id);
            }
        }

        rotation.skip_unreachable |= force.skip_unreachable;
        rotation.skip_unreachable &= !force.unreachable_listed;
        Ok(())
    }

    pub(super) fn drop_old_root(
        &mut self,
        expected_version: u64,
        members: &ClusterMembership,
    ) -> Result<(), CaError> {
        let rotation = self.rotation().ok_or(CaError::NoRotation)?.clone();
        self.check_version(expected_version)?;
        if self.rotation_progress(members).stage() != RotationStage::RemoveOldRoot {
            return Err(CaError::RotationNotReady);
        }

        let old = self.roots.extract_if(.., |id, _| *id != rotation.new_root);
        let deletions = old.map(|(id, _)| CaTableKey::Root(id).delete());
        self.writes.extend(deletions);
        self.metadata.bundle_version += 1;
        self.metadata.rotation = None;
        Ok(())
    }

    /// Adds a trusted root and returns its ID.
    pub(super) fn add_root(&mut self, der: &Bytes, sealed_key: &Bytes, now_unix_s: i64) -> u64 {
        self.metadata.latest_root += 1;
        self.metadata.bundle_version += 1;
        let root = RootCaRecord {
            id: self.metadata.latest_root,
            der: der.clone(),
            sealed_key: sealed_key.clone(),
            added_unix_s: now_unix_s,
        };
        self.writes.push(CaTableKey::Root(root.id).put(&root));
        self.roots.insert(root.id, root);
        self.metadata.latest_root
    }
}
