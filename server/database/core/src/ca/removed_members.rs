//! Revocation of the administrator certificates that a removed member had issued to itself.
//!
//! The revocation needs no log entry: it is derived from the keys on record and the set of removed members, which are
//! identical on all members, so it takes effect with the entry that removes the member. The leader later records it
//! with a timestamp. A restore counts as the removal of all members.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{ClientKey, Revocation, client_key::IssuedBy, revocation::Subject};

use super::CaState;
use crate::types::MemberId;

/// Returns the member whose own administrator key (`pki/admin.key`) this is or was.
#[must_use]
pub const fn self_issuer(key: &ClientKey) -> Option<MemberId> {
    match key.issued_by {
        Some(IssuedBy::Member(id)) => Some(MemberId(id)),
        _ => None,
    }
}

impl CaState {
    /// Updates the removed members. Call after every change of the membership.
    pub fn set_removed_members(&mut self, removed: &BTreeSet<MemberId>) {
        self.removed_members.clone_from(removed);
        self.update_removal_revocations();
    }

    /// Returns the removed members last passed to `set_removed_members`.
    #[must_use]
    pub fn removed_members(&self) -> &BTreeSet<MemberId> {
        &self.removed_members
    }

    /// Recomputes the revocations that follow from removed members. Call after every change of the client keys.
    pub(super) fn update_removal_revocations(&mut self) {
        let revocation = |key: &ClientKey| Revocation {
            subject: Some(Subject::Serial(key.series.clone())),
            // Placeholder until the leader records the time of the revocation.
            since_unix_s: key.issued_unix_s,
            revoked_by: String::new(),
            not_after_unix_s: key.certified_until_unix_s,
            is_by_removal: true,
        };

        let revoked = self.client_keys.values().filter(|key| {
            self_issuer(key).is_some_and(|member| self.removed_members.contains(&member))
        });
        self.removal_revocations = revoked
            .map(|key| (key.series.clone(), revocation(key)))
            .collect();
    }

    /// Returns `true` for a certificate that a removed member issued to itself.
    #[must_use]
    pub fn is_issued_by_removed_member(&self, serial: &[u8]) -> bool {
        self.removal_revocations.contains_key(serial)
    }

    /// Returns a certificate that is revoked because its member was removed, and whose revocation is not recorded yet.
    #[must_use]
    pub fn next_unrecorded_revocation(&self) -> Option<&Bytes> {
        let mut serials = self.removal_revocations.keys();
        serials.find(|serial| !self.revoked_serials.contains_key(*serial))
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::{
        CaInit, CaOp, CertificateIssued, CertificateKind, IssuingCaRecord, ca_op::Op,
    };

    use super::*;
    use crate::backend::MetadataWrite;
    use crate::ca::CaError;
    use crate::membership::ClusterMembership;

    const NOW: i64 = 1_800_000_000;
    const DAY: i64 = 24 * 3600;

    fn serial(byte: u8) -> Bytes {
        vec![byte; 16].into()
    }

    fn run(ca: &mut CaState, op: Op) -> Result<(), CaError> {
        let mut writes = Vec::new();
        let change = CaOp {
            now_unix_s: NOW,
            op: Some(op),
        };
        let result = ca.apply(&change, &ClusterMembership::default(), &mut writes);
        for write in writes {
            if let MetadataWrite::MetaPut(key, _) = &write {
                assert!(ca.to_metadata_writes().contains(&write), "{key}");
            }
        }

        result.map(drop)
    }

    fn issuer(root: u64) -> IssuingCaRecord {
        IssuingCaRecord {
            der: vec![3; 300].into(),
            sealed_key: vec![4; 80].into(),
            root,
            ..IssuingCaRecord::default()
        }
    }

    fn initialized_ca() -> CaState {
        let mut ca = CaState::default();
        let init = CaInit {
            holder: None,
            domain: vec![7; 16].into(),
            root_der: vec![1; 300].into(),
            sealed_root_key: vec![2; 80].into(),
            issuer: Some(issuer(0)),
        };
        run(&mut ca, Op::Init(init)).expect("CA initialized");
        ca
    }

    fn issue(ca: &mut CaState, byte: u8, issued_by: IssuedBy) {
        let key = ClientKey {
            sha256: vec![byte; 32].into(),
            serial: serial(byte),
            kind: CertificateKind::Admin.into(),
            user: "root".into(),
            not_after_unix_s: NOW + 90 * DAY,
            root: 1,
            issued_by: Some(issued_by),
            ..ClientKey::default()
        };
        let issued = CertificateIssued {
            key: Some(key),
            renews: Bytes::new(),
        };
        run(ca, Op::CertificateIssued(issued)).expect("allowed");
    }

    fn removed(ids: &[u64]) -> BTreeSet<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    #[test]
    fn removal_revokes_only_self_issued_certificates() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, IssuedBy::Member(0xa1));
        issue(&mut ca, 2, IssuedBy::Member(0xb2));

        issue(&mut ca, 3, IssuedBy::Administrator("member a1".into()));
        issue(&mut ca, 4, IssuedBy::Token("1234".into()));
        assert_eq!(ca.next_unrecorded_revocation(), None);

        ca.set_removed_members(&removed(&[0xa1]));
        for byte in 1..=4 {
            assert_eq!(ca.is_serial_revoked(&serial(byte)), byte == 1, "{byte}");
        }

        let revocations: Vec<_> = ca.revoked_serials().collect();
        assert_eq!(revocations.len(), 1);
        assert!(revocations[0].is_by_removal);
        assert_eq!(revocations[0].subject, Some(Subject::Serial(serial(1))));
        assert_eq!(revocations[0].not_after_unix_s, NOW + 90 * DAY);

        // A certificate that is listed after the removal is revoked as well.
        issue(&mut ca, 8, IssuedBy::Member(0xa1));
        assert!(ca.is_serial_revoked(&serial(8)));
    }

    #[test]
    fn recorded_revocation_cannot_be_undone() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, IssuedBy::Member(0xa1));
        ca.set_removed_members(&removed(&[0xa1]));
        let revocation = Revocation {
            subject: Some(Subject::Serial(serial(1))),
            is_by_removal: true,
            ..Revocation::default()
        };
        assert_eq!(ca.next_unrecorded_revocation(), Some(&serial(1)));

        run(&mut ca, Op::Revoke(revocation.clone())).expect("allowed");
        assert_eq!(ca.next_unrecorded_revocation(), None);
        assert_eq!(ca.revoked_serials().count(), 1, "no duplicates");

        let result = run(&mut ca, Op::Unrevoke(revocation));
        assert_eq!(result, Err(CaError::MemberRemoved));
        assert!(ca.is_serial_revoked(&serial(1)));
    }

    #[test]
    fn restore_revokes_the_certificates_of_all_old_members() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, IssuedBy::Member(0xa1));
        issue(&mut ca, 2, IssuedBy::Member(0xb2));
        ca.set_removed_members(&removed(&[0xa1]));

        let mut next = CaState::default();
        for row in ca.for_restored_cluster().to_metadata_writes() {
            if let MetadataWrite::MetaPut(key, value) = row {
                assert!(next.restore(&key, &value));
            }
        }

        next.set_removed_members(&BTreeSet::new());
        assert!(next.is_serial_revoked(&serial(1)));
        assert!(next.is_serial_revoked(&serial(2)));
    }
}
