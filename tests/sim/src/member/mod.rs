//! A simulated member: its disks, its clock and, while it runs, the real replica and storage. Start at [`Member`].
//!
//! `lifecycle` starts and stops members, `threads` simulates their threads, and `snapshot` transfers their state.

mod lifecycle;
pub(crate) mod snapshot;
mod threads;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use kvorum_core::backend::{FlushMetadata, MetadataWrite, RecoveredState};
use kvorum_core::feature_level::{SupportedLevels, Unsupported};
use kvorum_core::mvcc::{CompactionCursor, MvccStore};
use kvorum_core::raft_log::{HardState, LogBatch};
use kvorum_core::raft_node::{RaftNodeOptions, encode_conf_state};
use kvorum_core::replica::{
    META_CONF_STATE, MembershipOptions, Replica, ReplicaOptions, ReplicaOutput, StoreAccess,
    UpgradeOptions,
};
use kvorum_core::start_decision::{Certificates, StartDecision, StartEvidence};
use kvorum_core::state_machine::interrupted_compaction;
use kvorum_core::watch::{EventBatch, WatchHub, WatchResponseHeader};
use kvorum_core::{Index, MemberId, StateMachine, StateMachineOptions, Term};
use kvorum_oracle::generate::SeededRandom;
use kvorum_proto::etcdserverpb as pb;
use kvorum_storage::data_dir::{
    IndexLimits, MemberFiles, OpenError, OpenLog, OpenOptions, OpenState,
};
use kvorum_storage::{
    MemDisk, MemberOrigin, RaftLog, RecoveredLog, StagedDatabase, StateStore, StateStoreOptions,
    StorageError, StoredIdentity, StoredMember,
};
use prost::Message as _;

use crate::config::{SYNCS_US, SimConfig, Span};
use crate::simulation::CallId;

/// Heartbeat interval, and the election timeout in heartbeat intervals.
pub(crate) const TICK_MS: u64 = 100;
pub(crate) const ELECTION_TICKS: u64 = 10;
pub(crate) const LEASE_TTL_MIN_S: i64 = 2;
/// User who grants the leases, so that their owners pass through crashes, snapshots and upgrades.
pub(crate) const LEASE_OWNER: &str = "app";
/// Cluster version that the members report.
pub(crate) const VERSION: &str = "3.6.0";

/// A clock with drift.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    /// Local microseconds per 1,000 microseconds of simulation time.
    pub(crate) permille: u64,
    /// Local time and simulation time of the last rate change.
    local_us: u64,
    sim_us: u64,
}

impl Clock {
    pub(crate) fn new(permille: u64, local_us: u64) -> Self {
        Self {
            permille,
            local_us,
            sim_us: 0,
        }
    }

    pub(crate) fn now_ms(&self, sim_us: u64) -> u64 {
        self.now_us(sim_us) / 1000
    }

    fn now_us(&self, sim_us: u64) -> u64 {
        self.local_us + (sim_us - self.sim_us) * self.permille / 1000
    }

    pub(crate) fn set_speed(&mut self, permille: u64, sim_us: u64) {
        self.local_us = self.now_us(sim_us);
        self.sim_us = sim_us;
        self.permille = permille;
    }

    /// Converts a local duration to simulation time.
    pub(crate) fn to_sim_duration(self, us: u64) -> u64 {
        us * 1000 / self.permille
    }
}

/// The store, shared between the state machine and readers.
#[derive(Clone, Debug)]
pub(crate) struct Shared(pub(crate) Rc<RefCell<MvccStore>>);

impl StoreAccess for Shared {
    fn with<R>(&self, f: impl FnOnce(&mut MvccStore) -> R) -> R {
        f(&mut self.0.borrow_mut())
    }
}

/// The two directories of a member.
#[derive(Clone, Debug)]
pub(crate) struct Disks {
    pub(crate) log: MemDisk,
    pub(crate) state: MemDisk,
}

impl Disks {
    pub(crate) fn new(config: &SimConfig) -> Self {
        let log = MemDisk::new();
        Self {
            log: if config.durable_log {
                log.with_durable_log()
            } else {
                log
            },
            state: MemDisk::new(),
        }
    }

    /// Returns the disks after a power failure, or after the process alone was killed.
    pub(crate) fn after(&self, power: bool, rng: &mut SeededRandom) -> Self {
        if power {
            Self {
                log: self.log.crash(rng.any()),
                state: self.state.crash(rng.any()),
            }
        } else {
            Self {
                log: self.log.killed(),
                state: self.state.killed(),
            }
        }
    }

    pub(crate) fn fill(&self) {
        self.log.fill_at_write(0);
        self.state.fill_at_write(0);
    }

    pub(crate) fn clear_faults(&self) {
        self.log.clear_faults();
        self.state.clear_faults();
    }
}

/// A member, running or not.
#[derive(Debug)]
pub(crate) struct Member {
    pub(crate) id: u64,
    /// Incremented on every start and stop, so that events for an earlier process are discarded.
    pub(crate) incarnation: u64,
    pub(crate) disks: Disks,
    /// Origin in the identity file; `None` if that is lost. The certificates are never lost.
    pub(crate) origin: Option<MemberOrigin>,
    /// Member list in that file.
    pub(crate) known_members: Vec<MemberId>,
    pub(crate) clock: Clock,
    pub(crate) running: Option<Box<Running>>,
    /// While the member is paused, its events are deferred.
    pub(crate) paused: bool,
    pub(crate) stalled: bool,
    pub(crate) full: bool,
    /// Usual sync latency of its disk.
    pub(crate) sync_us: Span,
    /// Additional sync latency of a slow disk.
    pub(crate) slow_us: u64,
    /// The highest commit index in its log's hard state.
    pub(crate) wrote_commit: u64,
    /// Bits were flipped, so its files may be rejected.
    pub(crate) bits_flipped: bool,
    /// Its log was damaged, and it has not caught up since.
    pub(crate) has_damaged_log: bool,
    /// It has lost files, so it may be rejected.
    pub(crate) has_lost_files: bool,
    /// Its state store cannot be flushed, and it has no memory for unflushed data.
    pub(crate) has_no_space: bool,
    /// Copy of its disks from an earlier time.
    pub(crate) image: Option<Disks>,
    /// A copy of it has requested its replacement.
    pub(crate) is_copied: bool,
    /// It runs on such a copy. Clients avoid it, and it must be fenced.
    pub(crate) is_reverted: bool,
    /// Removed from the cluster or corrupt; never restarted.
    pub(crate) retired: bool,
    /// Highest feature level of its build, and of all builds that it has had.
    pub(crate) level_max: u32,
    pub(crate) level_max_ever: u32,
}

/// Running member.
pub(crate) struct Running {
    pub(crate) replica: Replica,
    pub(crate) out: ReplicaOutput,
    pub(crate) store: Shared,
    pub(crate) state: Arc<StateStore>,
    pub(crate) log: RaftLog,
    pub(crate) log_queue: Vec<LogItem>,
    pub(crate) writing: Vec<LogItem>,
    /// Hard state of the last completed log write.
    pub(crate) synced_hard_state: HardState,
    pub(crate) flushed: Index,
    pub(crate) compacting: Option<CompactionCursor>,
    pub(crate) scheduled_compaction: Option<i64>,
    pub(crate) hub: WatchHub,
    /// Events that a busy I/O thread has not consumed yet.
    pub(crate) unpublished: Option<EventBatch>,
    pub(crate) waiters: BTreeMap<u64, CallId>,
    pub(crate) boot: u64,
    pub(crate) requests: u64,
    pub(crate) turn_due: bool,
    /// Peers from which it has received a message since startup.
    pub(crate) connected: BTreeSet<u64>,
    /// Peers that have reported its removal.
    pub(crate) notified_by: BTreeSet<u64>,
    /// A fully received snapshot that awaits installation.
    pub(crate) staged: Option<Box<StagedDatabase>>,
    pub(crate) checked_applied: u64,
    pub(crate) retained_bytes: u64,
    /// Heartbeats that it has received while serving from a reverted disk.
    pub(crate) heartbeats_while_reverted: u64,
    /// Pending log read for the store thread.
    pub(crate) log_read: Option<kvorum_core::raft_log::LogRead>,
}

/// Task of the log thread.
#[derive(Clone, Debug)]
pub(crate) enum LogItem {
    Append(LogBatch),
    /// Discards the log and restarts it after this index and term.
    Reset(Index, Term, HardState),
}

impl std::fmt::Debug for Running {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Running")
    }
}

/// Reason why a member failed to start.
#[derive(Debug)]
pub(crate) enum StartError {
    /// The disk failed during startup.
    Disk(String),
    Corrupt(String),
    /// It has created a cluster of its own, and starts again.
    NewCluster,
    /// The build does not support the feature level of the files.
    Unsupported(Unsupported),
}

impl From<StorageError> for StartError {
    fn from(e: StorageError) -> Self {
        match e {
            StorageError::Io { .. } | StorageError::Poisoned(_) => Self::Disk(e.to_string()),
            _ => Self::Corrupt(e.to_string()),
        }
    }
}

impl From<OpenError> for StartError {
    fn from(error: OpenError) -> Self {
        match error {
            OpenError::Storage(error) | OpenError::Records(error) => error.into(),
            OpenError::Unsupported(what) => Self::Unsupported(what),
        }
    }
}

/// Result of a start.
pub(crate) struct Started {
    pub(crate) running: Box<Running>,
    pub(crate) recovered: RecoveredLog,
}

impl Member {
    pub(crate) fn new(id: u64, config: &SimConfig, rng: &mut SeededRandom) -> Self {
        let spread = config.clock_permille;
        let permille = 1000 - spread + rng.below(2 * spread + 1);
        Self {
            id,
            incarnation: 0,
            disks: Disks::new(config),
            known_members: (1..=config.members.max(id)).map(MemberId).collect(),
            origin: Some(if id <= config.members {
                MemberOrigin::Bootstrapped
            } else {
                MemberOrigin::Joined
            }),
            clock: Clock::new(permille, rng.below(1 << 40)),
            running: None,
            paused: false,
            stalled: false,
            full: false,
            sync_us: config.sync_us.unwrap_or_else(|| rng.pick(&SYNCS_US)),
            slow_us: 0,
            wrote_commit: 0,
            bits_flipped: false,
            has_damaged_log: false,
            has_lost_files: false,
            has_no_space: false,
            image: None,
            is_copied: false,
            is_reverted: false,
            retired: false,
            level_max: config.level_max,
            level_max_ever: config.level_max,
        }
    }

    /// Writes the initial state of a founding member of a new cluster.
    pub(crate) fn bootstrap(&self, voters: &[u64], arbiter: Option<u64>) -> Result<(), StartError> {
        let (state, restored) = StateStore::open(Arc::new(self.disks.state.clone()), options())?;
        if restored.applied != Index(0) {
            return Ok(());
        }

        let conf_state = MetadataWrite::MetaPut(META_CONF_STATE.into(), encode_conf_state(voters));
        let rows = voters.iter().map(|id| {
            let member = pb::Member {
                id: *id,
                peer_urls: vec![url(*id)],
                ..Default::default()
            };
            MetadataWrite::MetaPut(format!("member/{id:016x}"), member.encode_to_vec().into())
        });

        let arbiter = arbiter
            .map(|id| MetadataWrite::MetaPut(format!("arbiter/{id:016x}"), bytes::Bytes::new()));

        let owner = kvorum_proto::authpb::User {
            name: LEASE_OWNER.into(),
            ..Default::default()
        };
        let owner = MetadataWrite::MetaPut(
            format!("auth/user/{LEASE_OWNER}"),
            owner.encode_to_vec().into(),
        );

        let metadata = FlushMetadata {
            applied: Index(1),
            term: Term(1),
            writes: std::iter::once(conf_state)
                .chain(rows)
                .chain(arbiter)
                .chain([owner])
                .collect(),
        };
        state.flush_base(std::iter::empty(), &metadata)?;
        Ok(())
    }

    /// Opens the member's files and recovers from them.
    pub(crate) fn start(
        &mut self,
        config: &SimConfig,
        boot: u64,
        seed: u64,
        now_ms: u64,
    ) -> Result<Started, StartError> {
        let supported = SupportedLevels::up_to(self.level_max);
        let open_options = OpenOptions {
            state: options(),
            index: index_limits(config),
            segment_bytes: config.segment_bytes,
            seed,
            supported,
            catches_panics: false,
        };
        let (state_disk, log_disk) = (self.disks.state.clone(), self.disks.log.clone());
        let mut files = MemberFiles::default();
        files.examine(
            self.identity().as_ref(),
            Arc::new(state_disk),
            Arc::new(log_disk),
            open_options,
        )?;

        let evidence = StartEvidence {
            certificates: Certificates::Cluster,
            has_peers: true,
            ..files.evidence
        };
        let (
            OpenState {
                state,
                restored,
                store,
            },
            OpenLog {
                log,
                start,
                mut recovered,
            },
        ) = match (evidence.decide(), files.state, files.log) {
            (StartDecision::Run, Some(state), Some(log)) => (state, log),
            (StartDecision::Bootstrap, ..) => {
                self.bootstrap(&[self.id], None)?;
                self.origin = Some(MemberOrigin::Bootstrapped);
                return Err(StartError::NewCluster);
            }
            (decision, ..) => return Err(StartError::Corrupt(format!("{decision:?}"))),
        };
        state.clear_base(restored.applied)?;
        recovered.entries.clone_from(&start.entries);

        let state_machine = state_machine(&store, &restored);
        let options = replica_options(self.id, config, boot, seed, supported);
        let mut replica = Replica::new(options, start, state_machine)
            .map_err(|error| StartError::Corrupt(error.to_string()))?;
        if recovered.hard_state.term > 1 {
            replica.delay_sole_election(now_ms + ELECTION_TICKS * TICK_MS);
        }
        replica.set_known_members(self.known_members.iter().copied());
        let running = Running {
            replica,
            out: ReplicaOutput::default(),
            store: Shared(Rc::new(RefCell::new(store))),
            state,
            log,
            log_queue: Vec::new(),
            writing: Vec::new(),
            synced_hard_state: recovered.hard_state,
            flushed: restored.applied,
            compacting: None,
            scheduled_compaction: interrupted_compaction(&restored),
            hub: WatchHub::new(WatchResponseHeader::default()),
            unpublished: None,
            waiters: BTreeMap::new(),
            boot,
            requests: 0,
            turn_due: false,
            connected: BTreeSet::new(),
            notified_by: BTreeSet::new(),
            staged: None,
            checked_applied: restored.applied.0,
            retained_bytes: config.retained_segments as u64 * config.segment_bytes,
            heartbeats_while_reverted: 0,
            log_read: None,
        };

        Ok(Started {
            running: Box::new(running),
            recovered,
        })
    }

    /// Returns the content of its identity file.
    fn identity(&self) -> Option<StoredIdentity> {
        let known = |id: &MemberId| StoredMember {
            id: *id,
            ..StoredMember::default()
        };
        Some(StoredIdentity {
            member_id: MemberId(self.id),
            origin: self.origin?,
            members: self.known_members.iter().map(known).collect(),
            ..StoredIdentity::default()
        })
    }

    /// Returns `true` if its files may lack something that it has acknowledged.
    pub(crate) fn is_damaged(&self) -> bool {
        self.retired
            || self.bits_flipped
            || self.has_lost_files
            || self.has_damaged_log
            || self.is_reverted
    }

    /// Returns the member's local time.
    pub(crate) fn now_ms(&self, sim_us: u64) -> u64 {
        self.clock.now_ms(sim_us)
    }
}

fn options() -> StateStoreOptions {
    StateStoreOptions {
        cache_bytes: 1 << 20,
    }
}

/// Returns a placeholder peer URL.
pub(crate) fn url(id: u64) -> String {
    format!("http://sim/{id}")
}

pub(crate) fn index_limits(config: &SimConfig) -> IndexLimits {
    IndexLimits {
        index_bytes_max: usize::MAX,
        recent_bytes: config.recent_bytes,
    }
}

/// Restores the state machine.
pub(crate) fn state_machine(store: &MvccStore, restored: &RecoveredState) -> StateMachine {
    let mut state_machine = StateMachine::new(StateMachineOptions {
        quota_bytes: i64::MAX,
        lease_ttl_min_s: LEASE_TTL_MIN_S,
    });
    state_machine.restore(store, restored);
    state_machine
}

fn replica_options(
    id: u64,
    config: &SimConfig,
    boot: u64,
    seed: u64,
    supported: SupportedLevels,
) -> ReplicaOptions {
    ReplicaOptions {
        node: RaftNodeOptions {
            id,
            election_ticks: usize::try_from(ELECTION_TICKS).unwrap_or(10),
            heartbeat_ticks: 1,
            seed,
        },
        session: boot,
        election_timeout_ms: ELECTION_TICKS * TICK_MS,
        // Half of the seeds run as if the operator had set the election timeout.
        silence_min_ms: match config.params.seed % 2 {
            0 => ELECTION_TICKS * TICK_MS,
            _ => 4 * TICK_MS,
        },
        request_timeout_ms: 7_000,
        digest_interval_ms: config.digest_interval_ms,
        tail_bytes: config.tail_bytes,
        membership: MembershipOptions {
            name: format!("m{id}"),
            client_urls: Vec::new(),
            version: VERSION.into(),
            strict: config.strict,
            learners_max: 2,
            auto_promote: config.auto_promote,
        },
        upgrade: UpgradeOptions {
            limit: None,
            supported,
            wait_ms: crate::fault::upgrade::WAIT_MS,
        },
    }
}

/// Builds a request ID that is unique across restarts.
pub(crate) fn request_id(boot: u64, port: u64, number: u64) -> u64 {
    boot << 44 | port << 36 | number
}
