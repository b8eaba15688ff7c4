//! Files of the account key, the certificate and the time of the next order. They are written atomically and accessible
//! to the owner only.

use std::path::PathBuf;

use async_trait::async_trait;
use data_encoding::HEXLOWER;
use kvorum_types::Timestamp;
use rustls_acme::{AccountCache, CertCache};
use zeroize::Zeroizing;

use super::AcmeOptions;
use super::error::AcmeError;
use crate::KeyPairChain;
use crate::chain::sha256;
use crate::secret_files::{self, SecretFileError};

/// Length of the digest that distinguishes accounts and certificates in file names.
const DIGEST_BYTES: usize = 8;

/// Files of one certificate.
#[derive(Clone, Debug)]
pub(super) struct AcmeStore {
    dir: PathBuf,
    account: String,
    certificate: String,
    next_order: String,
}

impl AcmeStore {
    pub(super) fn new(options: &AcmeOptions) -> Self {
        let digest = |values: &[String]| {
            let text = format!("{}\n{}", options.directory_url, values.join("\n"));
            HEXLOWER.encode(&sha256(text.as_bytes())[..DIGEST_BYTES])
        };
        let names = digest(&options.names);

        Self {
            dir: options.cache_dir.clone(),
            // Changing the contacts creates a new account, because the CA keeps those of an existing one.
            account: format!("account-{}.der", digest(&options.contacts)),
            certificate: format!("certificate-{names}.pem"),
            next_order: format!("next-{names}"),
        }
    }

    pub(super) fn certificate_path(&self) -> PathBuf {
        self.dir.join(&self.certificate)
    }

    pub(super) fn read_certificate(&self) -> Result<Option<KeyPairChain>, AcmeError> {
        let text = secret_files::read_secret(&self.dir, &self.certificate)?;
        let parsed = text.map(|text| KeyPairChain::from_pem(&text)).transpose();
        parsed.map_err(|error| AcmeError::InvalidCertificate {
            path: self.certificate_path(),
            error,
        })
    }

    /// Returns the earliest time of the next order, and the number of failed orders.
    pub(super) fn read_next_order(&self) -> Option<(Timestamp, u32)> {
        let text = secret_files::read_secret(&self.dir, &self.next_order).ok()??;
        let (next, failures) = std::str::from_utf8(&text).ok()?.trim().split_once(' ')?;
        Some((
            Timestamp::from_unix_s(next.parse().ok()?),
            failures.parse().ok()?,
        ))
    }

    pub(super) async fn write_next_order(
        &self,
        next: Timestamp,
        failures: u32,
    ) -> Result<(), SecretFileError> {
        let text = format!("{} {failures}\n", next.unix_s());
        self.write(&self.next_order, text.as_bytes()).await
    }

    pub(super) fn account_path(&self) -> PathBuf {
        self.dir.join(&self.account)
    }

    /// Writes on a blocking thread, because the disk may be slow.
    async fn write(&self, name: &str, bytes: &[u8]) -> Result<(), SecretFileError> {
        let dir = self.dir.clone();
        let name = name.to_owned();
        let bytes = Zeroizing::new(bytes.to_vec());
        let written = tokio::task::spawn_blocking(move || {
            secret_files::create_dir(&dir)?;
            secret_files::write_secret(&dir, &name, &bytes)
        })
        .await
        .map_err(std::io::Error::other);
        written.map_err(secret_files::io_error(&self.dir))?
    }
}

#[async_trait]
impl CertCache for AcmeStore {
    type EC = SecretFileError;

    /// Always misses, so that the library orders immediately. It is only invoked when a certificate is due.
    async fn load_cert(&self, _: &[String], _: &str) -> Result<Option<Vec<u8>>, Self::EC> {
        Ok(None)
    }

    async fn store_cert(&self, _: &[String], _: &str, pem: &[u8]) -> Result<(), Self::EC> {
        self.write(&self.certificate, pem).await
    }
}

#[async_trait]
impl AccountCache for AcmeStore {
    type EA = SecretFileError;

    async fn load_account(&self, _: &[String], _: &str) -> Result<Option<Vec<u8>>, Self::EA> {
        let key = secret_files::read_secret(&self.dir, &self.account)?;
        Ok(key.map(|key| key.to_vec()))
    }

    async fn store_account(&self, _: &[String], _: &str, key: &[u8]) -> Result<(), Self::EA> {
        self.write(&self.account, key).await
    }
}
