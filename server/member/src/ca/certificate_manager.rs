//! Background task that keeps the member's certificates valid.

use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::ca::{CaError, CaState, member_issuer_name, self_issuer};
use kvorum_core::{Error, MemberId};
use kvorum_pki::secret_files::PENDING_CA;
use kvorum_pki::{CertificateChain, TrustStore};
use kvorum_proto::kvorumpb::{
    CaInit, CertificateEntry, CertificateKind, MemberCaStatus, ca_op::Op,
};
use prost::Message as _;
use tokio::sync::mpsc;
use tokio::time::timeout;

use super::issue::listing;
use super::listener_tls::ListenerTlsConfigs;
use super::options::{CaOptions, CertUse, ROOT_USER};
use super::pki_dir::PkiDir;
use super::renewal::{ClusterView, MemberCerts, RenewalContext, is_of_issuer};
use super::rotation::Leader;
use super::{join_server, managed};
use crate::handle::MemberHandle;
use crate::inspect::notices::NoticeKind;
use crate::metrics::families::gauges;
use crate::peer::JoinAsk;
use crate::runtime::ca_key_store::{CaKeyStore, CaRequestError, MemberCertError};

/// Join requests that may wait for the task.
const JOINS_MAX: usize = 16;
/// Time limit of one reconciliation; it is then restarted with the newest CA state.
const LOOK_MAX: Duration = Duration::from_secs(2);
/// Time that a reconciliation waits for the read barrier while this member may be behind the cluster.
const CATCH_UP: Duration = Duration::from_millis(500);
/// Time after which a new leader knows which members it can reach.
const SETTLED: Duration = Duration::from_secs(5);
/// Interval between reconciliations, if nothing changes. In a rotation, other members wait for the reports of this one.
const PAUSE: Duration = Duration::from_secs(1);

/// Renews this member's certificates and reloads the TLS configuration of all listeners when the CA state changes.
pub struct CertificateManager {
    options: Arc<CaOptions>,
    files: PkiDir,
    pub(super) keys: Arc<CaKeyStore>,
    pub(super) own: MemberCerts,
    /// TLS configurations of all listeners, which follow the certificates.
    pub listeners: ListenerTlsConfigs,
    /// Set once this member has caught up with the cluster after its start.
    is_current: bool,
    /// Time at which this member was first seen as the leader.
    leads: Option<Instant>,
    /// Last logged error.
    told: Option<String>,
}

impl CertificateManager {
    /// Reads the files in `pki/` and creates the TLS configuration of all listeners.
    pub fn open(options: CaOptions) -> Result<Self, MemberCertError> {
        let files = PkiDir::open(&options.pki_dir)?;
        let keys = CaKeyStore {
            serves_clients: options.serves_clients,
            ..files.keys(options.lives)?
        };
        let own = MemberCerts::load(&files)?;
        let trust = Arc::new(TrustStore::new(keys.domain, files.roots()?));
        Ok(Self {
            listeners: ListenerTlsConfigs::new(&own, trust, &options)?,
            options: Arc::new(options),
            files,
            keys: Arc::new(keys),
            own,
            is_current: false,
            leads: None,
            told: None,
        })
    }

    /// Returns the clock of the listeners, which the peer transport must share.
    #[must_use]
    pub fn clock(&self) -> &crate::clocks::wall::WallClock {
        &self.options.clock
    }

    /// Starts the task on its own thread. It runs until the member stops.
    pub fn run(self, handle: MemberHandle) -> io::Result<()> {
        // Set once, as a member has one certificate manager.
        let _set = handle.shared.ca_keys.set(self.keys.clone());
        let (asks, asked) = mpsc::channel(JOINS_MAX);
        handle.shared.peers.serve_joins(asks);
        self.publish_validity(&handle);

        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let thread = std::thread::Builder::new().name("trust".into());
        let running = thread.spawn(move || runtime.block_on(self.keep(handle, asked)));
        running.map(drop)
    }

    async fn keep(mut self, handle: MemberHandle, mut asked: mpsc::Receiver<JoinAsk>) {
        let expiry = gauges(
            handle.registry(),
            "kvorum_certificate_expiry_seconds",
            "When the certificates of this member end, seconds since 1970.",
            &["certificate"],
        );

        let client_expiry = gauges(
            handle.registry(),
            "kvorum_client_certificate_expiry_seconds",
            "When the first certificate expires that a user has presented to this member within a day, seconds since 1970.",
            &["user"],
        );
        tokio::spawn(managed::keep_renewed(
            handle.clone(),
            self.files.clone(),
            self.keys.clone(),
        ));

        let mut carried = tokio::spawn(handle.run());
        let mut changes = handle.shared.trust.subscribe();
        loop {
            changes.mark_unchanged();
            // The time limit keeps a slow cluster from delaying new revocations.
            if let Ok(result) = timeout(LOOK_MAX, self.reconcile(&handle)).await {
                self.log_error(result.err());
            }

            self.own.report_expiry(&expiry, &self.options);
            let seen = &self.listeners.authenticator.seen;
            let expiring =
                seen.report_expiry(&handle.ca_state(), handle.time().now_s(), &client_expiry);
            handle
                .notices()
                .set(NoticeKind::ClientCertificates, expiring);

            tokio::select! {
                // Ends when the member stops.
                _ = &mut carried => return,
                Some(ask) = asked.recv() => {
                    tokio::spawn(join_server::answer(handle.clone(), ask));
                }
                changed = changes.changed() => if changed.is_err() { return },
                () = tokio::time::sleep(PAUSE) => {}
            }
        }
    }

    /// Logs an error once, unless the next check may be without it.
    fn log_error(&mut self, error: Option<CaRequestError>) {
        let lasting = error.filter(|error| match error {
            // Another member was faster.
            CaRequestError::Refused(Error::Ca(CaError::VersionMismatch | CaError::Exists)) => false,
            CaRequestError::Refused(error) => !error.is_temporary(),
            _ => true,
        });
        let text = lasting.map(|error| error.to_string());
        if text.is_some() && text != self.told {
            tracing::error!(error = text, "the certificates could not be updated");
        }

        self.told = text;
    }

    /// Brings certificates, listeners and rotation up to date.
    async fn reconcile(&mut self, handle: &MemberHandle) -> Result<(), CaRequestError> {
        if !self.is_current {
            // At its start a member's CA state may be older than its certificates.
            let current = timeout(CATCH_UP, handle.read_barrier()).await;
            self.is_current = matches!(current, Ok(Ok(())));
        }

        let state = handle.ca_state();
        let trust = &*state;
        if !trust.is_initialized() {
            return self.init_ca(handle).await;
        }
        if trust.trust_domain()[..] != self.keys.domain.0 {
            let text = "it belongs to another cluster; see pki/domain";
            return Err(MemberCertError::damaged_state(text).into());
        }

        let members = handle.members();
        let view = ClusterView {
            trust,
            time: handle.time(),
            member_name: &handle.identity().name,
            members: &members,
            is_current: self.is_current,
        };

        // If renewal fails, as on a full disk, reports and rotation must still go on.
        let renewed = self.renew(&view);
        self.publish_validity(handle);
        let reported = propose_all(handle, self.reports(&view)).await;

        if handle.leads() {
            self.lead(handle, &view).await?
        } else {
            self.leads = None
        }

        reported?;
        Ok(renewed?)
    }

    /// Renews the certificates that are due, and updates listeners and files.
    pub(super) fn renew(&mut self, view: &ClusterView<'_>) -> Result<(), MemberCertError> {
        let context = RenewalContext {
            keys: &self.keys,
            options: &self.options,
            view,
        };
        let renewed = self.own.renew(&context, &self.files);
        self.put_into_effect(view.trust)?;
        self.files.remove(PENDING_CA)?;
        renewed
    }

    /// Lets the readiness probe know the certificate that clients see.
    fn publish_validity(&self, handle: &MemberHandle) {
        if self.options.serves_clients {
            handle.set_server_certificate(self.own.node().chain.validity);
        }
    }

    /// Proposes the leader's next step, if one is due.
    async fn lead(
        &mut self,
        handle: &MemberHandle,
        view: &ClusterView<'_>,
    ) -> Result<(), CaRequestError> {
        let leader = Leader {
            knows_reachable: self.leads.get_or_insert_with(Instant::now).elapsed() >= SETTLED,
            keys: &self.keys,
            view,
            level: handle.feature_level().level,
            unreachable: &handle.unreachable_members(),
        };
        if let Some((change, step)) = leader.next_step()? {
            handle.propose_ca_op(change).await?;
            tracing::info!(step, "changed the certificate authority");
        }

        Ok(())
    }

    /// Proposes the CA in `pki/` as that of the new cluster.
    async fn init_ca(&self, handle: &MemberHandle) -> Result<(), CaRequestError> {
        let Some(founding) = self.files.read(PENDING_CA)? else {
            // Another member may be creating the CA.
            if !(self.is_current && handle.leads()) {
                return Ok(());
            }
            return Err(MemberCertError::damaged_state(
                "it contains no certificate authority, and there is no file pki/founding to create one from; were these \
                 files copied beside a restored snapshot? `kvorum snapshot restore --pki-dir` keeps the certificate \
                 authority",
            )
            .into());
        };

        let init = CaInit::decode(&founding[..]);
        let init =
            init.map_err(|_| MemberCertError::damaged_state("pki/founding cannot be read"))?;
        handle.trust_change(Op::Init(init)).await?;
        tracing::info!(domain = %self.keys.domain, "created the certificate authority of this cluster");
        Ok(())
    }

    /// Updates listeners and files after a renewal or a change of the CA state.
    fn put_into_effect(&mut self, trust: &CaState) -> Result<(), MemberCertError> {
        let accepted = Arc::new(self.keys.trust_store(trust));
        if self.own.is_renewed || *self.listeners.trust.borrow() != accepted {
            self.listeners.replace(&self.own, &accepted)?;
            self.own.is_renewed = false;
        }

        let statuses = trust.member_statuses.values();
        let newest = statuses.map(|status| (MemberId(status.member_id), status.serial.to_vec()));
        self.listeners.peer.note_newest(newest.collect());
        if self.files.roots().ok().as_ref() != Some(&accepted.roots) {
            self.files.write_roots(&accepted.roots)?;
        }

        Ok(())
    }

    /// Returns the reports that the cluster lacks: the roots and certificates that this member and its clients use.
    pub(super) fn reports(&self, view: &ClusterView<'_>) -> Vec<Op> {
        // Do not report an outdated CA state.
        if !view.is_current {
            return Vec::new();
        }

        let trust = view.trust;
        let chain = &self.own.node().chain;
        let status = MemberCaStatus {
            member_id: self.options.member_id.0,
            bundle: trust.bundle_version(),
            root: root_of(trust, chain),
            serial: chain.serial.as_bytes().to_vec().into(),
            not_after_unix_s: chain.validity.not_after_unix,
        };
        let is_new = trust.member_statuses.get(&self.options.member_id) != Some(&status);

        let status = is_new.then_some(Op::Ack(status));
        let seen = self.listeners.authenticator.seen.report_old_root(trust);
        [status, self.admin_listing(view), seen]
            .into_iter()
            .flatten()
            .collect()
    }

    /// Returns the listing of this member's administrator certificate, without which it could not be revoked.
    fn admin_listing(&self, view: &ClusterView<'_>) -> Option<Op> {
        let trust = view.trust;
        let chain = &self.own.get(CertUse::Admin)?.chain;
        let is_listed = trust.certificates.contains_key(chain.serial.as_bytes());
        if is_listed || chain.validity.not_after_unix <= view.time.now_s() {
            return None;
        }

        let own = self.options.member_id;
        let earlier = trust.certificates.values();
        let earlier = earlier.filter(|c| self_issuer(c) == Some(own));
        let entry = CertificateEntry {
            kind: CertificateKind::Admin.into(),
            subject: ROOT_USER.to_owned(),
            root: root_of(trust, chain),
            replaces: earlier.map(|c| c.serial.clone()).take(64).collect(),
            issued_by: member_issuer_name(own),
            ..CertificateEntry::default()
        };
        Some(listing(chain, entry))
    }
}

async fn propose_all(handle: &MemberHandle, ops: Vec<Op>) -> Result<(), Error> {
    for op in ops {
        handle.trust_change(op).await?;
    }
    Ok(())
}

/// Returns the id of the root whose issuing certificate signed a chain; 0 if the root is no longer known.
fn root_of(trust: &CaState, chain: &CertificateChain) -> u64 {
    match (trust.issuer(), trust.rotation()) {
        (Some(issuer), _) if is_of_issuer(trust, chain) => issuer.root,
        (_, Some(rotation)) => rotation.old_root,
        _ => 0,
    }
}
