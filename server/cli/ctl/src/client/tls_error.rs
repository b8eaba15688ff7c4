//! Describes TLS handshake failures from the client's point of view.

use std::io;
use std::path::Path;

use kvorum_pki::tls::describe_tls_error;
use rustls::{AlertDescription, CertificateError, Error};

/// What the client has presented to the member.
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
                "it may require TLS: use https:// URLs in --endpoints, with --cacert, --cert and --key"
            }
            Self::TlsWithoutCertificate => "it may require a certificate: specify --cert and --key",
            Self::Certificate => "it rejected the client certificate, or is shutting down",
        };
        format!("the member closed the connection: {reason}")
    }
}

/// Describes the error; `ca` is the file with the trusted roots.
pub(crate) fn describe_io_error(error: &io::Error, ca: Option<&Path>, offered: Offered) -> String {
    let inner = error.get_ref();
    let message = error.to_string();
    let disconnects = [
        io::ErrorKind::BrokenPipe,
        io::ErrorKind::ConnectionReset,
        io::ErrorKind::UnexpectedEof,
    ];

    match inner.and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) => describe(error, ca),
        None => match alert(&message) {
            Some(alert) => describe(&Error::AlertReceived(alert), ca),
            // The write failed before the member's alert arrived.
            None if disconnects.contains(&error.kind()) => offered.closed(),
            None => message,
        },
    }
}

/// Finds a TLS alert in an error message, as h2 preserves only the text.
fn alert(message: &str) -> Option<AlertDescription> {
    let all = [
        AlertDescription::BadCertificate,
        AlertDescription::CertificateExpired,
        AlertDescription::CertificateRequired,
        AlertDescription::CertificateRevoked,
        AlertDescription::CertificateUnknown,
        AlertDescription::UnknownCA,
    ];
    all.into_iter()
        .find(|alert| message.contains(&Error::AlertReceived(*alert).to_string()))
}

fn describe(error: &Error, ca: Option<&Path>) -> String {
    let file = || ca.map_or_else(|| "--cacert".into(), |ca| ca.display().to_string());
    match error {
        Error::InvalidCertificate(CertificateError::UnknownIssuer) => format!(
            "the member's certificate is not signed by any CA in {}: check that the address and the file belong to the same \
             cluster",
            file()
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. },
        ) => {
            format!(
                "{error}: use a name or address listed in the certificate, or add this one to the member's setting tls-san"
            )
        }
        Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        ) => format!(
            "{error}: the member renews it automatically unless it has been stopped for 30 days past expiry; if the date is \
             wrong, correct the clock"
        ),
        Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => format!("{error}: the client's or the member's clock is wrong; set it with NTP"),
        Error::AlertReceived(AlertDescription::CertificateRequired) => {
            "the member requires a certificate: specify --cert and --key (`kvorum app add NAME` creates them)".into()
        }
        Error::AlertReceived(AlertDescription::CertificateUnknown | AlertDescription::UnknownCA) => {
            "the member rejected the client certificate: it may be revoked, another cluster's, or in no [users] section".into()
        }
        other => describe_tls_error(other),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_include_advice() {
        let bad = |error| {
            describe(
                &Error::InvalidCertificate(error),
                Some(Path::new("/x/ca.pem")),
            )
        };

        let alert = |alert| {
            let text = Error::AlertReceived(alert).to_string();
            describe_io_error(&io::Error::other(text), None, Offered::Certificate)
        };
        for (message, part) in [
            (bad(CertificateError::UnknownIssuer), "/x/ca.pem"),
            (bad(CertificateError::NotValidForName), "tls-san"),
            (bad(CertificateError::Expired), "renews it automatically"),
            (bad(CertificateError::NotValidYet), "set it with NTP"),
            (
                alert(AlertDescription::CertificateRequired),
                "--cert and --key",
            ),
            (alert(AlertDescription::CertificateExpired), "both clocks"),
            (alert(AlertDescription::CertificateRevoked), "revoked"),
            (
                alert(AlertDescription::CertificateUnknown),
                "another cluster's",
            ),
        ] {
            assert!(message.contains(part), "{part:?} is not in {message}");
        }
    }
}
