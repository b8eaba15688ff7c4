//! Member startup and shutdown, including recovery from the Raft log and the state store.

use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc as sync_mpsc};
use std::thread::JoinHandle;

use kvorum_core::MemberId;
use kvorum_core::backend::RecoveredState;
use kvorum_core::raft_node::RaftNodeOptions;
use kvorum_core::replica::{MembershipOptions, Replica, ReplicaOptions, UpgradeOptions};
use kvorum_core::state_machine::{interrupted_compaction, restored_compact_revision};
use kvorum_host::MonotonicClock;
use kvorum_host::rw_lock::RwLock;
use kvorum_peer::{Peers, supported_levels};
use kvorum_storage::DataDir;
use kvorum_storage::data_dir::{OpenLog, OpenState};
use kvorum_telemetry::Telemetry;
use kvorum_telemetry::history::History;
use parking_lot::Mutex;
use tokio::sync::{Semaphore, mpsc, watch};

use crate::auth::authenticator::Authenticator;
use crate::auth::shared_store::SharedAuthStore;
use crate::exit_reason::ExitReason;
use crate::handle::MemberHandle;
use crate::kv::read_cache::ReadCache;
use crate::member_files;
use crate::member_files::OpenedStorage;
use crate::options::MemberOptions;
use crate::random::random;
use crate::runtime::batch_queue::BatchQueue;
use crate::runtime::log_writer::LogWriter;
use crate::runtime::memory_budget::{MemoryBudget, RECEIVE_FREE_BYTES, REPLY_FREE_BYTES};
use crate::runtime::replica_channel::run_id_of;
use crate::runtime::replica_thread::{ReplicaThread, TAIL_BYTES};
use crate::runtime::state::{
    MemberState, PublishedStatus, ReplicaInput, ReplicatedView, StoreInput,
};
use crate::runtime::store_thread::StoreThread;
use crate::runtime::{peer_bridge, sampler, store_recovery};
use crate::settings::state::SettingsState;
use crate::snapshot::download::SNAPSHOTS_MAX;
use crate::start_error::StartError;
use crate::version::CLUSTER_VERSION;

/// A running member.
#[derive(Debug)]
pub struct Member {
    shared: Arc<MemberState>,
    /// Closed once the replica has stopped.
    replica: sync_mpsc::Receiver<Infallible>,
    threads: Vec<JoinHandle<()>>,
    /// Keeps the data directory locked.
    _dir: Arc<Mutex<DataDir>>,
}

impl Member {
    /// Opens the data directory, recovers its state or bootstraps the member, and starts the threads.
    ///
    /// # Errors
    /// Returns an error if the data directory is unusable or its data is corrupt.
    pub fn start(options: MemberOptions, peers: Peers) -> Result<Self, StartError> {
        Self::run(Self::open(&options, &peers)?, options, peers)
    }

    /// The first half of [`start`](Self::start): locks and opens the data directory, and bootstraps an empty one.
    ///
    /// # Errors
    /// Returns [`StartError::NeedsReplacement`] if the files are corrupt and there are peers to rebuild them from. The
    /// directory is then unlocked again.
    pub fn open(options: &MemberOptions, peers: &Peers) -> Result<OpenedStorage, StartError> {
        member_files::open(options, peers)
    }

    /// The second half of [`start`](Self::start): restores the replica from the opened files, and starts the threads.
    pub fn run(
        opened: OpenedStorage,
        options: MemberOptions,
        peers: Peers,
    ) -> Result<Self, StartError> {
        peers.clock().load(&options.data_dir);
        let OpenState {
            state,
            restored,
            store,
        } = opened.state;
        let OpenLog { log, start, .. } = opened.log;
        let machine = store_recovery::machine(&store, &restored, &options);
        let auth = machine.auth().clone();
        let run_id = run_id_of(random()?);
        let replica = replica_options(&options, opened.identity.member_id)?;
        // A sole voter's files may be an old copy from before its cluster grew, so give the other members one election
        // timeout to connect. A new cluster, which starts in term 1, and a member without a peer listener need not
        // wait.
        let may_have_grown = peers.has_listener() && start.hard_state.term > 1;
        let delay_ms = replica.election_timeout_ms * u64::from(may_have_grown);
        let mut replica = Replica::new(replica, start, machine)
            .map_err(|error| StartError::Recovery(error.to_string()))?;
        replica.delay_sole_election(delay_ms);
        replica.set_known_members(opened.members.iter().map(|member| member.id));
        let published = published(&restored);
        let recycler = log.recycler();

        let timeout = MemberOptions::LARGE_REQUEST_TIMEOUT;
        let receive_bytes = options.large_request_bytes / 4;
        let response_bytes = options.large_request_bytes - receive_bytes;
        let authentication = Authenticator::new(&options.auth);
        let (history, history_writer) = History::open(&opened.dir.state_disk());
        let telemetry = Telemetry::new(&peers.registry(), opened.identity.member_id, history);
        let (inputs, received) = mpsc::unbounded_channel();
        let shared = Arc::new(MemberState {
            settings: SettingsState::new(&options),
            options,
            identity: opened.identity,
            run_id,
            peers,
            clock: MonotonicClock::start(),
            read_cache: ReadCache::new(state.clone(), store.spare_cache_bytes()),
            store: RwLock::new(store),
            state,
            replica: inputs,
            log: BatchQueue::default(),
            log_writer: Mutex::new(LogWriter::new(log)),
            log_retention: Mutex::default(),
            published,
            view: RwLock::new(Arc::new(ReplicatedView::default())),
            auth: SharedAuthStore::new(auth),
            ca_state: watch::channel(Arc::default()).0,
            ca_keys: OnceLock::new(),
            recovery_recipient: Default::default(),
            server_certificate: Mutex::default(),
            authentication,
            budget: MemoryBudget::new(response_bytes, REPLY_FREE_BYTES, timeout),
            receive_budget: MemoryBudget::new(receive_bytes, RECEIVE_FREE_BYTES, timeout),
            watcher_memory: Arc::default(),
            channels: RwLock::default(),
            hubs: RwLock::default(),
            telemetry,
            quota_compaction: Arc::default(),
            store_thread: BatchQueue::default(),
            console_queries: Default::default(),
            replacement_requests: Default::default(),
            stopping: AtomicBool::new(false),
            ended: watch::channel(None).0,
            ready: watch::channel(false).0,
            compacted: watch::channel(0).0,
            flushed: watch::channel(restored.applied.0).0,
            snapshots: Arc::new(Semaphore::new(SNAPSHOTS_MAX)),
            snapshot_uploads: Arc::new(Semaphore::new(1)),
        });

        crate::runtime::client_memory::refresh(&shared);

        let flushed = restored.applied;
        let replica = ReplicaThread::new(shared.clone(), replica);
        peer_bridge::start(&shared, &opened.members);
        let dir = Arc::new(Mutex::new(opened.dir));
        let store = StoreThread::new(
            shared.clone(),
            recycler,
            flushed,
            dir.clone(),
            history_writer,
        );

        Ok(Self {
            replica: shared.peers.run_replica(replica.run(received)),
            threads: spawn_threads(&shared, store)?,
            shared,
            _dir: dir,
        })
    }

    /// Creates a handle for one I/O thread. Spawn its `run` future on that thread's runtime.
    ///
    /// # Errors
    /// Fails if the maximum number of handles exists.
    pub fn handle(&self) -> Result<MemberHandle, StartError> {
        let channel = self
            .shared
            .open_channel()
            .ok_or_else(|| StartError::System {
                context: "too many I/O threads",
                source: std::io::Error::other("a member supports at most 255"),
            })?;
        Ok(MemberHandle::new(self.shared.clone(), channel))
    }

    /// Creates a handle that runs on the current runtime.
    ///
    /// # Errors
    /// Fails if the maximum number of handles exists.
    pub fn spawn_handle(&self) -> Result<MemberHandle, StartError> {
        let handle = self.handle()?;
        tokio::spawn(handle.run());
        Ok(handle)
    }

    /// Waits until requests can be served: this member has caught up with a leader and knows the cluster version.
    pub async fn ready(&self) {
        let mut ready = self.shared.ready.subscribe();
        // Cannot fail, as the sender lives as long as this member.
        let _closed = ready.wait_for(|is_ready| *is_ready).await;
    }

    /// Waits until the member stops on its own. The process must then exit.
    pub async fn wait_exit(&self) -> ExitReason {
        let mut ended = self.shared.ended.subscribe();
        let reason = ended.wait_for(Option::is_some).await;
        // Cannot fail, as the sender lives as long as this member.
        let reason = reason.ok().and_then(|reason| reason.clone());
        reason.unwrap_or_else(|| ExitReason::DiskFailed(String::new()))
    }

    /// Stops the member: rejects new requests, flushes the applied state and closes the files.
    pub fn stop(self) {
        self.shared.send_to_replica(ReplicaInput::Stop);
        let _closed = self.replica.recv();
        self.shared.stopping.store(true, Ordering::SeqCst);
        self.shared.store_thread.push(StoreInput::Wake);
        self.shared.close_channels();
        for thread in self.threads {
            thread.thread().unpark();
            join(thread, "storage");
        }
    }
}

/// Returns the status that is published before the replica thread has run.
fn published(restored: &RecoveredState) -> PublishedStatus {
    let interrupted = interrupted_compaction(restored);
    let published = PublishedStatus::default();
    published
        .compaction
        .store(interrupted.unwrap_or(0), Ordering::SeqCst);

    // Even an interrupted compaction may have removed some changes, so treat the last scheduled one as complete.
    let compacted = restored_compact_revision(restored).unwrap_or(0);
    published.removed_to.store(compacted, Ordering::SeqCst);
    published
        .applied
        .store(restored.applied.0, Ordering::SeqCst);
    published
}

fn replica_options(options: &MemberOptions, id: MemberId) -> Result<ReplicaOptions, StartError> {
    let ms = |d: std::time::Duration| u64::try_from(d.as_millis()).unwrap_or(u64::MAX);
    Ok(ReplicaOptions {
        node: RaftNodeOptions {
            id: id.0,
            election_ticks: options.election_ticks(),
            heartbeat_ticks: 1,
            seed: random()?,
        },
        session: random()?,
        election_timeout_ms: ms(options.election_timeout),
        silence_min_ms: options.silence_min.map_or(u64::MAX, ms),
        request_timeout_ms: ms(options.request_timeout()),
        digest_interval_ms: 10_000,
        tail_bytes: TAIL_BYTES,
        membership: MembershipOptions {
            name: options.name.clone(),
            client_urls: options.client_urls.clone(),
            version: CLUSTER_VERSION.into(),
            strict: options.strict_reconfig_check,
            learners_max: options.learners_max,
            auto_promote: options.auto_promote,
        },
        upgrade: UpgradeOptions {
            supported: supported_levels(),
            limit: options.feature_level_limit,
            ..UpgradeOptions::default()
        },
    })
}

/// Starts all threads except the replica thread.
fn spawn_threads(
    shared: &Arc<MemberState>,
    store: StoreThread,
) -> Result<Vec<JoinHandle<()>>, StartError> {
    let log_state = shared.clone();
    let sampler_state = shared.clone();
    Ok(vec![
        spawn("log", move || crate::runtime::log_thread::run(&log_state))?,
        spawn("metrics", move || sampler::run(&sampler_state))?,
        spawn("store", move || store.run())?,
    ])
}

fn join(thread: JoinHandle<()>, name: &str) {
    if thread.join().is_err() {
        tracing::error!(name, "thread panicked");
    }
}

fn spawn(
    name: &'static str,
    run: impl FnOnce() + Send + 'static,
) -> Result<JoinHandle<()>, StartError> {
    std::thread::Builder::new()
        .name(name.into())
        .spawn(run)
        .map_err(|source| StartError::System {
            context: "failed to start a thread",
            source,
        })
}
