//! Files of the account key, the certificate and the time of the next order. They are written atomically and accessible
//! to the owner only.

use std::path::PathBuf;

use async_trait::async_trait;
use data_encoding::HEXLOWER;
use rustls_acme::{AccountCache, CertCache};
use zeroize::Zeroizing;

use super::AcmeOptions;
use crate::chain::sha256;
use crate::secret_files::{self, SecretFileError};
use crate::{KeyPairChain, shell_quote};

/// Bytes of a digest that distinguish accounts and certificates in file names.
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
            // Other contacts get another account, because the CA keeps the contacts of an existing one.
            account: format!("account-{}.der", digest(&options.contacts)),
            certificate: format!("certificate-{names}.pem"),
            next_order: format!("next-{names}"),
        }
    }

    pub(super) fn certificate_path(&self) -> PathBuf {
        self.dir.join(&self.certificate)
    }

    pub(super) fn read_certificate(&self) -> Result<Option<KeyPairChain>, String> {
        let text = secret_files::read_secret(&self.dir, &self.certificate)
            .map_err(|error| error.to_string())?;
        let parsed = text.map(|text| KeyPairChain::from_pem(&text)).transpose();
        parsed.map_err(|error| format!("{}: {error}", self.certificate_path().display()))
    }

    /// Returns the time before which nothing may be ordered, and the number of failed orders.
    pub(super) fn read_next_order(&self) -> Option<(i64, u32)> {
        let text = secret_files::read_secret(&self.dir, &self.next_order).ok()??;
        let (next_unix, failures) = std::str::from_utf8(&text).ok()?.trim().split_once(' ')?;
        Some((next_unix.parse().ok()?, failures.parse().ok()?))
    }

    pub(super) async fn write_next_order(
        &self,
        next_unix: i64,
        failures: u32,
    ) -> Result<(), SecretFileError> {
        let text = format!("{next_unix} {failures}\n");
        self.write(&self.next_order, text.as_bytes()).await
    }

    /// Returns the message for an account key that cannot be used. It is not replaced automatically, because the CA's
    /// limits depend on the account.
    pub(super) fn describe_damaged_account(&self) -> String {
        let path = self.dir.join(&self.account).to_string_lossy().into_owned();
        format!(
            "the ACME account key in {path} is damaged: restore the file, or get a new account with rm {}",
            shell_quote(&path)
        )
    }

    /// Writes in another thread, because a disk may be slow.
    async fn write(&self, name: &str, bytes: &[u8]) -> Result<(), SecretFileError> {
        let dir = self.dir.clone();
        let name = name.to_owned();
        let bytes = Zeroizing::new(bytes.to_vec());
        let written = tokio::task::spawn_blocking(move || {
            secret_files::create_dir(&dir)?;
            secret_files::write_secret(&dir, &name, &bytes)
        });
        let written = written.await.map_err(std::io::Error::other);
        written.map_err(secret_files::failed(&self.dir))?
    }
}

#[async_trait]
impl CertCache for AcmeStore {
    type EC = SecretFileError;

    /// Returns nothing, so that the library orders at once: it is asked only when a certificate is due.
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
