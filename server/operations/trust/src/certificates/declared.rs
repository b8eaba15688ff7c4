//! Managed certificates that the configuration file declares. The member also generates their private key.

use std::fs::{self, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use kvorum_core::ca::CaState;
use kvorum_pki::{CertificateChain, KeyPair, KeyPairChain, csr, secret_files};
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::{CertificateIssueRequest, CertificateKind, ManagedCertificate};
use kvorum_storage::data_dir::PKI;
use zeroize::Zeroizing;

use super::issue::KeyOrigin;
use super::managed::{Managed, blocking, is_recorded};
use super::pki_dir::PkiDir;
use crate::handle::CaHandle;
use crate::key_store::{CaRequestError, MemberCertError, key_digest};

/// The application runs as another user, and gets access through the key's group.
const KEY_MODE: u32 = 0o640;
const DIR_MODE: u32 = 0o755;

impl CaHandle<'_> {
    /// Makes `dir` a managed directory with a key and a certificate of `user`. Returns `false` if it already is one, even
    /// if its certificate was revoked: only a new key gets another certificate.
    pub async fn ensure_managed(self, dir: &str, user: &str) -> Result<bool, CaRequestError> {
        let files = PkiDir::open(&self.handle.options().data_dir.join(PKI))?;
        let wanted = Managed(ManagedCertificate {
            dir: dir.to_owned(),
            user: user.to_owned(),
            ..ManagedCertificate::default()
        });
        let ca_state = self.state();
        let Some(csr_der) = blocking(move || prepare(&files, &wanted, &ca_state)).await? else {
            return Ok(false);
        };

        let request = CertificateIssueRequest {
            csr_der: csr_der.into(),
            kind: CertificateKind::Client.into(),
            user: user.to_owned(),
            managed_dir: dir.to_owned(),
            ..CertificateIssueRequest::default()
        };
        self.issue_certificate(IssuedBy::Configuration(true), KeyOrigin::ThisHost, &request)
            .await?;
        Ok(true)
    }

    /// Checks that `dir` has the files with which `user` can connect. The error says what to do.
    pub async fn check_managed(self, dir: &str, user: &str) -> Result<(), MemberCertError> {
        let (dir, user, ca_state) = (dir.to_owned(), user.to_owned(), self.state());
        blocking(move || check_files(Path::new(&dir), &user, &ca_state)).await
    }
}

fn check_files(dir: &Path, user: &str, ca_state: &CaState) -> Result<(), MemberCertError> {
    let key_file = format!("{user}.key");
    let unusable = |problem: &str| {
        let key = dir.join(&key_file);
        MemberCertError(format!(
            "{problem}: delete {}, and the member issues new files",
            key.display()
        ))
    };

    let has_roots = secret_files::read_public(dir, "ca.crt").is_ok_and(|pem| !pem.is_empty());
    let pem = secret_files::read_public(dir, &format!("{user}.crt")).unwrap_or_default();
    let chain = CertificateChain::from_pem(&pem)
        .ok()
        .filter(|_| has_roots)
        .ok_or_else(|| unusable("its certificate or ca.crt is missing or corrupt"))?;

    let is_revoked = match ca_state.client_keys.get(&key_digest(&chain)) {
        Some(record) => ca_state.is_key_revoked(record),
        None => ca_state.is_serial_revoked(chain.serial.as_bytes()),
    };
    if is_revoked {
        return Err(unusable("its certificate is revoked"));
    }

    // The key may belong to the application, so that this member cannot read it.
    if let Ok(pem) = secret_files::read_public(dir, &key_file).map(Zeroizing::new) {
        let pair = KeyPair::from_pem(&pem).and_then(|key| KeyPairChain::new(key, chain));
        pair.map_err(|_| unusable("its key is corrupt, or not that of its certificate"))?;
    }
    Ok(())
}

/// Returns the signing request for the directory's key, unless this member manages its certificate already.
///
/// A key that is left from an earlier member stays if the cluster accepts it, because running applications use it. Any
/// other is replaced.
fn prepare(
    files: &PkiDir,
    wanted: &Managed,
    ca_state: &CaState,
) -> Result<Option<Vec<u8>>, MemberCertError> {
    let dir = Path::new(&wanted.0.dir);
    let key_file = format!("{}.key", wanted.0.user);
    let is_missing = dir
        .join(&key_file)
        .symlink_metadata()
        .is_err_and(|error| error.kind() == ErrorKind::NotFound);
    let pem = secret_files::read_public(dir, &key_file).map(Zeroizing::new);
    let left = pem
        .ok()
        .and_then(|pem| csr::create(&KeyPair::from_pem(&pem).ok()?).ok());

    // While this member's volume was missing, a member of another cluster may have replaced the key.
    let is_replaced = |known: &Managed| {
        let digest = |csr_der: &[u8]| csr::key_sha256(csr_der).ok();
        left.as_deref()
            .is_some_and(|left| digest(left) != digest(&known.0.csr_der))
            && is_recorded(ca_state, &known.0.csr_der, &known.0.user)
    };
    let is_managed = |known: &Managed| {
        known.0.dir == wanted.0.dir && known.0.user == wanted.0.user && !is_replaced(known)
    };
    if !is_missing && Managed::load_all(files)?.iter().any(is_managed) {
        return Ok(None);
    }

    if let Some(csr_der) = left.filter(|csr_der| is_recorded(ca_state, csr_der, &wanted.0.user)) {
        return Ok(Some(csr_der));
    }

    // First, so that an interrupted attempt is repeated instead of renewing the certificate of the old key.
    wanted.forget(files)?;
    create_certificate_dir(dir)
        .map_err(|error| MemberCertError(format!("failed to create {}: {error}", dir.display())))?;
    wanted.install_roots(ca_state)?;

    let key = KeyPair::generate()?;
    secret_files::remove(dir, &format!("{}.crt", wanted.0.user))?;
    secret_files::write_files(dir, &[(&key_file, key.to_pem().as_bytes())], KEY_MODE)?;
    Ok(Some(csr::create(&key)?))
}

/// Creates a directory and its parents, regardless of the service's umask. Existing ones keep their mode.
pub fn create_certificate_dir(dir: &Path) -> std::io::Result<()> {
    let missing: Vec<_> = dir.ancestors().take_while(|path| !path.exists()).collect();
    for path in missing.into_iter().rev() {
        fs::create_dir(path)?;
        fs::set_permissions(path, Permissions::from_mode(DIR_MODE))?;
    }
    Ok(())
}
