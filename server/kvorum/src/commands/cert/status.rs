//! Status of listed certificates: valid, expired, revoked or replaced, or issued by a removed root.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::ca::REVOKED_BY_REMOVAL;
use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificateKind, CertificateListResponse, Revocation, RotationStage,
    revocation,
};

/// Data for the status of all listed certificates.
pub(super) struct CertificateStatuses<'a> {
    denied: &'a [Revocation],
    replaced: BTreeSet<&'a Bytes>,
    /// Oldest root that is still trusted.
    oldest_root: u64,
    now_unix_s: i64,
}

impl<'a> CertificateStatuses<'a> {
    /// Collects the data from the cluster's list at this stage of a root CA rotation.
    pub(super) fn of(told: &'a CertificateListResponse, stage: RotationStage, now: i64) -> Self {
        let all = || told.certificates.iter();
        let newest = all().map(|certificate| certificate.root).max();

        // Roots have consecutive numbers. The one before the newest is trusted only while clients and members switch;
        // before that, the newest has signed nothing.
        let oldest_root = match stage {
            RotationStage::None | RotationStage::DistributeRoot | RotationStage::SwitchIssuer => {
                newest
            }
            RotationStage::ReissueMembers
            | RotationStage::ClientGracePeriod
            | RotationStage::RemoveOldRoot => newest.map(|newest| newest.saturating_sub(1)),
        };

        Self {
            denied: &told.denied,
            replaced: all().flat_map(|c| &c.replaces).collect(),
            oldest_root: oldest_root.unwrap_or_default(),
            now_unix_s: now,
        }
    }

    /// Returns the status of a certificate as text.
    pub(super) fn shown(&self, certificate: &CertificateEntry) -> &'static str {
        let names = |denial: &&Revocation| names(denial, certificate);
        match self.denied.iter().find(names) {
            Some(denial) if denial.denied_by == REVOKED_BY_REMOVAL => {
                return "revoked since its member was removed";
            }
            Some(_) => return "revoked",
            None => {}
        }

        // Members that have not reported a certificate have no root.
        let is_gone = (1..self.oldest_root).contains(&certificate.root);
        match certificate.not_after_unix_s <= self.now_unix_s {
            true => "expired",
            false if is_gone => "issued by a removed root, not accepted",
            false if self.replaced.contains(&certificate.serial) => "replaced",
            false => "valid",
        }
    }
}

fn names(denial: &Revocation, certificate: &CertificateEntry) -> bool {
    match &denial.subject {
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

    fn of_root(serial: u8, root: u64) -> CertificateEntry {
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
    fn only_what_is_accepted_is_called_valid() {
        let mut next = of_root(3, 3);
        next.replaces.push(vec![2; 16].into());
        let told = CertificateListResponse {
            certificates: vec![of_root(0, 0), of_root(1, 1), of_root(2, 2), next],
            ..CertificateListResponse::default()
        };
        let shown = |stage, now| {
            let states = CertificateStatuses::of(&told, stage, now);
            let all = told.certificates.iter();
            all.map(|c| states.shown(c)).collect::<Vec<_>>()
        };

        let gone = "issued by a removed root, not accepted";
        assert_eq!(
            shown(RotationStage::None, 1),
            ["valid", gone, gone, "valid"],
            "after the change"
        );
        assert_eq!(
            shown(RotationStage::ClientGracePeriod, 1),
            ["valid", gone, "replaced", "valid"]
        );
        assert_eq!(shown(RotationStage::DistributeRoot, 100), ["expired"; 4]);
    }
}
