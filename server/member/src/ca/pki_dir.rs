//! Files of the `pki/` directory, each written as a whole.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use kvorum_pki::seal::SealKey;
use kvorum_pki::secret_files as on_disk;
use kvorum_pki::{CertificateChain, KeyPairChain, PkiError, TrustDomain, certificates_to_pem};
use rustls_pki_types::CertificateDer;
use zeroize::Zeroizing;

use crate::runtime::ca_key_store::{CaKeyStore, CertificateLifetimes, MemberCertError};

/// Name of the directory in a data directory.
pub(crate) const PKI: &str = "pki";
/// Variable with the directory of the service's credentials. (systemd.exec(5))
const CREDENTIALS: &str = "CREDENTIALS_DIRECTORY";

/// Path of the `pki/` directory.
#[derive(Clone, Debug)]
pub(crate) struct PkiDir(PathBuf);

/// Returns the remedy for a lost or damaged file.
fn help(name: &str) -> &'static str {
    match name {
        on_disk::MEMBER_PEM => {
            "`kvorum token create --role rejoin --member ID` on another member and `kvorum rejoin TOKEN` here create a \
             new one; a single member must restore its backup"
        }
        on_disk::CONSOLE_PEM | on_disk::ADMIN_PEM => "remove it, and the member creates a new one",
        _ => {
            "it is the same on all members of the cluster: copy it from another one (mode 600), or restore it from a \
             backup"
        }
    }
}

impl PkiDir {
    /// Opens an existing directory and checks its permissions.
    pub(crate) fn open(dir: &Path) -> Result<Self, MemberCertError> {
        on_disk::check_dir(dir)?;
        Ok(Self(dir.to_path_buf()))
    }

    /// Creates the directory if it does not exist, and opens it.
    pub(crate) fn create(dir: &Path) -> Result<Self, MemberCertError> {
        on_disk::create_dir(dir)?;
        Ok(Self(dir.to_path_buf()))
    }

    pub(crate) fn read(&self, name: &str) -> Result<Option<Zeroizing<Vec<u8>>>, MemberCertError> {
        Ok(on_disk::read_secret(&self.0, name)?)
    }

    pub(crate) fn write(&self, name: &str, bytes: &[u8]) -> Result<(), MemberCertError> {
        Ok(on_disk::write_secret(&self.0, name, bytes)?)
    }

    /// Returns the names of the files that begin with `prefix`.
    pub(crate) fn list(&self, prefix: &str) -> Result<Vec<String>, MemberCertError> {
        let entries = std::fs::read_dir(&self.0).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let entries =
            entries.map_err(|error| MemberCertError(format!("{}: {error}", self.0.display())))?;
        let names = entries
            .into_iter()
            .filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| name.starts_with(prefix)).collect())
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), MemberCertError> {
        Ok(on_disk::remove(&self.0, name)?)
    }

    /// Reads a file if it exists. An error contains the remedy.
    fn parse<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, PkiError>,
    ) -> Result<Option<T>, MemberCertError> {
        let parsed = self.read(name)?.map(|text| parse(&text)).transpose();
        parsed.map_err(|error| self.unusable(name, &format!("damaged ({error})")))
    }

    fn must<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, PkiError>,
    ) -> Result<T, MemberCertError> {
        let parsed = self.parse(name, parse)?;
        parsed.ok_or_else(|| self.unusable(name, "missing"))
    }

    /// Returns an error with the remedy.
    fn unusable(&self, name: &str, reason: &str) -> MemberCertError {
        let path = self.0.join(name);
        let help = help(name);
        MemberCertError(format!("{} is {reason}: {help}", path.display()))
    }

    /// Returns the trust domain, and the key of the cluster's secrets.
    pub(crate) fn keys(&self, lives: CertificateLifetimes) -> Result<CaKeyStore, MemberCertError> {
        Ok(CaKeyStore {
            domain: self.domain()?,
            seal_key: self.seal_key()?,
            lives,
            serves_clients: false,
        })
    }

    pub(crate) fn domain(&self) -> Result<TrustDomain, MemberCertError> {
        self.must(on_disk::DOMAIN, |text| {
            String::from_utf8_lossy(text).trim().parse()
        })
    }

    /// Returns the credential that systemd has passed to the service, or else the key in the file.
    fn seal_key(&self) -> Result<SealKey, MemberCertError> {
        let file = || self.must(on_disk::SEAL_KEY, SealKey::from_text);
        let Some(credentials) = std::env::var_os(CREDENTIALS) else {
            return file();
        };

        let path = Path::new(&credentials).join(on_disk::SEAL_KEY);
        let unusable =
            |error: &dyn std::fmt::Display| MemberCertError(format!("{}: {error}", path.display()));
        match std::fs::read(&path).map(Zeroizing::new) {
            Ok(text) => SealKey::from_text(&text).map_err(|error| unusable(&error)),
            Err(error) if error.kind() == ErrorKind::NotFound => file(),
            Err(error) => Err(unusable(&error)),
        }
    }

    /// Returns the roots that this member trusts.
    pub(crate) fn roots(&self) -> Result<Vec<CertificateDer<'static>>, MemberCertError> {
        let roots = self.must(on_disk::CA_PEM, CertificateChain::from_pem)?;
        Ok(roots.certificates)
    }

    pub(crate) fn node(&self) -> Result<KeyPairChain, MemberCertError> {
        self.must(on_disk::MEMBER_PEM, KeyPairChain::from_pem)
    }

    pub(crate) fn bundle(&self, name: &str) -> Result<Option<KeyPairChain>, MemberCertError> {
        self.parse(name, KeyPairChain::from_pem)
    }

    pub(crate) fn write_roots(
        &self,
        roots: &[CertificateDer<'static>],
    ) -> Result<(), MemberCertError> {
        self.write(on_disk::CA_PEM, certificates_to_pem(roots).as_bytes())
    }

    /// Writes a key with its certificate; that of the administrator once for kvorum and once for etcdctl.
    pub(crate) fn write_bundle(
        &self,
        name: &str,
        bundle: &KeyPairChain,
    ) -> Result<(), MemberCertError> {
        let both = bundle.to_pem();
        if name != on_disk::ADMIN_PEM {
            return self.write(name, both.as_bytes());
        }

        let chain = bundle.chain.to_pem();
        let key = bundle.key.to_pem();
        let files = [
            (name, both.as_bytes()),
            (on_disk::ADMIN_CRT, chain.as_bytes()),
            (on_disk::ADMIN_KEY, key.as_bytes()),
        ];
        Ok(on_disk::write_files(&self.0, &files, on_disk::SECRET_MODE)?)
    }

    /// Writes the files of a new member. The domain is last, as a member uses the others once it exists.
    pub(crate) fn write_member(
        &self,
        domain: &TrustDomain,
        seal_key: &SealKey,
        roots: &[CertificateDer<'static>],
        bundles: &[(&str, KeyPairChain)],
    ) -> Result<(), MemberCertError> {
        self.write(on_disk::SEAL_KEY, seal_key.to_text().as_bytes())?;
        self.write_roots(roots)?;
        for (name, bundle) in bundles {
            self.write_bundle(name, bundle)?;
        }
        self.write(on_disk::DOMAIN, domain.to_string().as_bytes())
    }
}
