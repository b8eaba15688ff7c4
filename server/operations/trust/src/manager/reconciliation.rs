//! Follows the CA state: renews this member's certificates, saves its cluster key, and takes the steps that are its turn.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::ca::CaState;
use kvorum_member::MemberHandle;
use kvorum_member::duty::{self, Duty, Failure, Needs};
use kvorum_pki::secret_files::{CLUSTER_KEY, PENDING_CA};
use kvorum_proto::kvorumpb::CaInit;
use kvorum_proto::kvorumpb::ca_op::Op;
use prost::Message as _;
use tokio::sync::watch;
use tokio::time::timeout;

use super::CertificateManager;
use super::catch_up::CatchUp;
use super::expiry::ExpiryReport;
use super::findings;
use crate::certificates::renewal::ClusterView;
use crate::certificates::rotation::Leader;
use crate::handle::MemberCa as _;
use crate::key_store::{CaRequestError, MemberCertError};

/// Timeout for one reconciliation, after which it restarts with the latest CA state.
const RECONCILE_TIMEOUT: Duration = Duration::from_secs(2);
/// Time that a new leader needs to learn which members are reachable.
const LEADER_SETTLE_TIME: Duration = Duration::from_secs(5);

pub(super) struct Reconciliation {
    manager: CertificateManager,
    changes: watch::Receiver<Arc<CaState>>,
    catch_up: CatchUp,
    /// Whether this member has caught up with the cluster since startup.
    is_current: bool,
    /// When this member was first observed to be the leader.
    leader_since: Option<Instant>,
    /// Envelope of the cluster key that this process has saved last.
    envelope: Bytes,
    expiry: ExpiryReport,
}

impl Duty for Reconciliation {
    const NAME: &'static str = "update certificates";
    /// During a rotation, other members wait for this member's reports.
    const INTERVAL: Duration = Duration::from_secs(1);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        // After a restart, the CA state may be older than the certificates on disk.
        self.is_current = self.catch_up.wait_briefly().await;
        self.changes.mark_unchanged();

        // The timeout keeps a slow cluster from delaying new revocations.
        let reconciled = timeout(RECONCILE_TIMEOUT, self.reconcile(member)).await;
        self.expiry
            .update(member, &self.manager, self.is_current)
            .await;
        let sightings = &self.manager.listeners.authenticator.sightings;
        let listed = findings::update(member, sightings).await;
        reconciled.map_err(|_| Failure::transient("the cluster has not responded in time"))??;
        listed?;

        // The member's requests wait for the cluster key, so it must not stay away unnoticed.
        if self.is_current && member.awaits_cluster_key() {
            let saved = self.manager.keys.cluster_key(&member.ca_state());
            saved.map_err(Failure::transient)?;
        }
        Ok(())
    }

    async fn woken(&mut self, _member: &MemberHandle) {
        duty::changed(&mut self.changes).await;
    }
}

impl Reconciliation {
    pub(super) fn new(manager: CertificateManager, member: &MemberHandle) -> Self {
        Self {
            manager,
            changes: member.watch_ca_state(),
            catch_up: CatchUp::start(member.clone()),
            is_current: false,
            leader_since: None,
            envelope: Bytes::new(),
            expiry: ExpiryReport::new(member),
        }
    }

    /// Brings certificates, listeners and rotation up to date.
    async fn reconcile(&mut self, handle: &MemberHandle) -> Result<(), CaRequestError> {
        let state = handle.ca().state();
        let ca_state = &*state;
        if !ca_state.is_initialized() {
            return self.init_ca(handle).await;
        }
        if ca_state.trust_domain()[..] != self.manager.keys.domain.0 {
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
        let renewed = self.manager.renew(&view);
        self.manager.publish_validity(handle);
        let reported = handle.ca().propose_all(self.manager.reports(&view)).await;

        let saved = self.save_envelope(handle, ca_state);
        if self.is_current {
            handle
                .ca()
                .run_key_step(&self.manager.keys, &handle.ca().state())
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
        let envelope = self.manager.keys.envelope(ca_state);
        let Some(envelope) = envelope.filter(|new| **new != self.envelope && self.is_current)
        else {
            return Ok(());
        };

        // Secret settings may have become readable.
        handle.settings().notify();
        self.manager.files.write(CLUSTER_KEY, envelope)?;
        self.envelope = envelope.clone();
        Ok(())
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
            keys: &self.manager.keys,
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
        let Some(pending) = self.manager.files.read(PENDING_CA)? else {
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
        tracing::info!(domain = %self.manager.keys.domain, "replicated the cluster CA");
        Ok(())
    }
}
