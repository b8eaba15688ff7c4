//! Request API of a running member, used by all listeners.

mod cluster_key;
pub(crate) mod liveness;
mod memory;
mod metrics;

use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::backend::BackendError;
use kvorum_core::ca::CaState;
use kvorum_core::watch::{HistoryPage, HistoryReader as _, WatchResponseHeader};
use kvorum_core::{Error, MemberId, Term};
use kvorum_peer::{ClusterTime, IncomingRequest, PeerStatus, Peers, WallClock};
use kvorum_pki::Validity;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::PeerReplaceRequest;
use kvorum_telemetry::{LocalChecks, MemberStatus};
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;

use crate::exit_reason::ExitReason;
use crate::identity::MemberIdentity;
use crate::options::MemberOptions;
use crate::state::MemberState;
use crate::state::inputs::ReplicaInput;
use crate::state::replica_channel::ReplicaChannel;
use crate::state::store::history::StoreHistory;
use crate::state::watch_service::WatchService;

/// Handle to a running member. Cheap to clone. Create one per I/O thread with `Member::handle` and spawn its `run`
/// future on that thread's runtime.
///
/// The handle itself serves keys, leases, watches and the member's status. Everything else is grouped behind
/// [`auth`](Self::auth), [`cluster`](Self::cluster) and [`maintenance`](Self::maintenance), which
/// only borrow the handle.
#[derive(Clone, Debug)]
pub struct MemberHandle {
    pub(crate) shared: Arc<MemberState>,
    pub(crate) channel: Arc<ReplicaChannel>,
    pub(crate) watch_service: Arc<WatchService>,
}

/// API for users, roles and authentication.
#[derive(Clone, Copy, Debug)]
pub struct AuthHandle<'a> {
    pub(crate) handle: &'a MemberHandle,
}

/// API for membership, leadership transfers and upgrades.
#[derive(Clone, Copy, Debug)]
pub struct ClusterHandle<'a> {
    pub(crate) handle: &'a MemberHandle,
}

/// API for alarms, hashes, defragmentation, snapshots and the change feed for backups.
#[derive(Clone, Copy, Debug)]
pub struct MaintenanceHandle<'a> {
    pub(crate) handle: &'a MemberHandle,
}

/// How often timed-out requests are removed.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

impl MemberHandle {
    pub(crate) fn new(shared: Arc<MemberState>, channel: Arc<ReplicaChannel>) -> Self {
        let header = WatchResponseHeader {
            cluster_id: shared.identity.cluster_id,
            member_id: shared.identity.member_id,
            term: Term(shared.published.term.load(Ordering::SeqCst)),
        };

        let watch_service = WatchService::new(header, &shared.auth, channel.clone());
        let watch_service = Arc::new(watch_service);
        shared.io_threads.add_watch_service(watch_service.clone());

        Self {
            shared,
            channel,
            watch_service,
        }
    }

    /// Returns the dispatch task, which moves requests, responses and watch events between this thread and the replica.
    /// Spawn it once per handle returned by `Member::handle`. Completes when the member stops.
    pub fn run(&self) -> impl Future<Output = ()> + Send + 'static {
        let handle = self.clone();
        async move { handle.dispatch_loop().await }
    }

    async fn dispatch_loop(self) {
        let timeout = self.shared.options.request_timeout().as_millis();
        let sweeps = u64::try_from(timeout / SWEEP_INTERVAL.as_millis()).unwrap_or(14);
        let mut sweep = tokio::time::interval(SWEEP_INTERVAL);

        // Timeouts are counted in sweeps, so a pause of the process does not expire pending requests.
        sweep.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut progress = tokio::time::interval(self.shared.options.watch_progress_interval);
        progress.reset();
        while !self.shared.is_stopping() {
            tokio::select! {
                biased;
                _ = sweep.tick() => {
                    self.channel.sweep(sweeps);
                    self.watch_service.tick_lag();
                }
                () = self.channel.wakeup.notified() => {}
                _ = progress.tick() => self.watch_service.tick_progress(),
            }
            self.dispatch_once().await;
        }

        self.channel.close();
        self.watch_service.close();
    }

    async fn dispatch_once(&self) {
        let requests = self.channel.take_outgoing();
        if !requests.is_empty() {
            self.shared
                .send_to_replica(ReplicaInput::Requests(requests, Instant::now()));
        }

        let batches = self.channel.take_incoming();
        // Cancel watchers that lost their permission before publishing, so that they do not see these events.
        if let Some(watchers) = self
            .watch_service
            .cancel_unauthorized(&self.shared.auth, &self.shared.store)
        {
            self.channel.watchers.store(watchers, Ordering::SeqCst);
        }

        let history = StoreHistory(&self.shared.store);
        if let Err(error) = self.watch_service.publish(&batches, &history) {
            self.shared.fail(error);
        }

        match self.watch_service.catch_up(&history) {
            Ok(true) => {
                // Yield to this thread's other tasks before the next page.
                self.channel.wakeup.notify_one();
                tokio::task::yield_now().await;
            }
            Ok(false) => {}
            Err(error) => self.shared.fail(error),
        }
    }

    /// Returns the API for users, roles and authentication.
    #[must_use]
    pub fn auth(&self) -> AuthHandle<'_> {
        AuthHandle { handle: self }
    }

    /// Returns the API for membership, leadership transfers and upgrades.
    #[must_use]
    pub fn cluster(&self) -> ClusterHandle<'_> {
        ClusterHandle { handle: self }
    }

    /// Returns the API for alarms, hashes, defragmentation, snapshots and the change feed for backups.
    #[must_use]
    pub fn maintenance(&self) -> MaintenanceHandle<'_> {
        MaintenanceHandle { handle: self }
    }

    /// Returns the identity of this member.
    #[must_use]
    pub fn identity(&self) -> &MemberIdentity {
        &self.shared.identity
    }

    /// Returns a response header; a `revision` of 0 is replaced by the current one.
    #[must_use]
    pub fn header(&self, revision: i64) -> pb::ResponseHeader {
        self.shared.header(revision)
    }

    /// Returns the options with which this member was started.
    #[must_use]
    pub fn options(&self) -> &MemberOptions {
        &self.shared.options
    }

    /// Returns the transport to the peers.
    #[must_use]
    pub fn transport(&self) -> &Peers {
        &self.shared.peers
    }

    /// Returns the CA state as applied by this member.
    #[must_use]
    pub fn ca_state(&self) -> Arc<CaState> {
        self.shared.replicated.ca()
    }

    /// Returns a receiver that observes every applied change of the CA state.
    #[must_use]
    pub fn watch_ca_state(&self) -> watch::Receiver<Arc<CaState>> {
        self.shared.replicated.watch_ca()
    }

    /// Records the validity of the certificate that the client listener presents.
    pub fn set_server_certificate(&self, validity: Validity) {
        self.shared.keys.set_server_certificate(validity);
    }

    /// Returns the reason why clients with a correct clock would reject the client listener's certificate, if any.
    #[must_use]
    pub fn server_certificate_error(&self) -> Option<String> {
        self.shared.keys.server_certificate_error(self.time())
    }

    /// Stops the member. `Member::wait_exit` returns the first reason.
    pub fn stop_with(&self, reason: ExitReason) {
        self.shared.end(reason);
    }

    /// Returns `true` if this member is the leader.
    #[must_use]
    pub fn is_leader(&self) -> bool {
        self.leader() == self.shared.identity.member_id.0
    }

    /// Returns the leader known to this member, 0 for none.
    #[must_use]
    pub fn leader(&self) -> u64 {
        self.shared.published.leader.load(Ordering::SeqCst)
    }

    /// Returns `true` once the cluster version is known. No requests are served before then.
    #[must_use]
    pub fn is_capable(&self) -> bool {
        self.shared.replicated.view().cluster_version.is_some()
    }

    /// Returns `true` once this member has caught up with a leader since startup, and awaits no automatic promotion. It then
    /// keeps serving the client API, even if it loses the leader.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.shared.run.is_ready()
    }

    /// Waits until `is_ready` returns `true`.
    pub async fn ready(&self) {
        self.shared.run.wait_ready().await;
    }

    /// Returns the local status.
    #[must_use]
    pub fn status(&self) -> MemberStatus {
        let published = &self.shared.published;
        let view = self.shared.replicated.view();
        let watchers = self.shared.io_threads.watcher_count();

        let applied = published.applied.load(Ordering::SeqCst);
        let store = self.shared.store.read();
        MemberStatus {
            leader: published.leader.load(Ordering::SeqCst),
            term: published.term.load(Ordering::SeqCst),
            committed: published.committed.load(Ordering::SeqCst),
            applied,
            last_index: published.last_index.load(Ordering::Relaxed),
            last_term: published.last_term.load(Ordering::Relaxed),
            revision: store.current(),
            compact_revision: store.compacted(),
            keys: store.key_count(),
            db_size: store.size().total(),
            db_size_in_use: store.size().in_use(),
            quota: self.shared.settings.quota_bytes(),
            alarms: view.alarms.clone(),
            capable: view.cluster_version.is_some(),
            cluster_version: view.cluster_version.clone(),
            watchers: watchers as u64,
            leases: published.leases.load(Ordering::Relaxed),
            leader_changes: published.leader_changes.load(Ordering::Relaxed),
            uptime_s: self.shared.clock.now_ms() / 1000,
        }
    }

    /// Returns the milliseconds since this member started, by the monotonic clock.
    #[must_use]
    pub fn uptime_ms(&self) -> u64 {
        self.shared.clock.now_ms()
    }

    /// Returns the member's wall clock.
    #[must_use]
    pub fn wall_clock(&self) -> &WallClock {
        self.shared.wall_clock()
    }

    /// Returns the cluster time.
    #[must_use]
    pub fn time(&self) -> ClusterTime {
        self.wall_clock().time()
    }

    /// Returns the health checks that the parts of this member evaluate themselves.
    #[must_use]
    pub fn local_checks(&self) -> &LocalChecks {
        self.shared.telemetry.local_checks()
    }

    /// Returns the local status to an authenticated client.
    ///
    /// # Errors
    /// Returns an error if the caller is not authenticated.
    pub fn client_status(&self, caller: &AuthInfo) -> Result<MemberStatus, Error> {
        self.authorize(caller, &[RequiredPermission::Authenticated])?;
        Ok(self.status())
    }

    /// Returns all members as applied by this member.
    #[must_use]
    pub fn members(&self) -> Vec<pb::Member> {
        self.shared.replicated.view().members.clone()
    }

    /// Connection state of every other member; empty for a member without peers.
    #[must_use]
    pub fn peers(&self) -> Vec<PeerStatus> {
        self.shared.peers.statuses()
    }

    /// Stops the member after a state store error, and returns the error for the current request.
    pub(crate) fn storage_failed(&self, error: impl Into<BackendError>) -> Error {
        self.shared.fail(error);
        Error::Stopped
    }
}

impl ClusterHandle<'_> {
    /// Returns `true` if the cluster has removed the member with this ID.
    #[must_use]
    pub fn is_removed(self, id: MemberId) -> bool {
        self.handle.shared.replicated.view().removed.contains(&id)
    }

    /// Returns a receiver for the requests of peers that have lost their data, replacing any earlier receiver.
    #[must_use]
    pub fn replacement_requests(self) -> mpsc::Receiver<(PeerReplaceRequest, IncomingRequest)> {
        self.handle.shared.replacement_requests.subscribe()
    }

    /// Returns all members to an authenticated client.
    ///
    /// # Errors
    /// Returns an error if the caller is not authenticated, or if `linearizable` is set and the read barrier fails.
    pub async fn member_list(
        self,
        caller: &AuthInfo,
        linearizable: bool,
    ) -> Result<Vec<pb::Member>, Error> {
        if linearizable {
            self.handle.read_barrier().await?;
        }
        self.handle
            .authorize(caller, &[RequiredPermission::Authenticated])?;
        Ok(self.handle.members())
    }
}

impl MaintenanceHandle<'_> {
    /// Returns the current position in the history of the keys.
    #[must_use]
    pub fn history_position(self) -> kvorum_core::mvcc::HistoryPosition {
        self.handle.shared.store.read().history_position()
    }

    /// Returns about `limit` changes starting at revision `from`, ending at a revision boundary. If `complete_to` is
    /// less than `from`, the changes are temporarily unavailable.
    ///
    /// # Errors
    /// Returns `Compacted` if a compaction may have removed some of them, and an error if the state store has failed.
    pub fn changes(self, from: i64, limit: usize) -> Result<HistoryPage, Error> {
        let history = StoreHistory(&self.handle.shared.store);
        let current = history.current();
        if from > current {
            return Ok(HistoryPage {
                records: Vec::new(),
                complete_to: current,
            });
        }

        let page = history
            .page(from, current, limit)
            .map_err(|error| self.handle.storage_failed(error))?;

        // Compaction updates this revision before it removes records.
        match self.handle.shared.store.compactions().removed_to() {
            None => Ok(HistoryPage {
                records: Vec::new(),
                complete_to: from - 1,
            }),
            Some(removed_to) if removed_to >= from => Err(Error::Compacted),
            _ => Ok(page),
        }
    }

    /// Returns the highest revision whose changes a compaction may have removed.
    #[must_use]
    pub fn removed_to(self) -> i64 {
        let store = &self.handle.shared.store;
        let removed_to = store.compactions().removed_to();
        let compacted = store.read().compacted();
        removed_to.map_or(compacted, |removed_to| removed_to.min(compacted))
    }

    /// Prevents compaction from removing changes at or after revision `from`, until the next call. 0 releases the hold.
    /// It applies while `backup-target` is set, and to all changes before the first call.
    pub fn keep_changes(self, from: i64) {
        self.handle.shared.store.compactions().keep_from(from);
    }
}
