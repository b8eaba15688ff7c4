//! Why a client's TLS handshake has failed, for the list of clients that were not identified.

use std::error::Error;
use std::io;

use kvorum_pki::CertificateError;
use kvorum_telemetry::clients::instances::UnidentifiedReason;
use rustls::{AlertDescription as Alert, CertificateError as Rejection};

/// Returns the reason for an error of the acceptor; `None` if the member has ended the handshake because it stops.
pub(super) fn reason_of_handshake(error: &io::Error) -> Option<UnidentifiedReason> {
    let Some(error) = error.get_ref().and_then(|inner| inner.downcast_ref()) else {
        let is_stopping = error.kind() == io::ErrorKind::ConnectionAborted;
        return (!is_stopping).then_some(UnidentifiedReason::HandshakeAbandoned);
    };

    Some(match error {
        rustls::Error::NoCertificatesPresented => UnidentifiedReason::NoCertificate,
        rustls::Error::InvalidCertificate(rejection) => reason_of_rejection(rejection),
        rustls::Error::AlertReceived(Alert::UnknownCA) => UnidentifiedReason::UntrustedCa,
        // Go sends the first for every failed verification, and Java the second. OpenSSL sends the last if it has another
        // CA of the same name.
        rustls::Error::AlertReceived(
            Alert::BadCertificate | Alert::CertificateUnknown | Alert::DecryptError,
        ) => UnidentifiedReason::ServerCertificateRejected,
        _ => UnidentifiedReason::HandshakeFailed,
    })
}

fn reason_of_rejection(rejection: &Rejection) -> UnidentifiedReason {
    match rejection {
        Rejection::UnknownIssuer => UnidentifiedReason::ForeignCertificate,
        Rejection::Revoked => UnidentifiedReason::RevokedCertificate,
        Rejection::Expired | Rejection::ExpiredContext { .. } => {
            UnidentifiedReason::ExpiredCertificate
        }
        Rejection::Other(other) => reason_of_certificate(&*other.0),
        _ => UnidentifiedReason::InvalidCertificate,
    }
}

/// Returns the reason for an error of the cluster CA's verification.
pub(super) fn reason_of_certificate(error: &(dyn Error + 'static)) -> UnidentifiedReason {
    match error.downcast_ref() {
        Some(CertificateError::WrongTrustDomain { .. } | CertificateError::BrokenChain(_)) => {
            UnidentifiedReason::ForeignCertificate
        }
        Some(
            CertificateError::Revoked(_)
            | CertificateError::UserRevoked(_)
            | CertificateError::IssuerRemoved(_)
            | CertificateError::Withheld
            | CertificateError::AccessEnded,
        ) => UnidentifiedReason::RevokedCertificate,
        _ => UnidentifiedReason::InvalidCertificate,
    }
}
