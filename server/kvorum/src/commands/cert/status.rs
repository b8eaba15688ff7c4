//! Status of listed certificates: valid, expired, revoked or replaced, or issued by a removed root.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::ca::REVOKED_BY_REMOVAL;
use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificateKind, CertificateListResponse, Revocation, RotationStage,
    revocation,
};

/// Derives the status of certificates from the cluster's certificate list.
pub(super) struct CertificateStatuses<'a> {
    revocations: &'a [Revocation],
    replaced: BTreeSet<&'a Bytes>,
    /// Oldest root that is still trusted.
    oldest_root: u64,
    now_unix_s: i64,
}

impl<'a> CertificateStatuses<'a> {
    pub(super) fn new(list: &'a CertificateListResponse, stage: RotationStage, now: i64) -> Self {
        let all = || list.certificates.iter();
        let latest = all().map(|certificate| certificate.root).max();

        // Roots are numbered consecutively. The previous root is trusted only while members and clients migrate. In
        // earlier stages, the new root has not signed anything and so does not appear in the list.
        let oldest_root = match stage {
            RotationStage::None | RotationStage::DistributeRoot | RotationStage::SwitchIssuer => {
                latest
            }
            RotationStage::ReissueMembers
            | RotationStage::ClientGracePeriod
            | RotationStage::RemoveOldRoot => latest.map(|latest| latest.saturating_sub(1)),
        };

        Self {
            revocations: &list.revocations,
            replaced: all().flat_map(|c| &c.replaces).collect(),
            oldest_root: oldest_root.unwrap_or_default(),
            now_unix_s: now,
        }
    }

    pub(super) fn describe(&self, certificate: &CertificateEntry) -> &'static str {
        match self
            .revocations
            .iter()
            .find(|revoked| applies_to(revoked, certificate))
        {
            Some(revoked) if revoked.revoked_by == REVOKED_BY_REMOVAL => {
                return "revoked (its member was removed)";
            }
            Some(_) => return "revoked",
            None => {}
        }

        // The root is 0 for a member that has not reported its certificate.
        let is_root_removed = (1..self.oldest_root).contains(&certificate.root);
        if certificate.not_after_unix_s <= self.now_unix_s {
            "expired"
        } else if is_root_removed {
            "issued by a removed root, not accepted"
        } else if self.replaced.contains(&certificate.serial) {
            "replaced"
        } else {
            "valid"
        }
    }
}

fn applies_to(revoked: &Revocation, certificate: &CertificateEntry) -> bool {
    match &revoked.subject {
        Some(revocation::Subject::Serial(serial)) => serial[..] == certificate.serial[..],
        Some(revocation::Subject::User(user)) => {
            *user == certificate.subject && certificate.kind() != CertificateKind::Node
        }
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn certificate(serial: u8, root: u64) -> CertificateEntry {
        CertificateEntry {
            serial: vec![serial; 16].into(),
            kind: CertificateKind::Client.into(),
            subject: "app".into(),
            not_after_unix_s: 100,
            root,
            ..CertificateEntry::default()
        }
    }

    #[test]
    fn status_depends_on_rotation_stage() {
        let mut next = certificate(3, 3);
        next.replaces.push(vec![2; 16].into());
        let list = CertificateListResponse {
            certificates: vec![
                certificate(0, 0),
                certificate(1, 1),
                certificate(2, 2),
                next,
            ],
            ..CertificateListResponse::default()
        };
        let describe = |stage, now| {
            let statuses = CertificateStatuses::new(&list, stage, now);
            let all = list.certificates.iter();
            all.map(|c| statuses.describe(c)).collect::<Vec<_>>()
        };

        let removed = "issued by a removed root, not accepted";
        assert_eq!(
            describe(RotationStage::None, 1),
            ["valid", removed, removed, "valid"],
            "after the rotation"
        );
        assert_eq!(
            describe(RotationStage::ClientGracePeriod, 1),
            ["valid", removed, "replaced", "valid"]
        );
        assert_eq!(describe(RotationStage::DistributeRoot, 100), ["expired"; 4]);
    }
}
