//! Status of a root CA rotation, with the remedy for everything that it waits for.

use kvorum_core::ca::self_issuer;
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::{
    CertificateEntry, CertificateKind, OldRootCertificate, RotateCaResponse, RotationStage,
};

use super::super::cert::operand;
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::time;

/// Formats the status as text, one line per item.
pub(super) fn lines(told: &RotateCaResponse) -> String {
    let stage = match told.stage() {
        RotationStage::None => return "no rotation is under way\n".to_owned(),
        RotationStage::DistributeRoot => "1 of 5: members start to trust the new root",
        RotationStage::SwitchIssuer => "2 of 5: the certificate authority switches to the new root",
        RotationStage::ReissueMembers => "3 of 5: members get certificates of the new root",
        RotationStage::ClientGracePeriod => "4 of 5: clients get certificates of the new root",
        RotationStage::RemoveOldRoot => "5 of 5: the old root is removed",
    };
    let mut lines = format!("rotation, step {stage}\n");
    for member in &told.waiting_members {
        lines.push_str(&format!("  waiting for member {member:x}\n"));
    }

    if !told.waiting_members.is_empty() {
        lines.push_str(
            "  if a member does not return: `kvorum ca rotate --without-members` continues without unreachable \
             members\n",
        );
    }

    let ends = told.stage() == RotationStage::RemoveOldRoot;
    if ends {
        lines.push_str(
            "  the grace period was ended: clients with a certificate of the old root are refused once that is \
             removed\n",
        );
    }

    if told.grace_until_unix_s > 0 && !ends {
        let until = time::format_utc(told.grace_until_unix_s);
        lines.push_str(&format!(
            "  the old root is trusted until {until}, or until no client uses it any more; `kvorum ca rotate \
             --end-grace` ends this at once\n"
        ));
    }

    for old in &told.old_certificates {
        if let Some(certificate) = &old.certificate {
            lines.push_str(&of_certificate(certificate, old, ends));
        }
    }

    lines
}

/// Checks that the grace period may be ended. Before clients have been told to renew there is none yet, and ending it
/// in advance would cut them off later.
pub(super) fn may_end_grace(stage: RotationStage) -> Result<(), String> {
    let step = match stage {
        RotationStage::DistributeRoot => 1,
        RotationStage::SwitchIssuer => 2,
        RotationStage::ReissueMembers => 3,
        RotationStage::None | RotationStage::ClientGracePeriod | RotationStage::RemoveOldRoot => {
            return Ok(());
        }
    };
    Err(format!(
        "--end-grace: the rotation is in step {step} of 5, and clients can renew their certificates only in step 4: \
         without a grace period all of them would be refused; nothing was changed. Repeat this once `kvorum ca \
         status` shows step 4; if the rotation waits for members, `kvorum ca rotate --without-members` continues \
         without them"
    ))
}

fn of_certificate(certificate: &CertificateEntry, old: &OldRootCertificate, ends: bool) -> String {
    let user = &certificate.subject;
    let serial = Serial::from_bytes(&certificate.serial);
    let kind = match certificate.kind() {
        CertificateKind::Admin => "admin",
        _ => "client",
    };
    let by = if certificate.issued_by.is_empty() {
        "somebody".to_owned()
    } else {
        escape_for_terminal(&certificate.issued_by)
    };

    let is_members = self_issuer(certificate).is_some();
    let again = if is_members {
        format!("copy pki/admin.* of {by} again to where it is used")
    } else {
        format!("`kvorum cert renew {}` where its files are", operand(user))
    };

    let unused = format!("`kvorum cert revoke {serial}` if it is no longer used");
    let help = match (old.until_unix_s, is_members) {
        _ if ends => format!("is refused once the old root is removed: {again}"),
        (0, true) => {
            format!("{by} renews it automatically; if that is no member any more, {unused}")
        }
        (0, false) => format!("{again}, or {unused}"),
        (until, _) => {
            let until = time::format_utc(until);
            let shown = match certificate.seen_unix_s {
                0 => "was not used since".to_owned(),
                seen => format!("was used at {}", time::format_utc(seen)),
            };
            format!(
                "it was replaced, and {shown}: the rotation waits for it until {until}, longer if it is used again; if \
                 it is, {again}, or {unused}"
            )
        }
    };
    let user = escape_for_terminal(user);
    format!("  {user}, {kind}, {serial}, issued by {by}: {help}\n")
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
    fn a_grace_period_that_has_not_begun_is_not_ended() {
        let early = may_end_grace(RotationStage::ReissueMembers).expect_err("too early");
        assert!(early.contains("step 3 of 5"), "{early}");
        may_end_grace(RotationStage::ClientGracePeriod).expect("is what it is for");
    }

    #[test]
    fn a_rotation_tells_what_it_waits_for_and_a_command_that_works_for_each() {
        let none = lines(&RotateCaResponse::default());
        assert_eq!(none, "no rotation is under way\n");
        let serial = Serial::from_bytes(&[0xab; 16]);
        let told = |old| RotateCaResponse {
            stage: RotationStage::ClientGracePeriod.into(),
            waiting_members: vec![255],
            grace_until_unix_s: 60,
            old_certificates: vec![old],
            ..RotateCaResponse::default()
        };
        let has = |told: &RotateCaResponse, parts: &[&str]| {
            let lines = lines(told);
            for part in parts {
                assert!(lines.contains(part), "{part:?} is not in {lines}");
            }
        };

        let revoke = format!("`kvorum cert revoke {serial}`");
        let persons = told(old(CertificateKind::Client, "root", 0));
        has(
            &persons,
            &[
                "step 4 of 5",
                "member ff",
                "until 1970-01-01T00:01:00Z",
                "--without-members",
                "--end-grace",
                &format!("app, client, {serial}, issued by root: `kvorum cert renew app` where"),
                &revoke,
            ],
        );

        let mut dashed = persons.clone();
        for old in &mut dashed.old_certificates {
            let certificate = old.certificate.as_mut().expect("is there");
            certificate.subject = "-a b".into();
        }

        has(&dashed, &["`kvorum cert renew -- '-a b'` where"]);
        dashed.stage = RotationStage::RemoveOldRoot.into();
        has(&dashed, &["grace period was ended", "is refused once"]);
        assert!(!lines(&dashed).contains("1970"), "nothing is waited for");

        let members = told(old(CertificateKind::Admin, "member a1", 0));
        has(&members, &["member a1 renews it automatically", &revoke]);
        assert!(!lines(&members).contains("cert renew"), "a dead end");

        let copied = told(old(CertificateKind::Admin, "member a1", 120));
        has(
            &copied,
            &[
                "until 1970-01-01T00:02:00Z",
                "was not used since",
                "copy pki/admin.* of member a1 again",
                &revoke,
            ],
        );
    }
}
