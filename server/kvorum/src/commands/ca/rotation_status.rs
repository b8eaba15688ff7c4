//! Progress of a root CA rotation: what it is waiting for and how to unblock it.

use anyhow::{Result, bail};
use kvorum_core::ca::self_issuer;
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificateKind, OldRootCertificate, RotateCaResponse, RotationStage,
};

use super::super::cert::operand;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

pub(super) fn format_status(status: &RotateCaResponse) -> String {
    let stage = match status.stage() {
        RotationStage::None => return "no rotation in progress\n".to_owned(),
        RotationStage::DistributeRoot => "1 of 5: distributing the new root to members",
        RotationStage::SwitchIssuer => "2 of 5: switching the issuing CA to the new root",
        RotationStage::ReissueMembers => "3 of 5: reissuing member certificates",
        RotationStage::ClientGracePeriod => {
            "4 of 5: waiting for clients to renew their certificates"
        }
        RotationStage::RemoveOldRoot => "5 of 5: removing the old root",
    };
    let mut lines = format!("rotation, step {stage}\n");
    for member in &status.waiting_members {
        lines.push_str(&format!("  waiting for member {member:x}\n"));
    }

    if !status.waiting_members.is_empty() {
        lines.push_str(
            "  to continue without unreachable members, run `kvorum ca rotate --skip-unreachable`\n",
        );
    }

    let is_grace_over = status.stage() == RotationStage::RemoveOldRoot;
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
        if let Some(certificate) = &old.certificate {
            lines.push_str(&format_certificate(certificate, old, is_grace_over));
        }
    }

    lines
}

/// Rejects `--end-grace` before step 4. Clients cannot renew until then, so all of them would be locked out.
pub(super) fn check_can_end_grace(stage: RotationStage) -> Result<()> {
    let step = match stage {
        RotationStage::DistributeRoot => 1,
        RotationStage::SwitchIssuer => 2,
        RotationStage::ReissueMembers => 3,
        RotationStage::None | RotationStage::ClientGracePeriod | RotationStage::RemoveOldRoot => {
            return Ok(());
        }
    };
    bail!(
        "--end-grace: the rotation is in step {step} of 5, but clients can only renew their certificates in step 4, so \
         all of them would be rejected; nothing was changed. Retry once `kvorum ca status` shows step 4. If the \
         rotation is waiting for unreachable members, run `kvorum ca rotate --skip-unreachable`"
    )
}

fn format_certificate(
    certificate: &CertificateEntry,
    old: &OldRootCertificate,
    is_grace_over: bool,
) -> String {
    let user = &certificate.subject;
    let serial = Serial::from_bytes(&certificate.serial);
    let kind = match certificate.kind() {
        CertificateKind::Admin => "admin",
        _ => "client",
    };
    let issuer = if certificate.issued_by.is_empty() {
        "unknown".to_owned()
    } else {
        escape_for_terminal(&certificate.issued_by)
    };

    let is_member_issued = self_issuer(certificate).is_some();
    let replace = if is_member_issued {
        format!("redistribute pki/admin.* from {issuer}")
    } else {
        format!(
            "run `kvorum cert renew {}` on the client's host",
            operand(user)
        )
    };

    let revoke = format!("run `kvorum cert revoke {serial}` if it is no longer used");
    let advice = match (old.until_unix_s, is_member_issued) {
        _ if is_grace_over => format!("will be rejected once the old root is removed: {replace}"),
        (0, true) => {
            format!("{issuer} renews it automatically; if that member was removed, {revoke}")
        }
        (0, false) => format!("{replace}, or {revoke}"),
        (until, _) => {
            let until = time::format_utc(until);
            let usage = match certificate.seen_unix_s {
                0 => "not used since".to_owned(),
                seen => format!("last used at {}", time::format_utc(seen)),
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
    use super::*;

    fn old(kind: CertificateKind, by: &str, until_unix_s: i64) -> OldRootCertificate {
        let certificate = CertificateEntry {
            serial: vec![0xab; 16].into(),
            kind: kind.into(),
            subject: "app".into(),
            issued_by: by.into(),
            ..CertificateEntry::default()
        };
        OldRootCertificate {
            certificate: Some(certificate),
            until_unix_s,
        }
    }

    #[test]
    fn rejects_end_grace_before_step_4() {
        let error = check_can_end_grace(RotationStage::ReissueMembers).expect_err("too early");
        assert!(error.to_string().contains("step 3 of 5"), "{error}");
        check_can_end_grace(RotationStage::ClientGracePeriod).expect("allowed in step 4");
    }

    #[test]
    fn lists_blockers_with_remedies() {
        let none = format_status(&RotateCaResponse::default());
        assert_eq!(none, "no rotation in progress\n");

        let serial = Serial::from_bytes(&[0xab; 16]);
        let status = |old| RotateCaResponse {
            stage: RotationStage::ClientGracePeriod.into(),
            waiting_members: vec![255],
            grace_until_unix_s: 60,
            old_certificates: vec![old],
            ..RotateCaResponse::default()
        };
        let assert_contains = |status: &RotateCaResponse, parts: &[&str]| {
            let lines = format_status(status);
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
            let certificate = old.certificate.as_mut().expect("certificate");
            certificate.subject = "-a b".into();
        }

        assert_contains(&dashed, &["`kvorum cert renew -- '-a b'` on"]);
        dashed.stage = RotationStage::RemoveOldRoot.into();
        assert_contains(
            &dashed,
            &["grace period has ended", "will be rejected once"],
        );
        assert!(!format_status(&dashed).contains("1970"), "no deadline");

        let member_issued = status(old(CertificateKind::Admin, "member a1", 0));
        assert_contains(
            &member_issued,
            &["member a1 renews it automatically", &revoke],
        );
        assert!(
            !format_status(&member_issued).contains("cert renew"),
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
