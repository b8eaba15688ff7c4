//! Managed client certificates: files on this host that the member renews.
//!
//! The private key belongs to the application, and a renewal writes only the two public files. It is therefore a single
//! rename, and the service needs no privileges. Renewal stops when the certificate is revoked and pauses while the key file
//! is missing.
//!
//! If a way back has only missed a key, the member records it again. If a lockout has rejected the key or a way back has withheld
//! it, a thief may have it, so the member generates a new one.

use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::ca::{CaState, due_host_add};
use kvorum_member::MemberHandle;
use kvorum_member::duty::{Backoff, Duty, Failure, Needs};
use kvorum_member::internals::u64_prefix;
use kvorum_pki::secret_files::{self, PUBLIC_MODE};
use kvorum_pki::{CertificateChain, KeyPair, certificates_to_pem, csr};
use kvorum_proto::AuditOperation;
use kvorum_proto::kvorumpb::{
    AuditEvent, ClientKey, KeyHost, KeyRenewal, LastRecord, ManagedCertificate,
};
use kvorum_storage::data_dir::PKI;
use kvorum_telemetry::Condition;
use kvorum_types::Timestamp;
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use tokio::task::spawn_blocking;

use super::issue::{ClientCertificateOrder, audit};
use super::pki_dir::PkiDir;
use crate::handle::MemberCa as _;
use crate::key_store::{CaKeyStore, CaRequestError, MemberCertError, der};

/// Prefix of the files in `pki/`, one for each managed certificate.
const PREFIX: &str = "managed-";
/// Prefix of such files from an earlier member of this host, until the cluster has been checked for their keys.
const INHERITED_PREFIX: &str = "inherited-";
/// Bounds of the delay after a failed renewal. It is long because every attempt may add a certificate to the CA state.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(20);
const RETRY_DELAY_MAX: Duration = Duration::from_mins(10);

const RENEWAL_FAILED: Condition = Condition::new(
    CheckName::CertificateRenewal,
    CheckSeverity::Warning,
    "Renewal failed",
)
.with_link("View certificates", "/certificates");

/// Managed certificate with its settings.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Managed(pub(crate) ManagedCertificate);

/// What a managed certificate needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Due {
    Nothing,
    /// A certificate for the same key, which also records the key again if the cluster has lost it.
    Certificate,
    /// A new key with its certificate.
    Key,
}

impl Managed {
    /// Reads all managed certificates of a member.
    pub(crate) fn load_all(files: &PkiDir) -> Result<Vec<Self>, MemberCertError> {
        let load = |name: String| {
            let decoded = ManagedCertificate::decode(&files.read(&name)?.unwrap_or_default()[..]);
            decoded
                .map(Self)
                .map_err(|_| MemberCertError(format!("pki/{name} is corrupt: remove it")))
        };
        files.list(PREFIX)?.into_iter().map(load).collect()
    }

    /// Saves the settings, replacing any for the same directory and user.
    pub(crate) fn save(&self, files: &PkiDir) -> Result<(), MemberCertError> {
        files.write(&self.file_name(), &self.0.encode_to_vec())
    }

    /// Ends the renewals for this directory and user.
    pub(crate) fn forget(&self, files: &PkiDir) -> Result<(), MemberCertError> {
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
    pub(crate) fn install_roots(&self, ca_state: &CaState) -> Result<(), MemberCertError> {
        let roots: Vec<_> = ca_state.root_bundle().map(der).collect();
        self.update("ca.crt", &certificates_to_pem(&roots))
    }

    pub(crate) fn install(&self, chain: &CertificateChain) -> Result<(), MemberCertError> {
        self.update(&format!("{}.crt", self.0.user), &chain.to_pem())
    }

    pub(crate) fn record<'a>(
        &self,
        ca_state: &'a CaState,
    ) -> Result<Option<&'a ClientKey>, MemberCertError> {
        let digest = csr::key_sha256(&self.0.csr_der)?;
        Ok(ca_state.client_keys.get(&digest[..]))
    }

    /// Remembers what the cluster has on record about the key, if anything.
    pub(crate) fn observe(&mut self, ca_state: &CaState) -> Result<(), MemberCertError> {
        if let Some(record) = self.record(ca_state)? {
            self.0.key_id = record.series.clone();
            self.0.last_record = Some(LastRecord {
                serial: record.serial.clone(),
                issued_unix_s: record.issued_unix_s,
                access_epoch: ca_state.access_epoch(),
                is_revoked: ca_state.is_key_revoked(record) && !ca_state.is_withheld(record),
            });
        }
        Ok(())
    }

    /// Like [`Managed::observe`], and saves the result unless the certificate was replaced since it was loaded.
    fn observe_and_save(
        &mut self,
        ca_state: &CaState,
        files: &PkiDir,
    ) -> Result<(), MemberCertError> {
        let loaded = self.clone();
        self.observe(ca_state)?;

        if *self != loaded && Self::load_all(files)?.contains(&loaded) {
            self.save(files)?;
        }
        Ok(())
    }

    /// Updates the roots, and returns what is due. A renewal must never give back access that someone has ended, so the first
    /// row that applies decides:
    ///
    /// | Key file | Record in the cluster | Due |
    /// |---|---|---|
    /// | missing | any | nothing |
    /// | present | withheld, unless a lockout is in progress | key |
    /// | present | revoked | nothing |
    /// | present | valid, but the certificate file is old, unreadable, or from before a revocation by date | certificate |
    /// | present | valid | nothing |
    /// | present | lost, but last seen revoked; or the user is revoked; or a lockout is in progress | nothing |
    /// | present | lost in a lockout since it was last seen | key |
    /// | present | lost, and one of its serial numbers is revoked | nothing |
    /// | present | lost otherwise, as in a restore | certificate |
    pub(crate) fn check(&self, ca_state: &CaState, now: Timestamp) -> Result<Due, MemberCertError> {
        let dir = Path::new(&self.0.dir);
        let user = &self.0.user;
        let key = dir.join(format!("{user}.key")).symlink_metadata();
        if key.is_err_and(|error| error.kind() == ErrorKind::NotFound) {
            return Ok(Due::Nothing);
        }

        let record = match self.record(ca_state)? {
            Some(record) if ca_state.is_withheld(record) && !ca_state.is_locking_out() => {
                return Ok(Due::Key);
            }
            Some(record) if ca_state.is_key_revoked(record) => return Ok(Due::Nothing),
            Some(record) => record,
            None => return Ok(self.due_without_record(ca_state)),
        };
        self.install_roots(ca_state)?;

        // Other users may be able to write to the directory, so the file is trusted only to decide whether renewal is
        // due.
        let pem = secret_files::read_public(dir, &format!("{user}.crt")).unwrap_or_default();
        let is_current = CertificateChain::from_pem(&pem).is_ok_and(|chain| {
            !ca_state.is_due_for_renewal(record, chain.serial.as_bytes(), now.unix_s())
        });

        // If the cluster later loses the record, a certificate from before a revocation by date looks like one whose
        // access has ended.
        let predates_revocation = ca_state.is_revoked_by_date(user, record.issued_unix_s)
            && !ca_state.is_revoked_by_date(user, now.unix_s());
        Ok(if is_current && !predates_revocation {
            Due::Nothing
        } else {
            Due::Certificate
        })
    }

    fn due_without_record(&self, ca_state: &CaState) -> Due {
        let is_revoked = |serial| ca_state.is_serial_revoked(serial);

        // A lockout also revokes the managed keys that it rejects. Without a last record, that looks like any other revocation.
        let last = self.0.last_record.clone().unwrap_or(LastRecord {
            access_epoch: CaState::default().access_epoch(),
            is_revoked: is_revoked(&self.0.key_id),
            ..LastRecord::default()
        });
        let has_ended = last.is_revoked
            || ca_state.is_user_revoked(&self.0.user)
            || ca_state.is_revoked_by_date(&self.0.user, last.issued_unix_s);

        if has_ended || ca_state.is_locking_out() {
            Due::Nothing
        } else if last.access_epoch < ca_state.access_epoch() {
            Due::Key
        } else if is_revoked(&self.0.key_id) || is_revoked(&last.serial) {
            Due::Nothing
        } else {
            Due::Certificate
        }
    }

    /// Replaces the key file, which keeps its readers. The settings then describe the new key.
    pub(crate) fn replace_key(&mut self) -> Result<(), MemberCertError> {
        let ManagedCertificate { dir, user, .. } = &self.0;
        let key = KeyPair::generate()?;
        let written = secret_files::replace_secret(
            Path::new(dir),
            &format!("{user}.key"),
            key.to_pem().as_bytes(),
        );
        written.map_err(|error| {
            MemberCertError(format!(
                "a lockout or a restore has rejected the key of {user}, and the member cannot replace it ({error}): delete that file \
                 and, unless the configuration declares the application, repeat the command that created it"
            ))
        })?;

        self.0.csr_der = csr::create(&key)?.into();
        self.0.key_id = Bytes::new();
        Ok(())
    }

    /// Returns the order for the next certificate. Its grant is needed if the cluster has no record of the key.
    pub(crate) fn order(&self, hosts: Vec<KeyHost>) -> ClientCertificateOrder {
        ClientCertificateOrder {
            csr_der: self.0.csr_der.clone(),
            lifetime_s: self.0.lifetime_s,
            key: ClientKey {
                id: self.0.key_id.clone(),
                kind: self.0.kind,
                user: self.0.user.clone(),
                renewal: KeyRenewal::Managed.into(),
                hosts,
                ..ClientKey::default()
            },
            renews: Bytes::new(),
        }
    }
}

/// Returns `true` if the cluster has recorded the key of a signing request for this user, and has not revoked it.
pub(crate) fn is_recorded(ca_state: &CaState, csr_der: &[u8], user: &str) -> bool {
    let record = csr::key_sha256(csr_der)
        .ok()
        .and_then(|digest| ca_state.client_keys.get(&digest[..]));
    record.is_some_and(|key| key.user == user && !ca_state.is_key_revoked(key))
}

/// Copies the managed certificates from `old`, the files of this host's earlier member, to the one in `data_dir`, in place of any
/// for the same directory and user. Those that cannot be read are skipped, because the old files may be corrupt.
///
/// # Errors
/// Fails if `data_dir` cannot be written.
pub fn inherit_managed(old: &Path, data_dir: &Path) -> Result<(), MemberCertError> {
    let Ok(old) = PkiDir::open(&old.join(PKI)) else {
        return Ok(());
    };

    for prefix in [PREFIX, INHERITED_PREFIX] {
        for name in old.list(prefix).unwrap_or_default() {
            if let Ok(Some(content)) = old.read(&name) {
                let files = PkiDir::create(&data_dir.join(PKI))?;
                files.write(&name.replacen(prefix, INHERITED_PREFIX, 1), &content)?;
                files.remove(&name.replacen(prefix, PREFIX, 1))?;
            }
        }
    }
    Ok(())
}

/// Takes over the inherited keys that this cluster accepts or has withheld. A renewal of any other key would grant the
/// access that another site, or a revoked certificate, had.
fn adopt_inherited(files: &PkiDir, ca_state: &CaState) -> Result<(), MemberCertError> {
    for name in files.list(INHERITED_PREFIX)? {
        let decoded = ManagedCertificate::decode(&files.read(&name)?.unwrap_or_default()[..]);
        let managed = Managed(decoded.unwrap_or_default());
        let record = managed.record(ca_state).ok().flatten();
        let is_withheld = record.is_some_and(|key| ca_state.is_withheld(key));
        if is_withheld || is_recorded(ca_state, &managed.0.csr_der, &managed.0.user) {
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
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MemberCertError> + Send + 'static,
) -> Result<T, MemberCertError> {
    let result = spawn_blocking(work).await;
    result.map_err(|error| MemberCertError(error.to_string()))?
}

/// Renews the managed certificates.
pub(crate) struct ManagedRenewal {
    files: PkiDir,
    keys: Arc<CaKeyStore>,
    backoff: Backoff,
    /// State of the directories at the last step, while renewals fail.
    directories: Vec<Option<[u32; 3]>>,
}

impl ManagedRenewal {
    pub(crate) const fn new(files: PkiDir, keys: Arc<CaKeyStore>) -> Self {
        Self {
            files,
            keys,
            backoff: Backoff::new(RETRY_DELAY_MIN, RETRY_DELAY_MAX),
            directories: Vec::new(),
        }
    }

    /// Ends the delay after a failure if a directory has changed, because it may have been repaired.
    fn notice_repairs(&mut self, all: &[Managed]) {
        let before = std::mem::take(&mut self.directories);
        if self.backoff.is_failing() {
            self.directories = all.iter().map(directory_state).collect();
        }
        if !before.is_empty() && before != self.directories {
            self.backoff.retry_now();
        }
    }
}

impl Duty for ManagedRenewal {
    const NAME: &'static str = "renew a managed client certificate";
    const INTERVAL: Duration = Duration::from_secs(2);
    const NEEDS: Needs = Needs::Ready;
    const FAILS_AS: Condition = RENEWAL_FAILED;
    /// A rotation of the root can overtake an attempt.
    const GRACE: Duration = Duration::from_secs(30);

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        member.wait_for_cluster_key().await;
        let ca_state = member.ca().state();
        if !ca_state.is_initialized() {
            return Err(Failure::Postponed);
        }

        adopt_inherited(&self.files, &ca_state).map_err(Failure::error)?;
        let mut all = Managed::load_all(&self.files).map_err(Failure::error)?;

        // This continues between two attempts, because a lockout may delete a record soon after its revocation.
        let mut results = Vec::new();
        for managed in &mut all {
            let saved = managed.observe_and_save(&ca_state, &self.files);
            results.push(saved.map_err(Failure::error));
        }

        self.notice_repairs(&all);
        let renewals = renew_all(member, &self.keys, all);
        results.push(self.backoff.attempt(renewals).await);
        Failure::combine(results, "; ")
    }
}

async fn renew_all(
    member: &MemberHandle,
    keys: &CaKeyStore,
    all: Vec<Managed>,
) -> Result<(), Failure> {
    // Without the cluster key, an attempt issues nothing, so the next one need not wait.
    let lacks_key = member.awaits_cluster_key();

    let mut results = Vec::new();
    for managed in all {
        let renewed = renew(member, keys, managed).await;
        results.push(renewed.map_err(|error| Failure::from(error).expected_if(lacks_key)));
    }
    Failure::combine(results, "; ")
}

/// Returns the owner, the group, and the type and mode of a certificate's directory; `None` if it cannot be examined.
fn directory_state(managed: &Managed) -> Option<[u32; 3]> {
    let metadata = std::fs::metadata(&managed.0.dir).ok()?;
    Some([metadata.uid(), metadata.gid(), metadata.mode()])
}

async fn renew(
    handle: &MemberHandle,
    keys: &CaKeyStore,
    mut managed: Managed,
) -> Result<(), CaRequestError> {
    let ca = handle.ca();
    let ca_state = ca.state();
    let now = handle.time().now;

    let record = managed.record(&ca_state)?;
    let host_add = record.and_then(|record| due_host_add(record, ca.own_host()));
    if let Some(op) = host_add.filter(|_| !ca_state.is_locking_out()) {
        ca.propose_ca_change(op).await?;
    }

    let ManagedCertificate { user, dir, .. } = managed.0.clone();
    let (checked, state) = (managed.clone(), ca_state.clone());
    match blocking(move || checked.check(&state, now)).await? {
        Due::Nothing => {}
        Due::Certificate => {
            let order = managed.order(vec![ca.own_host()]);
            let chain = ca.issue_to_client(keys, &ca_state, order).await?;
            blocking(move || managed.install(&chain)).await?;
            tracing::info!(user, dir, "renewed a managed client certificate");
        }
        Due::Key => {
            let managed = blocking(move || managed.replace_key().map(|()| managed)).await?;
            let order = managed.order(vec![ca.own_host()]);
            ca.issue_managed(keys, &ca_state, order, &dir).await?;

            let event = AuditEvent {
                actor: format!("member {}", handle.identity().name),
                operation: AuditOperation::CertificateIssued.into(),
                result: "ok".to_owned(),
                detail: format!(
                    "for client {user} in {dir}, in place of a key that a lockout or a restore has rejected"
                ),
                ..AuditEvent::default()
            };
            audit(handle, event).await;
        }
    }
    Ok(())
}
