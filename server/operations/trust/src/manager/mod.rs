//! This member's certificates, and the TLS configurations that follow from them and from the CA state.
//!
//! `reconciliation` keeps them current, `reports` tells the cluster about them, `expiry` warns before they end, and
//! `findings` names the clients that need an administrator's decision.

mod catch_up;
mod expiry;
mod findings;
mod reconciliation;
mod reports;

use std::io;
use std::sync::Arc;

use kvorum_core::MemberId;
use kvorum_core::ca::CaState;
use kvorum_member::{MemberHandle, duty};
use kvorum_peer::HostRequest;
use kvorum_pki::TrustStore;
use kvorum_pki::secret_files::PENDING_CA;
use tokio::sync::mpsc;

use crate::certificates::listener_tls::ListenerTlsConfigs;
use crate::certificates::managed::ManagedRenewal;
use crate::certificates::options::CaOptions;
use crate::certificates::pki_dir::PkiDir;
use crate::certificates::renewal::{ClusterView, MemberCerts, RenewalContext};
use crate::formation::{FormerMembersWatch, OwnState, SplitBrainWatch};
use crate::handle::MemberCa as _;
use crate::key_store::{CaKeyStore, MemberCertError, der};
use crate::{formation, join};
use reconciliation::Reconciliation;

/// Maximum number of queued join requests.
const JOIN_QUEUE_LEN: usize = 16;

/// Renews this member's certificates and reloads the TLS configuration of all listeners when the CA state changes.
pub struct CertificateManager {
    options: Arc<CaOptions>,
    files: PkiDir,
    pub(super) keys: Arc<CaKeyStore>,
    pub(super) certs: MemberCerts,
    /// TLS configurations of all listeners, updated whenever the certificates change.
    pub listeners: ListenerTlsConfigs,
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
        })
    }

    /// Returns the clock of the listeners, which the peer transport must share.
    #[must_use]
    pub fn clock(&self) -> &kvorum_peer::WallClock {
        &self.options.clock
    }

    /// Starts the background work on its own thread. It runs until the member stops.
    pub fn run(mut self, handle: MemberHandle) -> io::Result<()> {
        handle.set_key_source(self.keys.clone());
        let (join_sender, join_requests) = mpsc::channel(JOIN_QUEUE_LEN);
        handle.transport().serve_joins(join_sender);
        self.publish_validity(&handle);
        self.listeners.authenticator.follow(handle.watch_ca_state());

        // The files have no revocations, and the first reconciliation waits for the cluster.
        let ca_state = handle.ca().state();
        if ca_state.trust_domain()[..] == self.keys.domain.0
            && let Err(error) = self.apply_tls_config(&ca_state)
        {
            tracing::error!(%error, "failed to update certificates");
        }

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new().name("trust".into());
        let running =
            thread.spawn(move || runtime.block_on(run_duties(self, handle, join_requests)));
        running.map(drop)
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
}

/// Runs the background work of the cluster CA until the member stops.
async fn run_duties(
    manager: CertificateManager,
    member: MemberHandle,
    join_requests: mpsc::Receiver<HostRequest>,
) {
    let own = OwnState::new(member.clone());
    let renewal = ManagedRenewal::new(manager.files.clone(), manager.keys.clone());
    let reconciliation = Reconciliation::new(manager, &member);

    tokio::spawn(duty::run(member.clone(), reconciliation));
    tokio::spawn(duty::run(member.clone(), renewal));
    tokio::spawn(duty::run(member.clone(), SplitBrainWatch::new(own.clone())));
    tokio::spawn(duty::run(member.clone(), FormerMembersWatch(own.clone())));
    tokio::spawn(serve_hosts(member.clone(), own, join_requests));
    member.run().await;
}

/// Responds to hosts that are not members.
async fn serve_hosts(
    handle: MemberHandle,
    own: OwnState,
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
