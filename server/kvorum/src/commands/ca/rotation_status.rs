//! Progress of a root CA rotation: what it is waiting for and how to unblock it.

use kvorum_admin_api::{CertificateKind, OldCertificate, RotationStage, RotationStatus};

use super::super::cert::operand;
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
        lines.push_str(&format_certificate(old, is_grace_over));
    }

    lines
}

fn format_certificate(old: &OldCertificate, is_grace_over: bool) -> String {
    let certificate = &old.certificate;
    let user = &certificate.subject;
    let serial = &certificate.serial;
    let kind = match certificate.kind {
        CertificateKind::Admin => "admin",
        _ => "client",
    };
    let issuer = if certificate.issued_by.is_empty() {
        "unknown".to_owned()
    } else {
        escape_for_terminal(&certificate.issued_by)
    };

    let is_member_issued = old.is_member_issued;
    let replace = if is_member_issued {
        format!("redistribute pki/admin.* from {issuer}")
    } else {
        format!(
            "run `kvorum cert renew {}` on the client's host",
            operand(user)
        )
    };

    let revoke = format!("run `kvorum cert revoke {serial}` if it is no longer used");
    let advice = match (old.wait_until_unix_s, is_member_issued) {
        _ if is_grace_over => format!("will be rejected once the old root is removed: {replace}"),
        (None, true) => {
            format!("{issuer} renews it automatically; if that member was removed, {revoke}")
        }
        (None, false) => format!("{replace}, or {revoke}"),
        (Some(until), _) => {
            let until = time::format_utc(until);
            let usage = match old.last_used_unix_s {
                None => "not used since".to_owned(),
                Some(seen) => format!("last used at {}", time::format_utc(seen)),
            };
            format!(
                "replaced, {usage}; the rotation waits until {until}, or longer if it is used again; in that case, \
                 {replace}, or {revoke}"
            )
        }
    };
    let user = escape_for_terminal(user);
    format!("  {user}, {kind}, {serial}, issued by {issuer}: {advice}\n")
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::CertificateSummary;

    use super::*;

    fn old(kind: CertificateKind, by: &str, until_unix_s: i64) -> OldCertificate {
        OldCertificate {
            certificate: CertificateSummary {
                serial: "ab".into(),
                kind,
                subject: "app".into(),
                issued_by: by.into(),
                ..CertificateSummary::default()
            },
            is_member_issued: by.starts_with("member "),
            last_used_unix_s: None,
            wait_until_unix_s: Some(until_unix_s).filter(|time| *time > 0),
        }
    }

    #[test]
    fn lists_blockers_with_remedies() {
        assert_eq!(format_status(None), "no rotation in progress\n");

        let serial = "ab";
        let status = |old| RotationStatus {
            stage: RotationStage::ClientGracePeriod,
            pending_members: vec!["ff".into()],
            grace_until_unix_s: 60,
            old_certificates: vec![old],
            ..RotationStatus::default()
        };
        let assert_contains = |status: &RotationStatus, parts: &[&str]| {
            let lines = format_status(Some(status));
            for part in parts {
                assert!(lines.contains(part), "{part:?} is not in {lines}");
            }
        };

        let revoke = format!("`kvorum cert revoke {serial}`");
        let client = status(old(CertificateKind::Client, "root", 0));
        assert_contains(
            &client,
            &[
                "step 4 of 5",
                "member ff",
                "until 1970-01-01T00:01:00Z",
                "--skip-unreachable",
                "--end-grace",
                &format!("app, client, {serial}, issued by root: run `kvorum cert renew app` on"),
                &revoke,
            ],
        );

        let mut dashed = client.clone();
        for old in &mut dashed.old_certificates {
            old.certificate.subject = "-a b".into();
        }

        assert_contains(&dashed, &["`kvorum cert renew -- '-a b'` on"]);
        dashed.stage = RotationStage::RemoveOldRoot;
        assert_contains(
            &dashed,
            &["grace period has ended", "will be rejected once"],
        );
        assert!(
            !format_status(Some(&dashed)).contains("1970"),
            "no deadline"
        );

        let member_issued = status(old(CertificateKind::Admin, "member a1", 0));
        assert_contains(
            &member_issued,
            &["member a1 renews it automatically", &revoke],
        );
        assert!(
            !format_status(Some(&member_issued)).contains("cert renew"),
            "not renewable by hand"
        );

        let copied = status(old(CertificateKind::Admin, "member a1", 120));
        assert_contains(
            &copied,
            &[
                "until 1970-01-01T00:02:00Z",
                "not used since",
                "redistribute pki/admin.* from member a1",
                &revoke,
            ],
        );
    }
}
