//! Checks that the certificate or user to revoke exists, so that a typo does not look like success.

use anyhow::{Result, bail};
use kvorum_admin_api::{CertificateKind, CertificateSummary, RevocationTarget};

/// Fails unless `subject` matches a listed certificate.
pub(super) fn check(subject: &RevocationTarget, listed: &[CertificateSummary]) -> Result<()> {
    let is_match = |certificate: &CertificateSummary| match subject {
        RevocationTarget::Serial(serial) => {
            certificate.has_serial(serial) || certificate.series == *serial
        }
        RevocationTarget::User(user) => {
            certificate.kind != CertificateKind::Member && certificate.subject == *user
        }
    };
    if listed.iter().any(is_match) {
        return Ok(());
    }

    match subject {
        RevocationTarget::Serial(serial) => bail!(
            "no certificate with serial number {serial} found; nothing was revoked. Check `kvorum cert list`, or use \
             --unlisted to revoke it anyway"
        ),
        RevocationTarget::User(user) => bail!(
            "no certificate for user {user:?} found; nothing was revoked. Check `kvorum cert list`, or use --unlisted \
             to revoke a user who only has a password"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(serial: u8, kind: CertificateKind, subject: &str) -> CertificateSummary {
        CertificateSummary {
            serial: serial.to_string(),
            kind,
            subject: subject.to_owned(),
            ..CertificateSummary::default()
        }
    }

    #[test]
    fn rejects_unlisted_subjects() {
        let all = [
            listed(1, CertificateKind::Member, "ff"),
            listed(2, CertificateKind::Client, "app"),
            listed(3, CertificateKind::Admin, "boss"),
        ];
        let serial = |byte: u8| RevocationTarget::Serial(byte.to_string());
        let user = |name: &str| RevocationTarget::User(name.to_owned());
        for known in [serial(1), serial(2), serial(3), user("app"), user("boss")] {
            check(&known, &all).expect("is listed");
        }

        // A member ID does not match as a user name.
        for unknown in [serial(4), user("ap"), user("ff"), user("")] {
            let text = check(&unknown, &all).expect_err("unlisted").to_string();
            assert!(text.contains("nothing was revoked"), "{text}");
            assert!(
                text.contains("`kvorum cert list`") && text.contains("--unlisted"),
                "{text}"
            );
        }
    }
}
