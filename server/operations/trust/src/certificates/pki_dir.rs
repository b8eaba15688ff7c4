//! Access to the `pki/` directory. Each file is written atomically.

use std::path::{Path, PathBuf};

use kvorum_pki::age_keys::PrivateKey;
use kvorum_pki::seal::ClusterKey;
use kvorum_pki::{
    CertificateChain, KeyPairChain, PkiError, TrustDomain, certificates_to_pem,
    secret_files as on_disk,
};
use rustls_pki_types::CertificateDer;
use zeroize::Zeroizing;

use crate::key_store::{CaKeyStore, CertificateLifetimes, MemberCertError};

/// Path of the `pki/` directory.
#[derive(Clone, Debug)]
pub(crate) struct PkiDir(PathBuf);

/// Returns recovery instructions for a missing or corrupt file.
fn recovery_hint(name: &str) -> &'static str {
    match name {
        on_disk::MEMBER_PEM | on_disk::MEMBER_KEY => {
            "to get a new one, run `kvorum token create --role rejoin --member ID` on another member and `kvorum member rejoin \
             TOKEN` here; a single member must be restored from a backup"
        }
        on_disk::CONSOLE_PEM | on_disk::ADMIN_PEM => "remove it, and the member creates a new one",
        _ => {
            "it is the same on all members of the cluster: copy it from another one (mode 600), or restore it from a \
             backup"
        }
    }
}

pub(crate) fn parse_member_key(text: &[u8]) -> Result<PrivateKey, PkiError> {
    let text = std::str::from_utf8(text).ok();
    let keys = text.and_then(|text| PrivateKey::parse_file(text).ok());
    let key = keys.and_then(|mut keys| keys.pop());
    key.ok_or_else(|| PkiError::Key("not an age private key".to_owned()))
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
        let entries = std::fs::read_dir(&self.0)
            .and_then(Iterator::collect::<Result<Vec<_>, _>>)
            .map_err(|error| MemberCertError(format!("{}: {error}", self.0.display())))?;
        let names = entries
            .into_iter()
            .filter_map(|entry| entry.file_name().into_string().ok());
        Ok(names.filter(|name| name.starts_with(prefix)).collect())
    }

    pub(crate) fn remove(&self, name: &str) -> Result<(), MemberCertError> {
        Ok(on_disk::remove(&self.0, name)?)
    }

    /// Parses a file if it exists. Errors include recovery instructions.
    fn parse<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, PkiError>,
    ) -> Result<Option<T>, MemberCertError> {
        let parsed = self.read(name)?.map(|text| parse(&text)).transpose();
        parsed.map_err(|error| self.unusable(name, &format!("corrupt ({error})")))
    }

    fn require<T>(
        &self,
        name: &str,
        parse: impl FnOnce(&[u8]) -> Result<T, PkiError>,
    ) -> Result<T, MemberCertError> {
        let parsed = self.parse(name, parse)?;
        parsed.ok_or_else(|| self.unusable(name, "missing"))
    }

    fn unusable(&self, name: &str, reason: &str) -> MemberCertError {
        let path = self.0.join(name);
        let hint = recovery_hint(name);
        MemberCertError(format!("{} is {reason}: {hint}", path.display()))
    }

    /// Loads the trust domain, this member's key, and the cluster key that it has saved.
    pub(crate) fn keys(
        &self,
        lifetimes: CertificateLifetimes,
    ) -> Result<CaKeyStore, MemberCertError> {
        let member_key = self.require(on_disk::MEMBER_KEY, parse_member_key)?;
        let envelope = self.read(on_disk::CLUSTER_KEY)?.unwrap_or_default();

        Ok(CaKeyStore {
            domain: self.domain()?,
            saved_key: ClusterKey::from_envelope(&envelope, &member_key),
            member_key,
            lifetimes,
            serves_clients: false,
        })
    }

    /// Generates and stores a new key for this member.
    pub(crate) fn create_member_key(&self) -> Result<PrivateKey, MemberCertError> {
        let key = PrivateKey::generate();
        let text = Zeroizing::new([key.to_text().as_bytes(), b"\n"].concat());
        self.write(on_disk::MEMBER_KEY, &text)?;
        Ok(key)
    }

    pub(crate) fn domain(&self) -> Result<TrustDomain, MemberCertError> {
        self.require(on_disk::DOMAIN, |text| {
            String::from_utf8_lossy(text).trim().parse()
        })
    }

    /// Returns the roots that this member trusts.
    pub(crate) fn roots(&self) -> Result<Vec<CertificateDer<'static>>, MemberCertError> {
        let roots = self.require(on_disk::CA_PEM, CertificateChain::from_pem)?;
        Ok(roots.certificates)
    }

    pub(crate) fn node(&self) -> Result<KeyPairChain, MemberCertError> {
        self.require(on_disk::MEMBER_PEM, KeyPairChain::from_pem)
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

    /// Writes a key and its certificate. The administrator's is also written as separate files for etcdctl.
    pub(crate) fn write_bundle(
        &self,
        name: &str,
        bundle: &KeyPairChain,
    ) -> Result<(), MemberCertError> {
        let combined = bundle.to_pem();
        if name != on_disk::ADMIN_PEM {
            return self.write(name, combined.as_bytes());
        }

        let chain = bundle.chain.to_pem();
        let key = bundle.key.to_pem();
        let files = [
            (name, combined.as_bytes()),
            (on_disk::ADMIN_CRT, chain.as_bytes()),
            (on_disk::ADMIN_KEY, key.as_bytes()),
        ];
        Ok(on_disk::write_files(&self.0, &files, on_disk::SECRET_MODE)?)
    }

    /// Writes a new member's files. The domain is written last, because its presence marks the directory as complete.
    pub(crate) fn write_member(
        &self,
        domain: &TrustDomain,
        roots: &[CertificateDer<'static>],
        bundles: &[(&str, KeyPairChain)],
    ) -> Result<(), MemberCertError> {
        self.write_roots(roots)?;
        for (name, bundle) in bundles {
            self.write_bundle(name, bundle)?;
        }
        self.write(on_disk::DOMAIN, domain.to_string().as_bytes())
    }
}
