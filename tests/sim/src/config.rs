//! Configuration of a seed: sizes, speeds and faults, all drawn from the seed, so that seeds vary more than repeated
//! runs with one setting (Groce et al.: Swarm testing, 2012).

use kvorum_oracle::generate::SeededRandom;

use crate::mutant::Mutant;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault {
    /// A host loses power.
    Crash,
    /// All hosts lose power simultaneously.
    CrashAll,
    /// A process is killed. Its unsynced writes survive.
    Kill,
    /// A process is paused for a while.
    Pause,
    /// The leader is paused for longer than the election timeout.
    PauseLeader,
    /// The link between two members is cut in one direction.
    CutOneWay,
    /// The link between two members is cut in both directions.
    CutPair,
    /// A member is partitioned from all others.
    Isolate,
    /// The leader is partitioned from all others.
    IsolateLeader,
    /// The cluster is split into two halves that can both reach one member.
    Bridge,
    /// A link repeatedly fails and recovers.
    Flap,
    /// A firewall resets the connections of a member.
    Reset,
    /// A firewall makes the leader look crashed, while it continues to lead.
    Refuse,
    /// Every sync of a disk is slow.
    SlowDisk,
    /// A disk stalls for a while.
    StallDisk,
    /// A sync fails with EIO.
    SyncError,
    /// A disk is full for a while.
    FullDisk,
    /// Bits flip in the state store's file.
    BitFlip,
    /// A bit flips in the log of a stopped member.
    LogBitFlip,
    /// The last frames of a stopped member's log read as zeros.
    ZeroLogTail,
    /// The first member is reverted to an image from before the others joined.
    Revert,
    /// A stopped member loses its state store, its log or all but its certificates, or has an old state store.
    LoseFiles,
    /// A corrupt copy of a running member starts elsewhere, and requests its replacement.
    Copy,
    /// A member's clock rate changes.
    ClockRate,
    /// Leadership is transferred on request.
    Transfer,
    /// A learner is added.
    AddLearner,
    /// A learner is promoted to voter.
    Promote,
    /// A member is removed.
    Remove,
    /// The leader is removed.
    RemoveLeader,
    /// A member is replaced by another in one change.
    Replace,
    /// A member restarts with a build that supports one more feature level.
    Upgrade,
    /// A member restarts with a build that supports one fewer level, whether or not that is still possible.
    Rollback,
    /// The feature level is raised on request.
    RaiseLevel,
    /// A command of the test level is proposed, whether or not the cluster has reached it.
    GatedCommand,
}

/// Faults that are drawn at random: all except those that have their own profile.
pub(crate) const FAULTS: [Fault; 30] = [
    Fault::Crash,
    Fault::CrashAll,
    Fault::Kill,
    Fault::Pause,
    Fault::CutOneWay,
    Fault::CutPair,
    Fault::Isolate,
    Fault::IsolateLeader,
    Fault::Bridge,
    Fault::Flap,
    Fault::Reset,
    Fault::Refuse,
    Fault::SlowDisk,
    Fault::StallDisk,
    Fault::SyncError,
    Fault::FullDisk,
    Fault::BitFlip,
    Fault::LogBitFlip,
    Fault::ZeroLogTail,
    Fault::ClockRate,
    Fault::Transfer,
    Fault::AddLearner,
    Fault::Promote,
    Fault::Remove,
    Fault::RemoveLeader,
    Fault::Replace,
    Fault::Upgrade,
    Fault::Rollback,
    Fault::RaiseLevel,
    Fault::GatedCommand,
];

/// Selects the faults of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// A random subset of all faults.
    #[default]
    Swarm,
    /// No faults during the workload. Afterward, the failover is checked.
    Calm,
    /// Identically configured hosts form a cluster, while they boot, are wiped and are partitioned.
    Formation,
    /// Power failures, killed processes and disk faults.
    Disks,
    /// Network partitions.
    Partitions,
    /// Process pauses, clock drift and delayed messages (etcd #20418).
    Pauses,
    /// Membership changes.
    Members,
    /// Like `Pauses`, but the network also duplicates messages, which the real transport must never do.
    Duplicates,
    /// Many leases with rare renewals, while the leader pauses and changes.
    Leases,
    /// Rolling upgrades and rollbacks, with pauses and crashes.
    Upgrades,
    /// Damaged logs, while members lag and crash.
    Logs,
    /// A cluster grows from one member, which is then reverted.
    Reverts,
    /// Missing and stale files.
    Files,
    /// Copies of running members.
    Copies,
    /// Damaged logs in a growing cluster, whose membership changes are not in the state stores yet.
    Growth,
    /// Damaged logs while members are added, removed and replaced.
    Churn,
}

impl Profile {
    /// All profiles with their names.
    pub const ALL: [(&'static str, Self); 16] = [
        ("swarm", Self::Swarm),
        ("calm", Self::Calm),
        ("formation", Self::Formation),
        ("disks", Self::Disks),
        ("partitions", Self::Partitions),
        ("pauses", Self::Pauses),
        ("members", Self::Members),
        ("duplicates", Self::Duplicates),
        ("leases", Self::Leases),
        ("upgrades", Self::Upgrades),
        ("logs", Self::Logs),
        ("reverts", Self::Reverts),
        ("files", Self::Files),
        ("copies", Self::Copies),
        ("growth", Self::Growth),
        ("churn", Self::Churn),
    ];

    /// Looks up a profile by name.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let found = Self::ALL.iter().find(|(known, _)| *known == name);
        found.map(|(_, profile)| *profile)
    }

    /// Returns the name of the profile.
    #[must_use]
    pub fn name(self) -> &'static str {
        let found = Self::ALL.iter().find(|(_, profile)| *profile == self);
        found.map_or("", |(name, _)| *name)
    }

    fn faults(self) -> &'static [Fault] {
        use Fault as F;
        match self {
            Self::Swarm => &FAULTS,
            Self::Calm | Self::Formation => &[],
            Self::Disks => &[
                F::Crash,
                F::CrashAll,
                F::Kill,
                F::SlowDisk,
                F::StallDisk,
                F::SyncError,
                F::FullDisk,
                F::BitFlip,
            ],
            Self::Partitions => &[
                F::CutOneWay,
                F::CutPair,
                F::Isolate,
                F::IsolateLeader,
                F::Bridge,
                F::Flap,
                F::Reset,
                F::Refuse,
            ],
            Self::Pauses | Self::Duplicates => &[
                F::Pause,
                F::PauseLeader,
                F::PauseLeader,
                F::ClockRate,
                F::IsolateLeader,
                F::Transfer,
            ],
            Self::Leases => &[F::PauseLeader, F::IsolateLeader, F::Transfer, F::Transfer],
            Self::Upgrades => &[
                F::Upgrade,
                F::Upgrade,
                F::Upgrade,
                F::Rollback,
                F::RaiseLevel,
                F::GatedCommand,
                F::PauseLeader,
                F::Isolate,
                F::Crash,
            ],
            Self::Logs => &[
                F::LogBitFlip,
                F::LogBitFlip,
                F::ZeroLogTail,
                F::Isolate,
                F::Isolate,
                F::CrashAll,
            ],
            Self::Reverts => &[
                F::Revert,
                F::Revert,
                F::AddLearner,
                F::AddLearner,
                F::Promote,
                F::Promote,
                F::Transfer,
                F::Crash,
            ],
            Self::Files => &[
                F::LoseFiles,
                F::LoseFiles,
                F::Isolate,
                F::Crash,
                F::Transfer,
            ],
            Self::Growth => &[
                F::AddLearner,
                F::Promote,
                F::Promote,
                F::Isolate,
                F::Isolate,
                F::LogBitFlip,
                F::ZeroLogTail,
            ],
            Self::Churn => &[
                F::AddLearner,
                F::Promote,
                F::Remove,
                F::Replace,
                F::LogBitFlip,
            ],
            Self::Copies => &[F::Copy],
            Self::Members => &[
                F::AddLearner,
                F::Promote,
                F::Remove,
                F::RemoveLeader,
                F::Replace,
                F::Crash,
                F::IsolateLeader,
                F::Transfer,
            ],
        }
    }
}

/// Parameters of a run.
#[derive(Clone, Copy, Debug)]
pub struct SimRequest {
    /// Determines every random choice.
    pub seed: u64,
    /// Number of client calls.
    pub ops: u64,
    pub profile: Profile,
    /// Deliberate bug to enable.
    pub mutant: Option<Mutant>,
}

/// Inclusive range as `(min, max)`.
pub(crate) type Span = (u64, u64);

/// Usual sync latencies of different kinds of disk.
pub(crate) const SYNCS_US: [Span; 3] = [(20, 200), (200, 2_000), (1_000, 8_000)];

/// Configuration drawn from a seed.
#[derive(Clone, Debug)]
pub(crate) struct SimConfig {
    pub params: SimRequest,
    /// Initial cluster size.
    pub members: u64,
    /// Founding member that is an arbiter.
    pub arbiter: Option<u64>,
    /// Clients that read and write.
    pub clients: usize,
    /// Clients that watch.
    pub watchers: usize,
    /// Number of distinct keys.
    pub keys: u64,
    /// Pause between two calls of a client.
    pub think_us: Span,
    /// Client timeout for a call.
    pub timeout_us: Span,
    /// Faults that may occur, and the mean interval between them.
    pub faults: Vec<Fault>,
    pub fault_every_us: u64,
    /// Network latency.
    pub delay_us: Span,
    /// Rates of lost, delayed and duplicated messages, in parts per million.
    pub lost_ppm: u64,
    pub late_ppm: u64,
    pub duplicated_ppm: u64,
    /// Sync latency of all disks; `None` if each member has its own.
    pub sync_us: Option<Span>,
    /// Rate of syncs that are much slower than usual for their disk, in parts per million.
    pub sync_late_ppm: u64,
    /// Delay between an input and the turn that processes it.
    pub turn_us: u64,
    /// Interval between passes of the store thread.
    pub flush_every_us: u64,
    /// This and the following sizes are often tiny, so that rare code paths run frequently.
    pub tail_bytes: usize,
    /// Maximum number of log segments retained for peers.
    pub retained_segments: usize,
    pub segment_bytes: u64,
    pub recent_bytes: usize,
    pub compact_slice: usize,
    pub digest_interval_ms: u64,
    /// Maximum clock drift, in parts per thousand.
    pub clock_permille: u64,
    /// The log's disk writes through, as with `O_DSYNC`.
    pub durable_log: bool,
    /// Strict reconfiguration checks, and automatic promotion of learners.
    pub strict: bool,
    pub auto_promote: bool,
    /// Clients keep using a paused member, and their requests may be processed before earlier peer messages.
    pub pauses_unnoticed: bool,
    /// Share of calls that are compactions, in parts per thousand.
    pub compact_permille: u64,
    /// Highest feature level of the build with which each member starts.
    pub level_max: u32,
}

impl SimConfig {
    /// Derives the configuration from the seed.
    #[must_use]
    pub(crate) fn draw(params: SimRequest) -> Self {
        let mut rng = SeededRandom::new(params.seed ^ 0x706c_616e);
        let profile = params.profile;
        let all = profile.faults();
        let faults: Vec<Fault> = match profile {
            Profile::Swarm => all.iter().copied().filter(|_| rng.one_in(3)).collect(),
            _ => all.to_vec(),
        };
        let calm = profile == Profile::Calm;
        let has_unequal_disks = matches!(profile, Profile::Swarm | Profile::Calm | Profile::Disks);

        let members = match profile {
            Profile::Swarm => rng.pick(&[1, 3, 3, 3, 3, 3, 3, 5, 5, 5]),
            Profile::Reverts => 1,
            Profile::Growth => rng.pick(&[1, 1, 2]),
            _ => rng.pick(&[3, 3, 3, 5]),
        };

        Self {
            params,
            members,
            arbiter: (members > 1 && params.seed.is_multiple_of(4)).then_some(members),
            clients: 3 + rng.index(10),
            watchers: 1 + rng.index(5),
            keys: rng.pick(&[3, 8, 10, 10, 12]),
            think_us: match profile {
                Profile::Leases | Profile::Reverts | Profile::Growth => (0, 100_000),
                _ => rng.pick(&[(0, 2_000), (0, 20_000), (1_000, 60_000)]),
            },
            timeout_us: rng.pick(&[
                (300_000, 1_000_000),
                (1_000_000, 5_000_000),
                (7_000_000, 9_000_000),
            ]),
            faults,
            fault_every_us: match profile {
                // Checkpoints need a stable leader.
                Profile::Leases => rng.pick(&[2_000_000, 8_000_000, 8_000_000]),
                Profile::Reverts | Profile::Growth => 300_000,
                Profile::Churn => 100_000,
                _ => rng.pick(&[300_000, 1_000_000, 1_000_000, 3_000_000]),
            },
            delay_us: match profile {
                Profile::Leases => (5_000, 80_000),
                _ => rng.pick(&[(50, 300), (100, 2_000), (500, 20_000)]),
            },
            lost_ppm: if calm {
                0
            } else {
                rng.pick(&[0, 0, 1_000, 10_000, 100_000])
            },
            late_ppm: if calm {
                0
            } else {
                rng.pick(&[0, 1_000, 20_000])
            },
            duplicated_ppm: if profile == Profile::Duplicates {
                300_000
            } else {
                0
            },
            sync_us: Some(rng.pick(&SYNCS_US)).filter(|_| !has_unequal_disks),
            sync_late_ppm: rng.pick(&[0, 1_000, 20_000]),
            turn_us: rng.pick(&[0, 20, 200]),
            flush_every_us: match profile {
                Profile::Growth => 20_000_000,
                _ => rng.pick(&[30_000, 200_000, 1_000_000, 2_000_000]),
            },
            tail_bytes: rng.pick(&[0, 2_000, 20_000, 4 << 20]),
            retained_segments: rng.pick(&[0, 2, 100]),
            segment_bytes: rng.pick(&[8, 16, 64, 256]) * 4096,
            recent_bytes: rng.pick(&[0, 2_000, 100_000, 1 << 20]),
            compact_slice: rng.pick(&[1, 4, 1_000]),
            digest_interval_ms: rng.pick(&[200, 1_000, 5_000]),
            clock_permille: if calm { 0 } else { rng.pick(&[0, 20, 100]) },
            durable_log: rng.one_in(2),
            strict: rng.one_in(2) && !matches!(profile, Profile::Reverts | Profile::Growth),
            auto_promote: rng.one_in(2),
            pauses_unnoticed: matches!(
                profile,
                Profile::Pauses | Profile::Duplicates | Profile::Leases
            ),
            compact_permille: rng.pick(&[0, 1, 5, 20]),
            level_max: rng.pick(&[2, 3, 3]),
        }
    }
}

/// Returns a random number within `span`.
pub(crate) fn within(rng: &mut SeededRandom, span: Span) -> u64 {
    span.0 + rng.below(span.1 - span.0 + 1)
}
