//! Managed client certificates: files on this host that the member renews.
//!
//! The private key never changes and belongs to the application; the member writes only the two public files. A renewal
//! is therefore a single rename, and the service needs no privileges. Renewal stops when the certificate is revoked and
//! pauses while the key file is missing.

use std::io::ErrorKind;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::ca::CaState;
use kvorum_pki::secret_files::{self, PUBLIC_MODE};
use kvorum_pki::{CertificateChain, certificates_to_pem, csr};
use kvorum_proto::kvorumpb::{ClientKey, KeyRenewal, ManagedCertificate};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::issue::{ClientCertificateOrder, KeyOrigin};
use super::pki_dir::PkiDir;
use crate::ca_key_store::{CaKeyStore, CaRequestError, MemberCertError, der};
use crate::cluster::identity::u64_prefix;
use crate::handle::MemberHandle;
use crate::inspect::notices::NoticeKind;

/// Prefix of the files in `pki/`, one for each managed certificate.
const PREFIX: &str = "managed-";
/// Prefix of such files from an earlier member of this host, until the cluster has been checked for their keys.
const INHERITED_PREFIX: &str = "inherited-";
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Delay after a failure. It is long because every attempt may add a certificate to the CA state.
const RETRY_INTERVAL: Duration = Duration::from_secs(600);

/// Managed certificate with its settings.
#[derive(Clone, Debug)]
pub(super) struct Managed(pub(super) ManagedCertificate);

impl Managed {
    /// Reads all managed certificates of a member.
    pub(super) fn load_all(files: &PkiDir) -> Result<Vec<Self>, MemberCertError> {
        let load = |name: String| {
            let decoded = ManagedCertificate::decode(&files.read(&name)?.unwrap_or_default()[..]);
            decoded
                .map(Self)
                .map_err(|_| MemberCertError(format!("pki/{name} is corrupt: remove it")))
        };
        files.list(PREFIX)?.into_iter().map(load).collect()
    }

    /// Saves the settings, replacing any for the same directory and user.
    pub(super) fn save(&self, files: &PkiDir) -> Result<(), MemberCertError> {
        files.write(&self.file_name(), &self.0.encode_to_vec())
    }

    /// Ends the renewals for this directory and user.
    pub(super) fn forget(&self, files: &PkiDir) -> Result<(), MemberCertError> {
        files.remove(&self.file_name())
    }

    fn file_name(&self) -> String {
        let digest = Sha256::digest(format!("{}/{}", self.0.dir, self.0.user));
        format!("{PREFIX}{:016x}", u64_prefix(&digest))
    }

    /// Writes a public file if its content has changed.
    fn update(&self, name: &str, content: &str) -> Result<(), MemberCertError> {
        let dir = Path::new(&self.0.dir);
        if secret_files::read_public(dir, name).is_ok_and(|old| old == content.as_bytes()) {
            return Ok(());
        }
        Ok(secret_files::write_files(
            dir,
            &[(name, content.as_bytes())],
            PUBLIC_MODE,
        )?)
    }

    /// Brings `ca.crt` up to date.
    pub(super) fn install_roots(&self, ca_state: &CaState) -> Result<(), MemberCertError> {
        let roots: Vec<_> = ca_state.root_bundle().map(der).collect();
        self.update("ca.crt", &certificates_to_pem(&roots))
    }

    pub(super) fn install(&self, chain: &CertificateChain) -> Result<(), MemberCertError> {
        self.update(&format!("{}.crt", self.0.user), &chain.to_pem())
    }

    /// Updates the roots, and returns the order for a new certificate if one is due.
    pub(super) fn check(
        &self,
        ca_state: &CaState,
        now_s: i64,
    ) -> Result<Option<ClientCertificateOrder>, MemberCertError> {
        let dir = Path::new(&self.0.dir);
        let user = &self.0.user;
        let key = dir.join(format!("{user}.key")).symlink_metadata();
        let is_revoked =
            ca_state.is_serial_revoked(&self.0.key_id) || ca_state.is_user_revoked(user);
        if is_revoked || key.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(None);
        }

        self.install_roots(ca_state)?;

        // Other users may be able to write to the directory, so the file is trusted only to decide whether renewal is
        // due.
        let pem = secret_files::read_public(dir, &format!("{user}.crt")).unwrap_or_default();
        let current = CertificateChain::from_pem(&pem).ok();
        let record = ca_state
            .client_keys
            .get(&csr::key_sha256(&self.0.csr_der)?[..]);
        let is_due = current.zip(record).is_none_or(|(chain, record)| {
            ca_state.is_due_for_renewal(record, chain.serial.as_bytes(), now_s)
        });

        // The grant is needed if the cluster has lost the record, as after a restore.
        Ok(is_due.then(|| ClientCertificateOrder {
            csr_der: self.0.csr_der.clone(),
            lifetime_s: self.0.lifetime_s,
            key: ClientKey {
                id: self.0.key_id.clone(),
                kind: self.0.kind,
                user: user.clone(),
                renewal: KeyRenewal::Managed.into(),
                ..ClientKey::default()
            },
            renews: Bytes::new(),
        }))
    }
}

/// Returns `true` if the cluster has recorded the key of a signing request for this user, and has not revoked it.
pub(super) fn is_recorded(ca_state: &CaState, csr_der: &[u8], user: &str) -> bool {
    let record = csr::key_sha256(csr_der)
        .ok()
        .and_then(|digest| ca_state.client_keys.get(&digest[..]));
    record.is_some_and(|key| key.user == user && !ca_state.is_key_revoked(key))
}

/// Copies the managed certificates from the `pki/` directory of this host's earlier member. Those that cannot be read
/// are skipped, because that directory may be corrupt.
pub(super) fn inherit(old: &Path, files: &PkiDir) -> Result<(), MemberCertError> {
    let Ok(old) = PkiDir::open(old) else {
        return Ok(());
    };

    for prefix in [PREFIX, INHERITED_PREFIX] {
        for name in old.list(prefix).unwrap_or_default() {
            if let Ok(Some(content)) = old.read(&name) {
                files.write(&name.replacen(prefix, INHERITED_PREFIX, 1), &content)?;
            }
        }
    }
    Ok(())
}

/// Continues the renewals of the inherited keys that this cluster knows. A renewal of any other key would grant the
/// access that another site, or a revoked certificate, had.
fn adopt_inherited(files: &PkiDir, ca_state: &CaState) -> Result<(), MemberCertError> {
    for name in files.list(INHERITED_PREFIX)? {
        let decoded = ManagedCertificate::decode(&files.read(&name)?.unwrap_or_default()[..]);
        let managed = Managed(decoded.unwrap_or_default());
        if is_recorded(ca_state, &managed.0.csr_der, &managed.0.user) {
            managed.save(files)?;
        } else {
            let ManagedCertificate { user, dir, .. } = managed.0;
            tracing::warn!(
                user,
                dir,
                "this cluster does not accept the key of a managed certificate; not renewing it"
            );
        }
        files.remove(&name)?;
    }
    Ok(())
}

/// Runs file operations on another thread: the directory may be on a stalled disk.
pub(super) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MemberCertError> + Send + 'static,
) -> Result<T, MemberCertError> {
    let result = spawn_blocking(work).await;
    result.map_err(|error| MemberCertError(error.to_string()))?
}

/// Renews the managed certificates for as long as the member runs.
pub(super) async fn renewal_loop(handle: MemberHandle, files: PkiDir, keys: Arc<CaKeyStore>) {
    handle.ready().await;
    handle.ca().wait_created().await;
    loop {
        let ca_state = handle.ca().state();
        let adopted = adopt_inherited(&files, &ca_state);
        let (all, mut failures) = match adopted.and_then(|()| Managed::load_all(&files)) {
            Ok(all) => (all, Vec::new()),
            Err(error) => (Vec::new(), vec![error.to_string()]),
        };
        for managed in all {
            match renew(&handle, &keys, managed).await {
                Err(CaRequestError::Rejected(error)) if error.is_temporary() => {}
                Err(error) => failures.push(error.to_string()),
                Ok(()) => {}
            }
        }

        let notice = (!failures.is_empty()).then(|| {
            format!(
                "Failed to renew a managed client certificate: {}",
                failures.join("; ")
            )
        });

        // A member that has just joined receives the cluster key within seconds. Without it, an attempt issues nothing.
        let interval = if notice.is_some() && keys.cluster_key(&ca_state).is_ok() {
            RETRY_INTERVAL
        } else {
            CHECK_INTERVAL
        };
        handle
            .notices()
            .set(NoticeKind::ManagedCertificates, notice);
        tokio::time::sleep(interval).await;
    }
}

async fn renew(
    handle: &MemberHandle,
    keys: &CaKeyStore,
    managed: Managed,
) -> Result<(), CaRequestError> {
    let ca_state = handle.ca().state();
    let now_s = handle.time().now_s();
    let checked = managed.clone();
    let state = ca_state.clone();
    let Some(mut order) = blocking(move || checked.check(&state, now_s)).await? else {
        return Ok(());
    };
    order.key.hosts = handle.ca().key_from(KeyOrigin::ThisHost).hosts;

    let chain = handle.ca().issue_to_client(keys, &ca_state, order).await?;
    let user = managed.0.user.clone();
    let dir = managed.0.dir.clone();
    blocking(move || managed.install(&chain)).await?;
    tracing::info!(user, dir, "renewed a managed client certificate");
    Ok(())
}
