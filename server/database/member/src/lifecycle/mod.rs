//! Member startup and shutdown, including recovery from the Raft log and the state store.

pub(crate) mod files;

use std::convert::Infallible;
use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc as sync_mpsc};
use std::thread::JoinHandle;

use files::OpenedStorage;
use kvorum_core::MemberId;
use kvorum_core::etcd_version::CLUSTER_VERSION;
use kvorum_core::raft_node::RaftNodeOptions;
use kvorum_core::replica::{MembershipOptions, Replica, ReplicaOptions, UpgradeOptions};
use kvorum_peer::{Peers, supported_levels};
use kvorum_storage::DataDir;
use kvorum_storage::data_dir::{OpenLog, OpenState};
use kvorum_telemetry::Telemetry;
use kvorum_telemetry::history::History;
use parking_lot::Mutex;

use crate::exit_reason::ExitReason;
use crate::handle::MemberHandle;
use crate::options::MemberOptions;
use crate::random::random;
use crate::runtime::replica_thread::{ReplicaThread, TAIL_BYTES};
use crate::runtime::store_thread::StoreThread;
use crate::runtime::{peer_bridge, sampler};
use crate::start_error::StartError;
use crate::state::inputs::{ReplicaInput, StoreInput};
use crate::state::replica_channel::run_id_of;
use crate::state::store::{SharedStore, recovery};
use crate::state::{MemberState, Recovered};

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
    /// Returns [`StartError::NeedsReplacement`] if the files are corrupt and there are peers with a copy. The
    /// directory is then unlocked again.
    pub fn open(options: &MemberOptions, peers: &Peers) -> Result<OpenedStorage, StartError> {
        files::open(options, peers)
    }

    /// The second half of [`start`](Self::start): restores the replica from the opened files, and starts the threads.
    ///
    /// # Errors
    /// Returns `Recovery` if the log and the state store are inconsistent, and an error if the operating system
    /// provides no threads or random numbers.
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
        let machine = recovery::machine(&store, &restored, &options);
        let auth = machine.auth().clone();
        let lease_owners = Vec::from_iter(machine.lessor().owners());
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

        let recycler = log.recycler();
        let (history, history_writer) =
            History::open(&opened.dir.state_disk(), opened.last_log_write);
        let telemetry = Telemetry::new(&peers.registry(), opened.identity.member_id, history);
        let recovered = Recovered {
            identity: opened.identity,
            store: SharedStore::new(store, state, &restored),
            log,
            auth,
        };
        let (shared, received) = MemberState::new(options, recovered, peers, telemetry, run_id);
        shared
            .published
            .applied
            .store(restored.applied.0, Ordering::SeqCst);
        shared.shares.reset(lease_owners);
        let shared = Arc::new(shared);

        shared.refresh_memory();

        let flushed = restored.applied;
        let replica = ReplicaThread::new(shared.clone(), replica);
        let dir = Arc::new(Mutex::new(opened.dir));
        let store = StoreThread::new(
            shared.clone(),
            recycler,
            flushed,
            dir.clone(),
            history_writer,
        );

        // The store thread has measured the disk. An earlier pong would have reported it as full.
        peer_bridge::start(&shared, &opened.members);

        Ok(Self {
            replica: shared.peers.run_replica(replica.run(received)),
            threads: spawn_threads(&shared, store)?,
            shared,
            _dir: dir,
        })
    }

    /// Returns the number of threads that should serve clients.
    #[must_use]
    pub fn io_threads(&self) -> usize {
        self.shared.options.io_threads
    }

    /// Creates a handle for one I/O thread. Spawn its `run` future on that thread's runtime.
    ///
    /// # Errors
    /// Fails if the maximum number of handles exists.
    pub fn handle(&self) -> Result<MemberHandle, StartError> {
        let channel = self
            .shared
            .io_threads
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
        self.shared.run.wait_ready().await;
    }

    /// Waits until the member stops on its own. The process must then exit.
    pub async fn wait_exit(&self) -> ExitReason {
        self.shared.run.wait_exit().await
    }

    /// Stops the member: rejects new requests, flushes the applied state and closes the files.
    pub fn stop(self) {
        // A member that has stopped on its own has failed.
        if !self.shared.is_stopping() {
            let history = self.shared.telemetry.history();
            history.record_shutdown(self.shared.moment());
        }

        self.shared.send_to_replica(ReplicaInput::Stop);
        let _closed = self.replica.recv();
        self.shared.run.set_stopping();
        self.shared.store_thread.push(StoreInput::Wake);
        self.shared.close_channels();
        for thread in self.threads {
            thread.thread().unpark();
            join(thread, "storage");
        }
    }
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
