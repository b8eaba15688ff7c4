//! Checks that the certificate or user to revoke exists, so that a typo does not look like success.

use anyhow::{Result, bail};
use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::revoke_certificate_request::Subject;
use kvorum_proto::kvorumpb::{CertificateEntry, CertificateKind};

/// Fails unless `subject` matches a listed certificate.
pub(super) fn check(subject: &Subject, listed: &[CertificateEntry]) -> Result<()> {
    let is_match = |certificate: &CertificateEntry| match subject {
        Subject::Serial(serial) => certificate.serial == *serial,
        Subject::User(user) => {
            certificate.kind() != CertificateKind::Node && certificate.subject == *user
        }
    };
    if listed.iter().any(is_match) {
        return Ok(());
    }

    match subject {
        Subject::Serial(serial) => bail!(
            "no certificate with serial number {} found; nothing was revoked. Check `kvorum cert list`, or use \
             --unlisted to revoke it anyway",
            Serial::from_bytes(serial)
        ),
        Subject::User(user) => bail!(
            "no certificate for user {user:?} found; nothing was revoked. Check `kvorum cert list`, or use --unlisted \
             to revoke a user who only has a password"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listed(serial: u8, kind: CertificateKind, subject: &str) -> CertificateEntry {
        CertificateEntry {
            serial: vec![serial; 16].into(),
            kind: kind.into(),
            subject: subject.to_owned(),
            ..CertificateEntry::default()
        }
    }

    #[test]
    fn rejects_unlisted_subjects() {
        let all = [
            listed(1, CertificateKind::Node, "ff"),
            listed(2, CertificateKind::Client, "app"),
            listed(3, CertificateKind::Admin, "boss"),
        ];
        let serial = |byte: u8| Subject::Serial(vec![byte; 16].into());
        let user = |name: &str| Subject::User(name.to_owned());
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
