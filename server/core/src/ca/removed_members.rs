//! Revocation of the administrator certificates that a removed member had issued to itself.
//!
//! The revocation needs no log entry: it is derived from the certificate list and the set of removed members, which are
//! identical on all members, so it takes effect with the entry that removes the member. The leader later records it
//! with a timestamp. A restore counts as the removal of all members.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_proto::kvorumpb::{CertificateEntry, CertificateKind, Revocation, revocation::Subject};

use super::CaState;
use crate::types::MemberId;

/// Reason stored with such a revocation. It is part of the replicated state and must not change.
pub const REVOKED_BY_REMOVAL: &str = "its member was removed";
/// Prefix of the issuer name of a certificate that a member issued to itself, followed by the member ID.
const MEMBER_PREFIX: &str = "member ";

/// Returns the issuer name of certificates that a member issues to itself.
#[must_use]
pub fn member_issuer_name(id: MemberId) -> String {
    format!("{MEMBER_PREFIX}{:x}", id.0)
}

/// Returns the member that issued this certificate to itself, or `None` if a user or a token requested it.
#[must_use]
pub fn self_issuer(certificate: &CertificateEntry) -> Option<MemberId> {
    let is_admin = certificate.kind() == CertificateKind::Admin;
    let id = certificate.issued_by.strip_prefix(MEMBER_PREFIX)?;
    let id = u64::from_str_radix(id, 16).ok().map(MemberId)?;
    // Compares the whole name, because user names may look similar.
    (is_admin && member_issuer_name(id) == certificate.issued_by).then_some(id)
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

    /// Recomputes the revocations that follow from removed members. Call after every change of the certificate list.
    pub(super) fn update_removal_revocations(&mut self) {
        let revocation = |certificate: &CertificateEntry| Revocation {
            subject: Some(Subject::Serial(certificate.serial.clone())),
            // Placeholder until the leader records the time of the revocation.
            since_unix_s: certificate.issued_unix_s,
            revoked_by: REVOKED_BY_REMOVAL.to_owned(),
            not_after_unix_s: certificate.not_after_unix_s,
        };

        let all = self.certificates.iter();
        let revoked = all.filter(|(_, certificate)| {
            self_issuer(certificate).is_some_and(|member| self.removed_members.contains(&member))
        });
        self.removal_revocations = revoked
            .map(|(serial, certificate)| (serial.clone(), revocation(certificate)))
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
        CaInit, CaOp, IssuerChange, IssuingCaRecord, MemberCaStatus, RotationBegin, ca_op::Op,
    };

    use super::*;
    use crate::backend::MetadataWrite;
    use crate::ca::{CaError, RotationStage};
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

    fn issue(ca: &mut CaState, byte: u8, kind: CertificateKind, issued_by: &str) {
        let certificate = CertificateEntry {
            serial: serial(byte),
            kind: kind.into(),
            subject: "root".into(),
            not_after_unix_s: NOW + 90 * DAY,
            root: 1,
            issued_by: issued_by.into(),
            ..CertificateEntry::default()
        };
        run(ca, Op::CertificateIssued(certificate)).expect("allowed");
    }

    fn removed(ids: &[u64]) -> BTreeSet<MemberId> {
        ids.iter().copied().map(MemberId).collect()
    }

    #[test]
    fn removal_revokes_only_self_issued_certificates() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, CertificateKind::Admin, "member a1");
        issue(&mut ca, 2, CertificateKind::Admin, "member b2");

        // Issued for users or tokens, or with a name that only resembles a member.
        issue(&mut ca, 3, CertificateKind::Admin, "root");
        issue(&mut ca, 4, CertificateKind::Admin, "token 1234");
        issue(&mut ca, 5, CertificateKind::Client, "member a1");
        issue(&mut ca, 6, CertificateKind::Admin, "member 0a1");
        issue(&mut ca, 7, CertificateKind::Admin, "member a1 ");
        assert_eq!(ca.next_unrecorded_revocation(), None);

        ca.set_removed_members(&removed(&[0xa1]));
        for byte in 1..=7 {
            assert_eq!(ca.is_serial_revoked(&serial(byte)), byte == 1, "{byte}");
        }

        let revocations: Vec<_> = ca.revoked_serials().collect();
        assert_eq!(revocations.len(), 1);
        assert_eq!(revocations[0].revoked_by, REVOKED_BY_REMOVAL);
        assert_eq!(revocations[0].subject, Some(Subject::Serial(serial(1))));
        assert_eq!(revocations[0].not_after_unix_s, NOW + 90 * DAY);

        // A certificate that is listed after the removal is revoked as well.
        issue(&mut ca, 8, CertificateKind::Admin, "member a1");
        assert!(ca.is_serial_revoked(&serial(8)));
    }

    #[test]
    fn recorded_revocation_cannot_be_undone() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, CertificateKind::Admin, "member a1");
        ca.set_removed_members(&removed(&[0xa1]));
        let revocation = Revocation {
            subject: Some(Subject::Serial(serial(1))),
            revoked_by: REVOKED_BY_REMOVAL.into(),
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
        issue(&mut ca, 1, CertificateKind::Admin, "member a1");
        issue(&mut ca, 2, CertificateKind::Admin, "member b2");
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

    #[test]
    fn rotation_ignores_revoked_certificates() {
        let mut ca = initialized_ca();
        issue(&mut ca, 1, CertificateKind::Admin, "member a1");
        let begin = RotationBegin {
            waits_for_clients: false,
            expected_version: ca.version(),
            root_der: vec![11; 300].into(),
            sealed_root_key: vec![12; 80].into(),
            grace_s: 30 * DAY,
            started_by: "root".into(),
        };
        run(&mut ca, Op::RotationBegin(begin)).expect("rotation started");

        let change = IssuerChange {
            expected_version: ca.version(),
            issuer: Some(issuer(2)),
        };
        run(&mut ca, Op::IssuerChange(change)).expect("no members to wait for");

        let no_members = ClusterMembership::default();
        assert_eq!(
            ca.rotation_progress(&no_members, NOW).stage(),
            RotationStage::ClientGracePeriod
        );

        ca.set_removed_members(&removed(&[0xa1]));
        assert_eq!(
            ca.rotation_progress(&no_members, NOW).stage(),
            RotationStage::RemoveOldRoot
        );
        run(&mut ca, Op::MemberStatus(MemberCaStatus::default()))
            .expect("unknown member is ignored");
    }
}
