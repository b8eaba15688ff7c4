//! Parsing of DER certificates.

use rustls_pki_types::CertificateDer;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::PkiError;

/// Parses one certificate. Fails on trailing data.
pub(crate) fn parsed<'a>(
    certificate: &'a CertificateDer<'_>,
) -> Result<X509Certificate<'a>, PkiError> {
    match X509Certificate::from_der(certificate.as_ref()) {
        Ok(([], parsed)) => Ok(parsed),
        Ok(_) => Err(PkiError::Certificate("trailing data".to_owned())),
        Err(error) => Err(PkiError::Certificate(error.to_string())),
    }
}
