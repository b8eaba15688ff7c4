//! Description of failed TLS handshakes from the client's point of view.

use std::io;
use std::path::Path;

use kvorum_pki::tls::describe_tls_error;
use rustls::{AlertDescription, CertificateError, Error};

/// Part of the client's credentials that the member has seen.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Offered {
    Plaintext,
    TlsWithoutCertificate,
    Certificate,
}

impl Offered {
    /// Describes a connection that the member closed without an alert, or whose alert was lost.
    fn closed(self) -> String {
        let reason = match self {
            Self::Plaintext => {
                "it may require TLS: give https:// URLs with --endpoints, and --cacert, --cert and --key"
            }
            Self::TlsWithoutCertificate => "it may require a certificate: give --cert and --key",
            Self::Certificate => "it does not accept the client certificate, or it is stopping",
        };
        format!("the member closed the connection: {reason}")
    }
}

/// Describes the error; `ca` is the file with the trusted roots.
pub(crate) fn describe_io_error(error: &io::Error, ca: Option<&Path>, offered: Offered) -> String {
    let inner = error.get_ref();
    let shown = error.to_string();
    let hung_up = [
        io::ErrorKind::BrokenPipe,
        io::ErrorKind::ConnectionReset,
        io::ErrorKind::UnexpectedEof,
    ];

    match inner.and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => of(error, ca),
        None => match alert(&shown) {
            Some(alert) => of(&Error::AlertReceived(alert), ca),
            // The alert of the member arrived after the write had failed.
            None if hung_up.contains(&error.kind()) => offered.closed(),
            None => shown,
        },
    }
}

/// Finds the TLS alert in the text of an error, as the HTTP/2 library retains nothing else.
fn alert(shown: &str) -> Option<AlertDescription> {
    let all = [
        AlertDescription::BadCertificate,
        AlertDescription::CertificateExpired,
        AlertDescription::CertificateRequired,
        AlertDescription::CertificateRevoked,
        AlertDescription::CertificateUnknown,
        AlertDescription::UnknownCA,
    ];
    all.into_iter()
        .find(|alert| shown.contains(&Error::AlertReceived(*alert).to_string()))
}

fn of(error: &Error, ca: Option<&Path>) -> String {
    let file = || ca.map_or_else(|| "--cacert".into(), |ca| ca.display().to_string());
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => format!(
            "no certificate authority in {} has signed the member's certificate: is it another cluster's address, or \
             another cluster's file?",
            file()
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => {
            format!(
                "{error}: use a name or address of the certificate, or start the member with --advertise and this one"
            )
        }
        Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => format!(
            "{error}: the member renews it automatically unless it was stopped for 30 days after that; if the date is \
             wrong, set the clock"
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => format!("{error}: one of the two clocks is wrong, set it with NTP"),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the member requires a certificate: give --cert and --key (`kvorum cert client USER` creates them)".into()
        }
        Error::AlertReceived(AlertDescription::CertificateUnknown | AlertDescription::UnknownCA) => {
            "the member does not accept the client certificate: is it another cluster's, or was it revoked?".into()
        }
        other => describe_tls_error(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_failure_says_what_to_do() {
        let bad = |error| {
            of(
                &Error::InvalidCertificate(error),
                Some(Path::new("/x/ca.pem")),
            )
        };

        let alert = |alert| {
            let text = Error::AlertReceived(alert).to_string();
            describe_io_error(&io::Error::other(text), None, Offered::Certificate)
        };
        for (said, part) in [
            (bad(CertificateError::UnknownIssuer), "/x/ca.pem"),
            (bad(CertificateError::NotValidForName), "--advertise"),
            (bad(CertificateError::Expired), "renews it automatically"),
            (bad(CertificateError::NotValidYet), "set it with NTP"),
            (
                alert(AlertDescription::CertificateRequired),
                "--cert and --key",
            ),
            (
                alert(AlertDescription::CertificateExpired),
                "a clock is wrong",
            ),
            (alert(AlertDescription::CertificateRevoked), "revoked"),
            (
                alert(AlertDescription::CertificateUnknown),
                "another cluster's",
            ),
        ] {
            assert!(said.contains(part), "{part:?} is not in {said}");
        }
    }
}
