//! What the threads of a member share. Start reading at [`MemberState`].
//!
//! Each part keeps its locks to itself, and imports nothing from the folders that use it.

pub(crate) mod auth;
mod batch_queue;
pub(crate) mod console_query;
pub(crate) mod disk_gate;
mod idle_replica;
pub(crate) mod inputs;
pub(crate) mod io_threads;
mod keys;
mod log;
pub(crate) mod memory;
pub(crate) mod planned_removal;
mod published;
pub(crate) mod replica_channel;
pub(crate) mod replicated;
mod request_queue;
mod run_state;
pub(crate) mod settings;
pub(crate) mod shares;
pub(crate) mod store;
pub(crate) mod turns;
pub(crate) mod watch_service;
mod write_attempts;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_core::auth::AuthStore;
use kvorum_core::backend::BackendError;
use kvorum_core::mvcc::Usage;
use kvorum_host::MonotonicClock;
use kvorum_peer::{IncomingRequest, Peers, WallClock};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::PeerReplaceRequest;
use kvorum_storage::RaftLog;
use kvorum_telemetry::Telemetry;
use kvorum_telemetry::history::availability::Moment;
use kvorum_types::Timestamp;
use tokio::sync::mpsc;

use crate::exit_reason::{ExitReason, can_be_replaced};
use crate::identity::MemberIdentity;
use crate::options::{CompactionPolicy, MemberOptions};
use auth::authenticator::Authenticator;
use auth::shared_store::SharedAuthStore;
use batch_queue::BatchQueue;
use console_query::ConsoleQuery;
use disk_gate::{DiskGate, DiskPressure, PeerDisks, SnapshotFailure};
use idle_replica::IdleReplica;
use inputs::{ReplicaInput, StoreInput};
use io_threads::IoThreads;
use keys::MemberKeys;
use log::SharedLog;
use memory::capacity_check::MemberMemory;
use memory::permits::Permits;
use planned_removal::PlannedRemoval;
use published::PublishedStatus;
use replicated::ReplicatedState;
use request_queue::RequestQueue;
use run_state::RunState;
use settings::SettingsState;
use store::SharedStore;

/// Number of snapshots that are sent to clients at once. Each needs as much disk space as the state.
const DOWNLOADS_MAX: usize = 4;

/// The parts of a running member.
#[derive(Debug)]
pub(crate) struct MemberState {
    pub(crate) options: MemberOptions,
    pub(crate) identity: MemberIdentity,
    /// Random number of this process, which tells it from earlier runs and from copies of this member.
    pub(crate) run_id: u64,
    pub(crate) run: RunState,
    pub(crate) clock: MonotonicClock,
    pub(crate) peers: Peers,
    pub(crate) telemetry: Telemetry,

    pub(crate) store: SharedStore,
    pub(crate) log: SharedLog,
    pub(crate) disk: DiskGate,
    pub(crate) disk_pressure: DiskPressure,
    pub(crate) peer_disks: PeerDisks,
    pub(crate) memory: MemberMemory,
    pub(crate) shares: shares::Shares,
    pub(crate) turns: turns::Turns,
    pub(crate) downloads: Permits,

    pub(crate) published: PublishedStatus,
    pub(crate) writes: write_attempts::WriteAttempts,
    pub(crate) replicated: ReplicatedState,
    pub(crate) settings: SettingsState,
    /// Users and roles.
    pub(crate) auth: SharedAuthStore,
    pub(crate) authentication: Authenticator,
    pub(crate) keys: MemberKeys,

    replica: mpsc::UnboundedSender<ReplicaInput>,
    pub(crate) idle_replica: IdleReplica,
    pub(crate) store_thread: BatchQueue<StoreInput>,
    pub(crate) io_threads: IoThreads,
    pub(crate) console_queries: RequestQueue<ConsoleQuery>,
    pub(crate) planned_removals: RequestQueue<PlannedRemoval>,
    pub(crate) replacement_requests: RequestQueue<(PeerReplaceRequest, IncomingRequest)>,
}

/// What a member has recovered from its files.
pub(crate) struct Recovered {
    pub(crate) identity: MemberIdentity,
    pub(crate) store: SharedStore,
    pub(crate) log: RaftLog,
    pub(crate) auth: Arc<AuthStore>,
}

impl MemberState {
    /// Returns the state, and the receiver of the replica thread's inputs.
    pub(crate) fn new(
        options: MemberOptions,
        recovered: Recovered,
        peers: Peers,
        telemetry: Telemetry,
        run_id: u64,
    ) -> (Self, mpsc::UnboundedReceiver<ReplicaInput>) {
        let (replica, inputs) = mpsc::unbounded_channel();
        let member_id = recovered.identity.member_id;
        let state = Self {
            identity: recovered.identity,
            run_id,
            run: RunState::default(),
            clock: MonotonicClock::start(),
            peers,
            telemetry,
            memory: MemberMemory::new(member_id, &options, &recovered.store),
            shares: shares::Shares::default(),
            turns: turns::Turns::default(),
            downloads: Permits::new(DOWNLOADS_MAX),
            store: recovered.store,
            log: SharedLog::new(recovered.log),
            disk: DiskGate::default(),
            disk_pressure: DiskPressure::default(),
            peer_disks: PeerDisks::default(),
            writes: write_attempts::WriteAttempts::default(),
            published: PublishedStatus::default(),
            replicated: ReplicatedState::default(),
            settings: SettingsState::new(&options),
            auth: SharedAuthStore::new(recovered.auth),
            authentication: Authenticator::new(&options.auth),
            keys: MemberKeys::default(),
            replica,
            idle_replica: IdleReplica::default(),
            store_thread: BatchQueue::default(),
            io_threads: IoThreads::new(run_id, options.unflushed_bytes_max),
            console_queries: RequestQueue::default(),
            planned_removals: RequestQueue::default(),
            replacement_requests: RequestQueue::default(),
            options,
        };
        (state, inputs)
    }

    /// Returns `true` if this member is running, and needs no other to confirm that its state is current.
    pub(crate) fn is_sole_authority(&self) -> bool {
        self.published.is_sole_authority.load(Ordering::SeqCst) && !self.is_stopping()
    }

    pub(crate) fn lease_count(&self) -> usize {
        let leases = self.published.leases.load(Ordering::Relaxed);
        usize::try_from(leases).expect("each lease is in memory")
    }

    /// Tells the memory pool what is stored, and lets the read cache use what is left.
    pub(crate) fn refresh_memory(&self) {
        let checks = self.telemetry.local_checks();
        self.memory
            .refresh(checks, &self.options, &self.store, self.lease_count());
    }

    /// Returns `true` if the history gives way: all of it is compacted before a write is rejected for lack of quota or of
    /// memory for the key index. Otherwise it takes space just as the live keys do.
    pub(crate) fn history_gives_way(&self) -> bool {
        match self.settings.compaction() {
            CompactionPolicy::BySize => true,
            CompactionPolicy::Retain(_) => !self.options.is_retention_strict,
            CompactionPolicy::Never => false,
        }
    }

    /// Returns the use of the quota and of the key index that warnings are about. The retention `auto` promises no amount
    /// of history, so its history is no reason for one.
    pub(crate) fn lasting_usage(&self) -> Usage {
        self.usage(self.settings.compaction() != CompactionPolicy::BySize)
    }

    /// Returns the use of the quota and of the key index that no automatic compaction can free. Only that is a reason to
    /// reject a write.
    pub(crate) fn irreclaimable_usage(&self) -> Usage {
        self.usage(!self.history_gives_way())
    }

    /// Returns the irreclaimable part of the key index in bytes, and the number of leases.
    pub(crate) fn irreclaimable_stored(&self) -> (usize, usize) {
        let index_bytes = usize::try_from(self.irreclaimable_usage().index_bytes);
        (index_bytes.unwrap_or(usize::MAX), self.lease_count())
    }

    /// Returns the use of the quota and of the key index.
    pub(crate) fn usage(&self, with_history: bool) -> Usage {
        let store = self.store.read();
        let total = Usage {
            data_bytes: store.size().total().unsigned_abs(),
            index_bytes: store.index_bytes() as u64,
        };

        if with_history {
            total
        } else {
            total - store.history_usage()
        }
    }

    /// Publishes the uses of the memory pool, and warns before it is full.
    pub(crate) fn report_memory(&self) {
        let stored = (self.store.read().index_bytes(), self.lease_count());
        let lasting_bytes = usize::try_from(self.lasting_usage().index_bytes).unwrap_or(usize::MAX);
        let members = self.replicated.view().members.clone();
        self.memory.report(
            &self.telemetry,
            stored,
            lasting_bytes,
            &self.identity.name,
            &members,
        );

        let (index_bytes, _) = self.irreclaimable_stored();
        let checks = self.telemetry.local_checks();
        self.memory.report_full_index(checks, index_bytes, &members);
    }

    pub(crate) fn wall_clock(&self) -> &WallClock {
        self.peers.clock()
    }

    /// Reads the monotonic clock and the cluster time.
    pub(crate) fn moment(&self) -> Moment {
        let time = self.wall_clock().time();
        Moment {
            uptime: Duration::from_millis(self.clock.now_ms()),
            time: time.now,
            is_time_known: time.is_known,
            clock_offset_ms: time
                .now
                .unix_ms()
                .saturating_sub(Timestamp::now().unix_ms()),
        }
    }

    /// Passes an input to the replica, unless it has stopped.
    pub(crate) fn send_to_replica(&self, input: ReplicaInput) {
        // Fails if the replica has stopped.
        let _ = self.replica.send(input);
    }

    /// Stops the member after a failed read or write. Nothing more is acknowledged.
    pub(crate) fn fail(&self, error: impl Into<BackendError>) {
        let can_be_replaced = can_be_replaced();
        self.end(ExitReason::from_storage_error(
            error.into(),
            can_be_replaced,
        ));
    }

    /// Stops the member, keeping only the first reason.
    pub(crate) fn end(&self, reason: ExitReason) {
        self.run.end(reason);
        self.close_channels();
    }

    /// Fails the requests of clients, and ends the task that serves replacements.
    pub(crate) fn close_channels(&self) {
        self.replacement_requests.close();
        self.io_threads.close_all();
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.run.is_stopping()
    }

    /// Returns why this member cannot catch up, if it fails to store a snapshot.
    pub(crate) fn snapshot_failure(&self) -> Option<SnapshotFailure> {
        let applied = self.published.applied.load(Ordering::Relaxed);
        let failure = *self.disk_pressure.snapshot_failure.lock();
        failure.filter(|failure| failure.applied == applied)
    }

    /// Returns how long this member has been unable to store what its leader sends: entries, or a snapshot.
    pub(crate) fn storage_wait(&self) -> Duration {
        let failing = self
            .snapshot_failure()
            .map(|failure| failure.since.elapsed());
        self.log_wait().max(failing.unwrap_or_default())
    }

    /// Returns `true` if the disk is full, or is too small for the snapshot that this member needs.
    pub(crate) fn lacks_disk_space(&self) -> bool {
        let failure = self.snapshot_failure();
        self.disk.is_full() || failure.is_some_and(|failure| failure.is_out_of_space)
    }

    /// Returns how long the oldest unfinished log write has been pending, also if it waits for free space.
    pub(crate) fn log_wait(&self) -> Duration {
        // A replica thread that writes the log itself publishes nothing during a stall.
        let waiting_ms = self.published.disk_waiting_ms.load(Ordering::Relaxed);
        Duration::from_millis(waiting_ms).max(self.log.write_duration())
    }

    /// Returns a response header; a `revision` of 0 is replaced by the current one.
    pub(crate) fn header(&self, revision: i64) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.identity.cluster_id.0,
            member_id: self.identity.member_id.0,
            revision: if revision == 0 {
                self.store.read().current()
            } else {
                revision
            },
            raft_term: self.published.term.load(Ordering::Relaxed),
        }
    }
}
