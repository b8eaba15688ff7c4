//! Progress of a root CA rotation: what it is waiting for and how to unblock it.

use kvorum_admin_api::{CertificateKind, OldCertificate, RotationStage, RotationStatus};

use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

pub(super) fn format_status(status: Option<&RotationStatus>) -> String {
    let Some(status) = status else {
        return "no rotation in progress\n".to_owned();
    };

    let stage = match status.stage {
        RotationStage::DistributeRoot => "1 of 5: distributing the new root to members",
        RotationStage::SwitchIssuer => "2 of 5: switching the issuing CA to the new root",
        RotationStage::ReissueMembers => "3 of 5: reissuing member certificates",
        RotationStage::ClientGracePeriod => {
            "4 of 5: waiting for clients to renew their certificates"
        }
        RotationStage::RemoveOldRoot => "5 of 5: removing the old root",
    };
    let mut lines = format!("rotation, step {stage}\n");

    // The last step also waits for members that are unreachable.
    let is_grace_over = status.stage == RotationStage::RemoveOldRoot;
    let unreachable = status.unreachable_members.iter().filter(|_| is_grace_over);
    let awaited: Vec<_> = status.pending_members.iter().chain(unreachable).collect();
    for member in &awaited {
        lines.push_str(&format!(
            "  waiting for member {}\n",
            escape_for_terminal(member)
        ));
    }

    if !awaited.is_empty() {
        lines.push_str(
            "  to continue without unreachable members, run `kvorum ca rotate --skip-unreachable`\n",
        );
    }

    if is_grace_over {
        lines.push_str(
            "  the grace period has ended: certificates from the old root are rejected once it is removed\n",
        );
    }

    if status.grace_until_unix_s > 0 && !is_grace_over {
        let until = time::format_utc(status.grace_until_unix_s);
        lines.push_str(&format!(
            "  the old root is trusted until {until}, or until no client uses it; to end the grace period now, run \
             `kvorum ca rotate --end-grace`\n"
        ));
    }

    for old in &status.old_certificates {
        lines.push_str(&format_certificate(old));
    }

    lines
}

fn format_certificate(old: &OldCertificate) -> String {
    let certificate = &old.certificate;
    let user = &certificate.subject;
    let serial = &certificate.serial;
    let kind = match certificate.kind {
        CertificateKind::Admin => "admin",
        _ => "client",
    };
    let issuer = if certificate.issued_by.is_empty() {
        "unknown"
    } else {
        &certificate.issued_by
    };

    let line = format!(
        "  {user}, {kind}, {serial}, issued by {issuer}: {}",
        old.next_step
    );
    escape_for_terminal(&line) + "\n"
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::CertificateSummary;

    use super::*;

    #[test]
    fn lists_blockers_with_remedies() {
        assert_eq!(format_status(None), "no rotation in progress\n");

        let old = OldCertificate {
            certificate: CertificateSummary {
                serial: "ab".into(),
                kind: CertificateKind::Client,
                subject: "app".into(),
                issued_by: "root".into(),
                ..CertificateSummary::default()
            },
            next_step: "renew it".into(),
            ..OldCertificate::default()
        };
        let mut status = RotationStatus {
            stage: RotationStage::ClientGracePeriod,
            pending_members: vec!["ff".into()],
            grace_until_unix_s: 60,
            old_certificates: vec![old],
            ..RotationStatus::default()
        };
        let lines = format_status(Some(&status));
        for part in [
            "step 4 of 5",
            "member ff",
            "until 1970-01-01T00:01:00Z",
            "--skip-unreachable",
            "--end-grace",
            "app, client, ab, issued by root: renew it",
        ] {
            assert!(lines.contains(part), "{part:?} is not in {lines}");
        }

        status.stage = RotationStage::RemoveOldRoot;
        let lines = format_status(Some(&status));
        assert!(lines.contains("grace period has ended"), "{lines}");
        assert!(!lines.contains("1970"), "no deadline: {lines}");
    }
}
