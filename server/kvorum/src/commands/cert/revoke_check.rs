//! Check that a revoked certificate or user exists, so that a typing error does not look like success.

use kvorum_pki::Serial;
use kvorum_proto::kvorumpb::revoke_certificate_request::Subject;
use kvorum_proto::kvorumpb::{CertificateEntry, CertificateKind};

/// Searches the subject in the cluster's list.
pub(super) fn check(subject: &Subject, listed: &[CertificateEntry]) -> Result<(), String> {
    let names = |certificate: &CertificateEntry| match subject {
        Subject::Serial(serial) => certificate.serial == *serial,
        Subject::User(user) => {
            certificate.kind() != CertificateKind::Node && certificate.subject == *user
        }
    };
    if listed.iter().any(names) {
        return Ok(());
    }

    let (what, all_the_same) = match subject {
        Subject::Serial(serial) => (
            format!(
                "no certificate with the serial number {}",
                Serial::from_bytes(serial)
            ),
            "--unlisted revokes it anyway",
        ),
        Subject::User(user) => (
            format!("no certificate of a user {user:?}"),
            "--unlisted revokes the user anyway, who may have a password only",
        ),
    };
    Err(format!(
        "{what} is listed, so nothing was revoked: `kvorum cert list` shows all, and {all_the_same}"
    ))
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
    fn only_what_is_listed_is_revoked_without_a_word() {
        let all = [
            listed(1, CertificateKind::Node, "ff"),
            listed(2, CertificateKind::Client, "app"),
            listed(3, CertificateKind::Admin, "boss"),
        ];
        let serial = |of: u8| Subject::Serial(vec![of; 16].into());
        let user = |name: &str| Subject::User(name.to_owned());
        for known in [serial(1), serial(2), serial(3), user("app"), user("boss")] {
            check(&known, &all).expect("is listed");
        }

        // A member id is no user name.
        for unknown in [serial(4), user("ap"), user("ff"), user("")] {
            let text = check(&unknown, &all).expect_err("is not");
            assert!(text.contains("nothing was revoked"), "{text}");
            assert!(
                text.contains("`kvorum cert list`") && text.contains("--unlisted"),
                "{text}"
            );
        }
    }
}
