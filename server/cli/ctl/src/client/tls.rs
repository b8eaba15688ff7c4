//! Client TLS configuration, from certificate files that a member may be renewing concurrently.

use std::path::Path;
use std::time::Duration;

use kvorum_pki::safe_path;
use kvorum_pki::tls::{accept_any_server, server_verifier};
use rustls::ClientConfig;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;

use crate::client::endpoint::Endpoint;
use crate::client::error::TlsConfigError;

/// Maximum attempts to read a matching certificate and key while a member replaces them.
const MAX_READ_ATTEMPTS: u32 = 40;
const RETRY_DELAY: Duration = Duration::from_millis(25);

/// Builds the TLS configuration for an endpoint.
pub(crate) async fn client_config(endpoint: &Endpoint) -> Result<ClientConfig, TlsConfigError> {
    let config = ClientConfig::builder_with_provider(kvorum_pki::provider())
        .with_safe_default_protocol_versions()
        .expect("the provider supports the default versions");
    let config = match &endpoint.trusted_ca {
        _ if endpoint.skip_verification => config
            .dangerous()
            .with_custom_certificate_verifier(accept_any_server()),
        Some(ca) => {
            let verifier = server_verifier(&certificates(ca)?).map_err(|cause| {
                TlsConfigError::InvalidRoot {
                    path: ca.clone(),
                    cause,
                }
            })?;
            config
                .dangerous()
                .with_custom_certificate_verifier(verifier)
        }
        None => return Err(TlsConfigError::MissingCa),
    };

    match (&endpoint.cert, &endpoint.key) {
        (Some(cert), Some(key)) => {
            let (chain, key) = load_key_pair(cert, key).await?;
            config
                .with_client_auth_cert(chain, key)
                .map_err(TlsConfigError::InvalidKeyPair)
        }
        (None, None) => Ok(config.with_no_client_auth()),
        _ => Err(TlsConfigError::IncompleteKeyPair),
    }
}

type CertAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Loads a certificate chain and its key. A member renews the two files one after the other, so a mismatch is retried.
async fn load_key_pair(cert: &Path, key: &Path) -> Result<CertAndKey, TlsConfigError> {
    for _ in 0..MAX_READ_ATTEMPTS {
        let pair = read_key_pair(cert, key)?;
        if keys_match(&pair) {
            return Ok(pair);
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
    // The caller reports a persistent mismatch.
    read_key_pair(cert, key)
}

fn read_key_pair(cert: &Path, key: &Path) -> Result<CertAndKey, TlsConfigError> {
    let pem = safe_path::read_any(key).map_err(pem::Error::Io);
    let parsed = pem.and_then(|pem| PrivateKeyDer::from_pem_slice(&pem));
    let key = parsed.map_err(|cause| TlsConfigError::Key {
        path: key.to_owned(),
        cause,
    })?;
    Ok((certificates(cert)?, key))
}

fn keys_match((chain, key): &CertAndKey) -> bool {
    let provider = kvorum_pki::provider();
    let result = CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider);
    !matches!(result, Err(rustls::Error::InconsistentKeys(_)))
}

fn certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsConfigError> {
    let invalid = |cause| TlsConfigError::Certificate {
        path: path.to_owned(),
        cause,
    };
    let pem = safe_path::read_any(path).map_err(|error| invalid(pem::Error::Io(error)))?;
    let certificates = CertificateDer::pem_slice_iter(&pem)
        .collect::<Result<Vec<_>, _>>()
        .map_err(invalid)?;

    if certificates.is_empty() {
        return Err(TlsConfigError::NoCertificate(path.to_owned()));
    }
    Ok(certificates)
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::TempDir;

    use super::*;

    /// Returns a self-signed certificate and its key, both as PEM.
    fn self_signed() -> (String, String) {
        let generated =
            rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("generates");
        (generated.cert.pem(), generated.signing_key.serialize_pem())
    }

    #[tokio::test]
    async fn retries_mismatched_key_pair_during_renewal() {
        let temp = TempDir::new();
        let dir = temp.join("pair");
        std::fs::create_dir_all(&dir).expect("a directory");
        let cert = dir.join("a.crt");
        let key = dir.join("a.key");
        let old = self_signed();
        let new = self_signed();
        std::fs::write(&cert, &old.0).expect("written");
        std::fs::write(&key, &new.1).expect("written");

        let mismatched = read_key_pair(&cert, &key).expect("both files are valid");
        assert!(!keys_match(&mismatched));

        let endpoint = Endpoint {
            trusted_ca: Some(cert.clone()),
            cert: Some(cert.clone()),
            key: Some(key.clone()),
            ..Default::default()
        };

        let renewed = async {
            tokio::time::sleep(RETRY_DELAY * 2).await;
            std::fs::write(&cert, &new.0).expect("written");
        };
        let (read, ()) = tokio::join!(client_config(&endpoint), renewed);
        read.expect("the renewed pair");

        std::fs::write(&cert, &old.0).expect("written");
        let error = client_config(&endpoint)
            .await
            .expect_err("a persistent mismatch")
            .to_string();
        assert!(error.contains("--cert, --key"), "{error}");
    }
}
