//! State shared by all threads of a member.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kvorum_core::backend::BackendError;
use kvorum_core::ca::CaState;
use kvorum_core::console::ConsoleStore;
use kvorum_core::feature_level::FeatureLevelState;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_log::{Entry, HardState, LogRead, LogRetention};
use kvorum_core::replica::SnapshotRequest;
use kvorum_core::{Index, MemberId, StateMachine, Term};
use kvorum_host::MonotonicClock;
use kvorum_host::rw_lock::RwLock;
use kvorum_peer::{IncomingRequest, PeerEvent, Peers, WallClock};
use kvorum_pki::Validity;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::PeerReplaceRequest;
use kvorum_storage::{StagedDatabase, StateStore, StoredMember};
use kvorum_telemetry::Telemetry;
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, mpsc, watch};

use crate::auth::authenticator::Authenticator;
use crate::auth::shared_store::SharedAuthStore;
use crate::cluster::identity::MemberIdentity;
use crate::cluster_key::ClusterKeySource;
use crate::exit_reason::{ExitReason, can_rebuild_from_peers};
use crate::kv::read_cache::ReadCache;
use crate::kv::watch_service::WatchService;
use crate::kv::watcher_memory::WatcherMemory;
use crate::options::MemberOptions;
use crate::runtime::batch_queue::BatchQueue;
use crate::runtime::console_query::ConsoleQuery;
use crate::runtime::log_writer::LogWriter;
use crate::runtime::memory_budget::MemoryBudget;
use crate::runtime::replica_channel::{CHANNELS_MAX, ReplicaChannel, ReplicaRequest};
use crate::runtime::request_queue::RequestQueue;
use crate::settings::state::SettingsState;

/// Input of the replica thread.
#[derive(Debug)]
pub(crate) enum ReplicaInput {
    /// Requests collected by one I/O thread, and the time at which it passed them on.
    Requests(Vec<ReplicaRequest>, Instant),
    /// Log batches up to this number are durable.
    Persisted(u64),
    /// The state store contains everything up to this entry.
    Flushed(Index),
    /// The log no longer has the entries up to this one.
    LogReleased(Index),
    /// Result of `StoreInput::ReadLog`.
    LogRead(LogRead, Vec<Entry>),
    /// Message from a peer, or another event of the peer transport.
    Peer(Box<PeerEvent>),
    /// The staged snapshot has replaced the state.
    Installed(Box<StateMachine>, Index),
    /// Finish pending work and stop.
    Stop,
}

/// Input of the log thread.
#[derive(Debug)]
pub(crate) enum LogInput {
    Append(kvorum_core::raft_log::LogBatch),
    Release(LogRelease),
    /// Restart the log after a snapshot.
    Reset(Index, Term, HardState),
    /// The loss with which the log was opened is settled.
    ClearLoss,
    Stop,
}

/// Specifies which log segments are no longer needed.
#[derive(Debug)]
pub(crate) struct LogRelease {
    pub(crate) flushed: Index,
    pub(crate) needed: LogRetention,
    /// Budgets for disconnected and for connected peers, in bytes.
    pub(crate) absent_bytes: u64,
    pub(crate) connected_bytes: u64,
}

/// Input of the store thread.
#[derive(Debug)]
pub(crate) enum StoreInput {
    /// Check for data to flush and other due work.
    Wake,
    /// Replace the state with a staged snapshot.
    Install(Box<StagedDatabase>),
    /// Save the member list.
    SaveMembers(Vec<StoredMember>),
    /// Send the complete state to a peer.
    SendSnapshot(Box<SnapshotRequest>),
    /// Read entries from the log for a peer.
    ReadLog(LogRead),
    /// The log has been reset to start after the installed snapshot.
    LogReset(Index),
}

/// Status published by the replica thread after each pass.
#[derive(Debug, Default)]
pub(crate) struct PublishedStatus {
    pub(crate) leader: AtomicU64,
    pub(crate) term: AtomicU64,
    pub(crate) committed: AtomicU64,
    pub(crate) applied: AtomicU64,
    /// Index and term of the last log entry.
    pub(crate) last_index: AtomicU64,
    pub(crate) last_term: AtomicU64,
    pub(crate) leases: AtomicU64,
    pub(crate) pending: AtomicU64,
    /// Whether this member is the leader and the only voter, so that reads need no read index.
    pub(crate) skips_read_index: AtomicBool,
    pub(crate) nospace: AtomicBool,
    /// The disk has no space for writes.
    pub(crate) disk_full: AtomicBool,
    /// Space for puts at the last measurement, and the bytes admitted since then.
    pub(crate) put_bytes_max: AtomicU64,
    pub(crate) admitted_bytes: AtomicU64,
    /// Wakes the puts that wait for the next measurement.
    pub(crate) disk_measured: Notify,
    /// Passes of the replica thread, for a watchdog.
    pub(crate) replica_passes: AtomicU64,
    /// Start of the log write in progress, in milliseconds; 0 for none.
    pub(crate) log_write_since_ms: AtomicU64,
    /// The log has started a new segment since the last flush.
    pub(crate) log_rolled: AtomicBool,
    pub(crate) is_learner: AtomicBool,
    pub(crate) leader_changes: AtomicU64,
    /// Compact revision to be processed by the store thread, 0 for none.
    pub(crate) compaction: AtomicI64,
    /// The store thread is removing the old versions of a compaction.
    pub(crate) is_compacting: AtomicBool,
    /// First revision that backups still need; compactions at or above it wait. 0 for none.
    pub(crate) needed_from: AtomicI64,
    /// Latest revision whose changes a compaction may have removed; `i64::MAX` while a snapshot replaces the state.
    pub(crate) removed_to: AtomicI64,
    /// Time at which a snapshot last replaced the state, in milliseconds; 0 for never.
    pub(crate) installed_ms: AtomicU64,
    /// Age of the oldest log batch that is not yet durable, in milliseconds.
    pub(crate) disk_waiting_ms: AtomicU64,
    /// Effective election timeout in milliseconds; 0 before the first tick.
    pub(crate) election_timeout_ms: AtomicU64,
}

/// Rarely read parts of the replicated state.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicatedView {
    pub(crate) members: Vec<pb::Member>,
    /// Removed members, whose IDs are never used again.
    pub(crate) removed: BTreeSet<MemberId>,
    pub(crate) arbiters: BTreeSet<MemberId>,
    pub(crate) awaited_founders: Option<u8>,
    pub(crate) alarms: Vec<pb::AlarmMember>,
    pub(crate) cluster_version: Option<String>,
    pub(crate) feature_level: FeatureLevelState,
    pub(crate) console: Arc<ConsoleStore>,
}

#[derive(Debug)]
pub(crate) struct MemberState {
    pub(crate) options: MemberOptions,
    pub(crate) identity: MemberIdentity,
    pub(crate) run_id: u64,
    /// Transport to the peers.
    pub(crate) peers: Peers,
    pub(crate) clock: MonotonicClock,
    pub(crate) store: RwLock<MvccStore>,
    pub(crate) state: Arc<StateStore>,
    /// The state store, for range requests.
    pub(crate) read_cache: Arc<ReadCache>,
    pub(crate) replica: mpsc::UnboundedSender<ReplicaInput>,
    pub(crate) log: BatchQueue<LogInput>,
    pub(crate) log_writer: Mutex<LogWriter>,
    /// Log entries that peers still need, as of the last tick.
    pub(crate) log_retention: Mutex<LogRetention>,
    pub(crate) published: PublishedStatus,
    pub(crate) view: RwLock<Arc<ReplicatedView>>,
    /// Effective cluster settings.
    pub(crate) settings: SettingsState,
    /// Users and roles.
    pub(crate) auth: SharedAuthStore,
    /// CA state; receivers are notified of each change.
    pub(crate) ca_state: watch::Sender<Arc<CaState>>,
    /// Keys of the cluster CA, if there is one.
    pub(crate) ca_keys: OnceLock<Arc<dyn ClusterKeySource>>,
    /// Public half of the recovery key, to which snapshots encrypt the cluster key.
    pub(crate) recovery_recipient: RwLock<Option<kvorum_pki::age_keys::PublicKey>>,
    /// Validity of the certificate of the client listener, if it has one.
    pub(crate) server_certificate: Mutex<Option<Validity>>,
    /// User authentication.
    pub(crate) authentication: Authenticator,
    /// Memory budget for large responses.
    pub(crate) budget: Arc<MemoryBudget>,
    /// Memory budget for partly received requests, separate so that slow readers cannot block writers.
    pub(crate) receive_budget: Arc<MemoryBudget>,
    pub(crate) watcher_memory: Arc<WatcherMemory>,
    pub(crate) channels: RwLock<Vec<Arc<ReplicaChannel>>>,
    /// Watch services of all I/O threads.
    pub(crate) hubs: RwLock<Vec<Arc<WatchService>>>,
    pub(crate) telemetry: Telemetry,
    /// Held during a compaction that makes space for writes.
    pub(crate) quota_compaction: Arc<tokio::sync::Mutex<()>>,
    pub(crate) store_thread: BatchQueue<StoreInput>,
    /// Delivers queries from other members to this member's console.
    pub(crate) console_queries: RequestQueue<ConsoleQuery>,
    pub(crate) replacement_requests: RequestQueue<(PeerReplaceRequest, IncomingRequest)>,
    pub(crate) stopping: AtomicBool,
    pub(crate) ended: watch::Sender<Option<ExitReason>>,
    /// Set once this member has caught up with a leader and knows the cluster version. Never cleared.
    pub(crate) ready: watch::Sender<bool>,
    /// Compact revision up to which this member has removed old records.
    pub(crate) compacted: watch::Sender<i64>,
    /// Last entry whose changes are all in the state store.
    pub(crate) flushed: watch::Sender<u64>,
    /// Permits for snapshots in progress.
    pub(crate) snapshots: Arc<Semaphore>,
    /// Permit to upload a snapshot file for verification.
    pub(crate) snapshot_uploads: Arc<Semaphore>,
}

impl MemberState {
    pub(crate) fn wall_clock(&self) -> &WallClock {
        self.peers.clock()
    }

    pub(crate) fn server_certificate_error(&self) -> Option<String> {
        let validity = (*self.server_certificate.lock())?;
        let time = self.wall_clock().time();
        (time.is_known && !validity.contains(time.now_s())).then(|| {
            let [from, until] = [validity.not_before_unix, validity.not_after_unix].map(|unix_s| kvorum_admin_api::format::moment(unix_s * 1000));
            format!("The server certificate is only valid from {from} to {until}. Renew it, or set the clock.")
        })
    }

    /// Passes an input to the replica, unless it has stopped.
    pub(crate) fn send_to_replica(&self, input: ReplicaInput) {
        // Fails if the replica has stopped.
        let _ = self.replica.send(input);
    }

    /// Stops the member after a failed read or write. Nothing more is acknowledged.
    pub(crate) fn fail(&self, error: impl Into<BackendError>) {
        let can_rebuild = can_rebuild_from_peers();
        self.end(ExitReason::from_storage_error(error.into(), can_rebuild));
    }

    /// Stops the member, keeping only the first reason. A removal is not logged as an error; the caller of `wait_exit`
    /// reports it.
    pub(crate) fn end(&self, reason: ExitReason) {
        self.stopping.store(true, Ordering::SeqCst);
        self.ended.send_if_modified(|current| {
            let first = current.is_none();
            if first {
                if reason != ExitReason::Removed {
                    tracing::error!(?reason, "stopping this member");
                }
                *current = Some(reason);
            }
            first
        });
        self.close_channels();
    }

    /// Creates a channel between a new I/O thread and the replica thread; `None` if there are too many.
    pub(crate) fn open_channel(&self) -> Option<Arc<ReplicaChannel>> {
        let mut channels = self.channels.write();
        if channels.len() == CHANNELS_MAX {
            return None;
        }
        let channel = Arc::new(ReplicaChannel::new(channels.len(), self.run_id));
        channels.push(channel.clone());
        Some(channel)
    }

    pub(crate) fn close_channels(&self) {
        self.replacement_requests.close();
        for channel in self.channels.read().iter() {
            channel.close();
            channel.wakeup.notify_one();
        }
    }

    /// Returns `true` if a read in progress may have started before a snapshot replaced the state.
    pub(crate) fn was_recently_replaced(&self) -> bool {
        /// Longer than any read takes.
        const WINDOW_MS: u64 = 60_000;
        let at = self.published.installed_ms.load(Ordering::SeqCst);
        at != 0 && self.clock.now_ms().saturating_sub(at) < WINDOW_MS
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::SeqCst)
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
