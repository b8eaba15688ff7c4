//! Background task that keeps the member's certificates valid.

mod catch_up;

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use catch_up::CatchUp;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_core::ca::{CaError, CaState};
use kvorum_core::{Error, MemberId};
use kvorum_member::MemberHandle;
use kvorum_peer::HostRequest;
use kvorum_pki::secret_files::{CLUSTER_KEY, PENDING_CA};
use kvorum_pki::{CertificateChain, TrustStore};
use kvorum_proto::kvorumpb::ca_op::Op;
use kvorum_proto::kvorumpb::client_key::IssuedBy;
use kvorum_proto::kvorumpb::{
    CaInit, CertificateKind, ClientKey, KeyHost, KeyRenewal, MemberCaStatus,
};
use kvorum_telemetry::Condition;
use kvorum_telemetry::metrics::families::gauges;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

use crate::certificates::issue::record_op;
use crate::certificates::listener_tls::ListenerTlsConfigs;
use crate::certificates::managed;
use crate::certificates::options::{CaOptions, CertUse, ROOT_USER};
use crate::certificates::pki_dir::PkiDir;
use crate::certificates::renewal::{ClusterView, MemberCerts, RenewalContext, is_of_issuer};
use crate::certificates::rotation::Leader;
use crate::handle::MemberCa as _;
use crate::key_store::{CaKeyStore, CaRequestError, MemberCertError, der, key_digest};
use crate::{formation, join};

/// Maximum number of queued join requests.
const JOIN_QUEUE_LEN: usize = 16;
/// Timeout for one reconciliation, after which it restarts with the latest CA state.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time for confirming that this member is current before it warns of a client.
const CONFIRM_TIMEOUT: Duration = Duration::from_secs(1);
/// Time that a new leader needs to learn which members are reachable.
const LEADER_SETTLE_TIME: Duration = Duration::from_secs(5);
/// Reconciliation interval when nothing changes. During a rotation, other members wait for this member's reports.
const RECONCILE_INTERVAL: Duration = Duration::from_secs(1);

const RENEWAL_OVERDUE: Condition = Condition::new(
    CheckName::CertificateRenewal,
    CheckSeverity::Warning,
    "Renewal overdue",
)
.with_link("View certificates", "/certificates");
const CLIENT_ACCESS_ENDS: Condition = Condition::new(
    CheckName::ClientCertificate,
    CheckSeverity::Warning,
    "Certificate expires",
)
.with_link("View certificates", "/certificates");

/// Renews this member's certificates and reloads the TLS configuration of all listeners when the CA state changes.
pub struct CertificateManager {
    options: Arc<CaOptions>,
    files: PkiDir,
    pub(super) keys: Arc<CaKeyStore>,
    pub(super) certs: MemberCerts,
    /// TLS configurations of all listeners, updated whenever the certificates change.
    pub listeners: ListenerTlsConfigs,
    /// Whether this member has caught up with the cluster since startup.
    is_current: bool,
    /// When this member was first observed to be the leader.
    leader_since: Option<Instant>,
    /// Envelope of the cluster key that this process has saved last.
    envelope: Bytes,
    /// Last logged error.
    last_error: Option<String>,
}

impl CertificateManager {
    /// Reads the files in `pki/` and creates the TLS configuration of all listeners.
    pub fn open(options: CaOptions) -> Result<Self, MemberCertError> {
        let files = PkiDir::open(&options.pki_dir)?;
        let keys = CaKeyStore {
            serves_clients: options.serves_clients,
            ..files.keys(options.lifetimes)?
        };
        let certs = MemberCerts::load(&files)?;
        let mut trust_store = TrustStore::new(keys.domain, files.roots()?);
        trust_store.catch_up_with(&certs.node().chain);
        Ok(Self {
            listeners: ListenerTlsConfigs::new(&certs, Arc::new(trust_store), &options)?,
            options: Arc::new(options),
            files,
            keys: Arc::new(keys),
            certs,
            is_current: false,
            leader_since: None,
            envelope: Bytes::new(),
            last_error: None,
        })
    }

    /// Returns the clock of the listeners, which the peer transport must share.
    #[must_use]
    pub fn clock(&self) -> &kvorum_peer::WallClock {
        &self.options.clock
    }

    /// Starts the task on its own thread. It runs until the member stops.
    pub fn run(mut self, handle: MemberHandle) -> io::Result<()> {
        handle.set_key_source(self.keys.clone());
        let (join_sender, join_requests) = mpsc::channel(JOIN_QUEUE_LEN);
        handle.transport().serve_joins(join_sender);
        self.publish_validity(&handle);

        // The files have neither revocations nor the keys of clients, and the first reconciliation waits for
        // the cluster.
        let ca_state = handle.ca().state();
        if ca_state.trust_domain()[..] == self.keys.domain.0 {
            let applied = self.apply_tls_config(&ca_state);
            self.log_error(applied.err().map(CaRequestError::from));
        }

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new().name("trust".into());
        let running = thread.spawn(move || runtime.block_on(self.run_loop(handle, join_requests)));
        running.map(drop)
    }

    async fn run_loop(mut self, handle: MemberHandle, join_requests: mpsc::Receiver<HostRequest>) {
        let expiry = gauges(
            handle.registry(),
            "kvorum_certificate_expiry_timestamp_seconds",
            "Expiry time of this member's certificates, in seconds since the Unix epoch.",
            &["certificate"],
        );

        let client_expiry = gauges(
            handle.registry(),
            "kvorum_client_certificate_expiry_timestamp_seconds",
            "Earliest end of access among the certificates with which a user connected to this member in the last day, in seconds since the Unix epoch.",
            &["user"],
        );
        tokio::spawn(managed::renewal_loop(
            handle.clone(),
            self.files.clone(),
            self.keys.clone(),
        ));
        // Separate from the loop below, in which each reconciliation waits for a quorum.
        let own = formation::OwnState::new(handle.clone());
        tokio::spawn(serve_hosts(handle.clone(), own.clone(), join_requests));
        tokio::spawn(formation::watch_for_split_brain(own.clone()));
        tokio::spawn(formation::watch_former_members(own));

        let mut member_task = tokio::spawn(handle.run());
        let mut changes = handle.watch_ca_state();
        let mut catch_up = CatchUp::start(handle.clone());
        loop {
            // After a restart, the CA state may be older than the certificates on disk.
            self.is_current = catch_up.wait_briefly().await;

            changes.mark_unchanged();
            // The timeout keeps a slow cluster from delaying new revocations.
            if let Ok(result) = timeout(RECONCILE_TIMEOUT, self.reconcile(&handle)).await {
                self.log_error(result.err());
            }

            // The renewal of the administrator certificate waits until this member has caught up.
            let overdue = self
                .certs
                .report_expiry(&expiry, &self.options)
                .filter(|_| self.is_current);
            handle.local_checks().set(RENEWAL_OVERDUE, overdue);

            let in_use = &self.listeners.authenticator.in_use;
            let expiring =
                || in_use.report_expiry(&handle.ca().state(), handle.time().now, &client_expiry);
            // To a member that is joining, cut off or behind, new keys look forged and renewed ones expired.
            if expiring().is_none() {
                handle.local_checks().set(CLIENT_ACCESS_ENDS, None);
            } else if timeout(CONFIRM_TIMEOUT, handle.read_barrier()).await == Ok(Ok(())) {
                handle.local_checks().set(CLIENT_ACCESS_ENDS, expiring());
            }

            tokio::select! {
                // Completes when the member stops.
                _ = &mut member_task => return,
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(RECONCILE_INTERVAL) => {}
            }
        }
    }

    /// Logs an error unless it is transient or was just logged.
    fn log_error(&mut self, error: Option<CaRequestError>) {
        let persistent = error.filter(|error| match error {
            // Another member won the race.
            CaRequestError::Rejected(Error::Ca(
                CaError::VersionMismatch | CaError::Exists | CaError::LockoutInProgress,
            )) => false,
            CaRequestError::Rejected(error) => !error.is_temporary(),
            _ => true,
        });
        let text = persistent.map(|error| error.to_string());
        if text.is_some() && text != self.last_error {
            tracing::error!(error = text, "failed to update certificates");
        }

        self.last_error = text;
    }

    /// Brings certificates, listeners and rotation up to date.
    async fn reconcile(&mut self, handle: &MemberHandle) -> Result<(), CaRequestError> {
        let state = handle.ca().state();
        let ca_state = &*state;
        if !ca_state.is_initialized() {
            return self.init_ca(handle).await;
        }
        if ca_state.trust_domain()[..] != self.keys.domain.0 {
            let text = "it belongs to another cluster; see pki/domain";
            return Err(MemberCertError::corrupt_state(text).into());
        }

        let members = handle.members();
        let view = ClusterView {
            ca_state,
            time: handle.time(),
            member_name: &handle.identity().name,
            members: &members,
            is_current: self.is_current,
        };

        // Reports and rotation must continue even if renewal fails, for example on a full disk.
        let renewed = self.renew(&view);
        self.publish_validity(handle);
        let reported = handle.ca().propose_all(self.reports(&view)).await;

        let saved = self.save_envelope(handle, ca_state);
        if self.is_current {
            handle
                .ca()
                .run_key_step(&self.keys, &handle.ca().state())
                .await?;
        }
        if handle.is_leader() {
            self.run_leader_step(handle, &view).await?
        } else {
            self.leader_since = None
        }

        reported?;
        Ok(renewed.and(saved)?)
    }

    /// Saves a new envelope of the cluster key. A restore needs it for snapshots from before this member joined.
    fn save_envelope(
        &mut self,
        handle: &MemberHandle,
        ca_state: &CaState,
    ) -> Result<(), MemberCertError> {
        let envelope = self.keys.envelope(ca_state);
        let Some(envelope) = envelope.filter(|new| **new != self.envelope && self.is_current)
        else {
            return Ok(());
        };

        // Secret settings may have become readable.
        handle.settings().notify();
        self.files.write(CLUSTER_KEY, envelope)?;
        self.envelope = envelope.clone();
        Ok(())
    }

    /// Renews the certificates that are due, and updates listeners and files.
    pub(super) fn renew(&mut self, view: &ClusterView<'_>) -> Result<(), MemberCertError> {
        let context = RenewalContext {
            keys: &self.keys,
            options: &self.options,
            view,
        };
        let renewed = self.certs.renew(&context, &self.files);
        self.apply_tls_config(view.ca_state)?;
        self.files.remove(PENDING_CA)?;
        renewed
    }

    /// Publishes the validity of the client-facing certificate for the readiness probe.
    fn publish_validity(&self, handle: &MemberHandle) {
        if self.options.serves_clients {
            handle.set_server_certificate(self.certs.node().chain.validity);
        }
    }

    /// Proposes the leader's next step, if one is due.
    async fn run_leader_step(
        &mut self,
        handle: &MemberHandle,
        view: &ClusterView<'_>,
    ) -> Result<(), CaRequestError> {
        let leader = Leader {
            knows_reachable: self.leader_since.get_or_insert_with(Instant::now).elapsed()
                >= LEADER_SETTLE_TIME,
            keys: &self.keys,
            view,
            unreachable: &handle.cluster().unreachable_members(),
        };
        if let Some((change, step)) = leader.next_step()? {
            handle.ca().propose_ca_op(change).await?;
            tracing::info!(step, "updated the certificate authority");
        }

        Ok(())
    }

    /// Proposes the pending CA in `pki/` as the new cluster's CA.
    async fn init_ca(&self, handle: &MemberHandle) -> Result<(), CaRequestError> {
        let Some(pending) = self.files.read(PENDING_CA)? else {
            // Another member may be creating the CA.
            if !(self.is_current && handle.is_leader()) {
                return Ok(());
            }
            return Err(MemberCertError::corrupt_state(
                "it contains no certificate authority, and pki/pending-ca is missing; if these files were copied next \
                 to a restored snapshot, use `kvorum restore --pki-dir` to keep the certificate authority",
            )
            .into());
        };

        let init = CaInit::decode(&pending[..])
            .map_err(|_| MemberCertError::corrupt_state("pki/pending-ca is unreadable"))?;
        handle.ca().propose_ca_change(Op::Init(init)).await?;
        tracing::info!(domain = %self.keys.domain, "replicated the cluster CA");
        Ok(())
    }

    /// Updates listeners and files after a renewal or a change of the CA state.
    fn apply_tls_config(&mut self, ca_state: &CaState) -> Result<(), MemberCertError> {
        let mut trust_store = self.keys.trust_store(ca_state);
        trust_store.catch_up_with(&self.certs.node().chain);
        let trust_store = Arc::new(trust_store);
        if self.certs.is_renewed || *self.listeners.trust.borrow() != trust_store {
            self.listeners.replace(&self.certs, &trust_store)?;
        }
        if self.certs.is_renewed {
            self.listeners.peer.move_streams();
            self.certs.is_renewed = false;
        }

        let statuses = ca_state.member_statuses.values();
        let latest = statuses.map(|status| (MemberId(status.member_id), status.serial.to_vec()));
        self.listeners.peer.set_latest_serials(latest.collect());
        let roots: Vec<_> = ca_state.root_bundle().map(der).collect();
        if self.files.roots().ok().as_ref() != Some(&roots) {
            self.files.write_roots(&roots)?;
        }

        Ok(())
    }

    /// Returns the reports not yet in the CA state: the roots and certificates that this member uses.
    pub(super) fn reports(&self, view: &ClusterView<'_>) -> Vec<Op> {
        // Do not report an outdated CA state.
        if !view.is_current {
            return Vec::new();
        }

        let ca_state = view.ca_state;
        let chain = &self.certs.node().chain;
        let secret_id = self
            .listeners
            .peer
            .formation()
            .and_then(|options| options.secret_id())
            .map(Vec::from);
        let status = MemberCaStatus {
            member_id: self.options.member_id.0,
            bundle_version: ca_state.bundle_version(),
            root: root_of(ca_state, chain),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after.unix_s(),
            names: self.options.names.clone(),
            key_sha256: key_digest(chain),
            public_key: self.keys.public_key(),
            member_name: view.member_name.to_owned(),
            bootstrap_secret_id: secret_id.unwrap_or_default().into(),
        };
        let is_new = ca_state.member_statuses.get(&self.options.member_id) != Some(&status);

        let status = is_new.then_some(Op::MemberStatus(status));
        [status, self.admin_certificate_record(view)]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the operation that records this member's administrator certificate, so that it can be revoked.
    fn admin_certificate_record(&self, view: &ClusterView<'_>) -> Option<Op> {
        let ca_state = view.ca_state;
        let chain = &self.certs.get(CertUse::Admin)?.chain;
        let is_listed = ca_state.client_keys.contains_key(&key_digest(chain));
        if is_listed || chain.validity.not_after <= view.time.now {
            return None;
        }

        let key = ClientKey {
            kind: CertificateKind::Admin.into(),
            user: ROOT_USER.to_owned(),
            issued_by: Some(IssuedBy::Member(self.options.member_id.0)),
            renewal: KeyRenewal::None.into(),
            hosts: vec![KeyHost {
                member_name: view.member_name.to_owned(),
                member_id: self.options.member_id.0,
            }],
            root: root_of(ca_state, chain),
            ..ClientKey::default()
        };
        Some(record_op(chain, key, Bytes::new()))
    }
}

/// Responds to hosts that are not members.
async fn serve_hosts(
    handle: MemberHandle,
    own: formation::OwnState,
    mut requests: mpsc::Receiver<HostRequest>,
) {
    while let Some(request) = requests.recv().await {
        let (handle, own) = (handle.clone(), own.clone());
        match request {
            HostRequest::Join(request) => tokio::spawn(join::server::handle_join(handle, request)),
            HostRequest::Formation(request) => tokio::spawn(formation::respond(own, request)),
            HostRequest::Rival(request) => tokio::spawn(formation::respond_to_rival(own, request)),
        };
    }
}

/// Returns the ID of the root above a chain's issuing CA, or 0 if that root is no longer known.
fn root_of(ca_state: &CaState, chain: &CertificateChain) -> u64 {
    match (ca_state.issuer(), ca_state.rotation()) {
        (Some(issuer), _) if is_of_issuer(ca_state, chain) => issuer.root,
        (_, Some(rotation)) => rotation.old_root,
        _ => 0,
    }
}
