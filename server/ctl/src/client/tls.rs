//! TLS configuration of a command: certificate files, which a member may renew at the same moment.

use std::path::PathBuf;
use std::time::Duration;

use kvorum_pki::{describe_pem_error, tls::accept_any_server};
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::CertifiedKey;
use rustls::{ClientConfig, RootCertStore};

use crate::client::endpoint::Endpoint;

/// Attempts to read a matching pair of certificate and key while a member replaces them.
const PAIR_LOOKS: u32 = 40;
const PAIR_PAUSE: Duration = Duration::from_millis(25);

/// Returns the configuration for connections to this endpoint.
///
/// # Errors
/// Returns an error if a file is missing, unreadable, or does not fit the others.
pub(crate) async fn client_config(endpoint: &Endpoint) -> Result<ClientConfig, String> {
    let config = ClientConfig::builder();
    let config = match &endpoint.trusted_ca {
        _ if endpoint.skip_verification => config
            .dangerous()
            .with_custom_certificate_verifier(accept_any_server()),
        Some(ca) => {
            let mut roots = RootCertStore::empty();
            for certificate in certificates(ca)? {
                let added = roots.add(certificate);
                added.map_err(|e| format!("--cacert {}: {e}", ca.display()))?;
            }
            config.with_root_certificates(roots)
        }
        None => {
            return Err(
                "--cacert is missing: TLS needs the root certificate that signed the member's"
                    .into(),
            );
        }
    };

    match (&endpoint.cert, &endpoint.key) {
        (Some(cert), Some(key)) => {
            let (chain, key) = pair_soon(cert, key).await?;
            let with = config.with_client_auth_cert(chain, key);
            with.map_err(|e| format!("--cert, --key: {e}"))
        }
        (None, None) => Ok(config.with_no_client_auth()),
        _ => Err("--cert and --key belong together: one is missing".into()),
    }
}

type CertAndKey = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

/// Loads a certificate chain and its key. A member renews the two files one after the other, so a pair that does not
/// match is read again.
async fn pair_soon(cert: &PathBuf, key: &PathBuf) -> Result<CertAndKey, String> {
    for _ in 0..PAIR_LOOKS {
        let pair = pair(cert, key)?;
        if belong_together(&pair) {
            return Ok(pair);
        }
        tokio::time::sleep(PAIR_PAUSE).await;
    }
    // Errors are reported where the pair is used.
    pair(cert, key)
}

fn pair(cert: &PathBuf, key: &PathBuf) -> Result<CertAndKey, String> {
    let shown = key.display();
    let key = PrivateKeyDer::from_pem_file(key)
        .map_err(|e| format!("--key {shown}: {}", describe_pem_error(&e)))?;
    Ok((certificates(cert)?, key))
}

fn belong_together((chain, key): &CertAndKey) -> bool {
    let provider = kvorum_pki::provider();
    let made = CertifiedKey::from_der(chain.clone(), key.clone_key(), &provider);
    !matches!(made, Err(rustls::Error::InconsistentKeys(_)))
}

fn certificates(path: &PathBuf) -> Result<Vec<CertificateDer<'static>>, String> {
    let shown = path.display();
    let told = |e: pem::Error| format!("{shown}: {}", describe_pem_error(&e));
    let read = CertificateDer::pem_file_iter(path).map_err(told)?;
    let all: Result<Vec<_>, _> = read.collect();
    match all {
        Ok(all) if !all.is_empty() => Ok(all),
        Ok(_) => Err(format!("{shown}: no certificate in it")),
        Err(e) => Err(told(e)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns a self-signed certificate and its key, both as PEM.
    fn certified() -> (String, String) {
        let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("made");
        (made.cert.pem(), made.signing_key.serialize_pem())
    }

    #[tokio::test]
    async fn a_pair_that_is_being_renewed_is_read_again_and_a_wrong_one_is_told() {
        let dir = std::env::temp_dir().join(format!("kvorum-pair-{}", std::process::id()));
        std::fs::create_dir_all(&dir).expect("a directory");
        let cert = dir.join("a.crt");
        let key = dir.join("a.key");
        let old = certified();
        let new = certified();
        std::fs::write(&cert, &old.0).expect("written");
        std::fs::write(&key, &new.1).expect("written");

        let mixture = pair(&cert, &key).expect("both are sound");
        assert!(!belong_together(&mixture));

        let endpoint = Endpoint {
            trusted_ca: Some(cert.clone()),
            cert: Some(cert.clone()),
            key: Some(key.clone()),
            ..Default::default()
        };

        let renewed = async {
            tokio::time::sleep(PAIR_PAUSE * 2).await;
            std::fs::write(&cert, &new.0).expect("written");
        };
        let (read, ()) = tokio::join!(client_config(&endpoint), renewed);
        read.expect("the pair that was written meanwhile");

        std::fs::write(&cert, &old.0).expect("written");
        let wrong = client_config(&endpoint)
            .await
            .expect_err("a mixture for ever");
        assert!(wrong.contains("--cert, --key"), "{wrong}");
        std::fs::remove_dir_all(&dir).expect("removed");
    }
}
