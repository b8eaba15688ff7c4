//! `--edge`: flash writes, memory, disk stalls and failover on small hardware. `--everyday`: restarts, listings and
//! large stores.
//!
//! This module schedules the scenarios, which are in its submodules. Each one declares
//! its metrics with their goals, and returns one value per metric.

mod changes;
mod disk;
mod everyday;
mod faults;
mod file_systems;
mod floor;
mod heavy;
mod large_values;
mod memory_limit;
mod old_member;
mod paging;
mod probe;
mod results;
mod resume;
mod scale;
mod steady;

use std::{path::Path, thread, time::Duration};

use anyhow::{Result, anyhow, ensure};
use clap::ValueEnum;

use self::results::{Contender, Metric, Outcome, Results};
use crate::{
    args::Args,
    server::{ServerBinary, ServerKind},
    side_by_side::WorkDir,
};

/// etcd's settings for flash and slow disks. Acknowledged writes stay durable, because the WAL is still synced.
const ETCD_TUNING: &[&str] = &[
    "--backend-batch-interval=1m",
    "--heartbeat-interval=500",
    "--election-timeout=5000",
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum Scenario {
    /// One member with 7 puts/s, a full history and backups: bytes written, memory and disk usage
    Load,
    /// Three members with the simulated writes of an idle Kubernetes control plane
    Kubernetes,
    /// Three members whose disks stall for 1 to 4 s
    Stalls,
    /// One member with 7 puts/s on ext4, XFS and Btrfs in turn: bytes written; only runs by name
    FileSystems,
    /// Three members whose leader is killed
    Failover,
    /// 8 keys rewritten 2.5 times --keys, with compaction
    Rewrite,
    /// One member with --keys and 256 clients, for --seconds per workload
    Writers,
    /// Three members with --keys and 256 writers, for --seconds
    Cluster,
    /// kvorum in a 128 MiB cgroup with writers, listings and a snapshot
    MemoryLimit,
    /// Three members whose leader is frozen, which to its peers is a loss of power
    Freeze,
    /// The same after a stall of all disks
    StallAndFreeze,
    /// Ranges and a Kubernetes-like mix on one member that was just restarted
    Restart,
    /// Ranges after each of --keys was overwritten three times on average
    Overwrites,
    /// Puts while other clients read large ranges
    Listings,
    /// Pages of 500 and counts out of --keys (1 million)
    Paging,
    /// kvorum's list of changes for a quiet folder, after --keys (1 million) revisions of other keys
    Changes,
    /// Three members with mutual TLS, and 256 clients with an application's role that connect to all
    DefaultSetup,
    /// One member with 256 clients that renew leases
    Renewals,
    /// The loads of default-setup and renewals on a server with kvorum's HTTP/2 and TLS libraries that does nothing
    Floor,
    /// One member that receives 400 MB in values of 4.2 kB, 9 kB or 100 kB: CPU time, disk space and bytes written
    LargeValues,
    /// One member after a restart, on which 3,000 watchers resume over 100,000 changes
    Resume,
    /// Traffic between three idle members
    Idle,
    /// Three members that grow to --keys (3 million): gets, restarts and new members
    Large,
    /// Three members of kvorum with --keys (10 million) and 10,000 watch connections; only runs by name
    Scale,
}

impl Scenario {
    const EDGE: &[Self] = &[
        Self::Load,
        Self::Kubernetes,
        Self::Stalls,
        Self::Failover,
        Self::Rewrite,
        Self::Writers,
        Self::Cluster,
        Self::MemoryLimit,
    ];
    const EVERYDAY: &[Self] = &[
        Self::Failover,
        Self::Freeze,
        Self::StallAndFreeze,
        Self::Restart,
        Self::Overwrites,
        Self::Listings,
        Self::Paging,
        Self::Changes,
        Self::Idle,
        Self::Large,
    ];

    fn name(self) -> String {
        let value = self.to_possible_value();
        value.map_or_else(String::new, |value| value.get_name().to_owned())
    }

    /// Returns `true` if the scenario needs so little CPU time that it can run concurrently with others.
    fn is_light(self) -> bool {
        matches!(
            self,
            Self::Load | Self::Kubernetes | Self::Stalls | Self::FileSystems | Self::Failover
        )
    }

    fn needs_root(self) -> bool {
        matches!(
            self,
            Self::Load
                | Self::Kubernetes
                | Self::Stalls
                | Self::FileSystems
                | Self::MemoryLimit
                | Self::StallAndFreeze
        )
    }

    fn applies_to(self, contender: Contender) -> bool {
        match contender {
            Contender::Etcd => !matches!(
                self,
                Self::MemoryLimit | Self::Changes | Self::Floor | Self::Scale
            ),
            Contender::TunedEtcd => self.is_light(),
            Contender::Kvorum => true,
        }
    }

    fn metrics(self) -> &'static [Metric] {
        match self {
            Self::Load => old_member::METRICS,
            Self::Kubernetes => steady::KUBERNETES_METRICS,
            Self::Stalls => faults::STALL_METRICS,
            Self::FileSystems => file_systems::METRICS,
            Self::Failover => faults::FAILOVER_METRICS,
            Self::Rewrite => heavy::REWRITE_METRICS,
            Self::Writers => heavy::WRITERS_METRICS,
            Self::Cluster => heavy::CLUSTER_METRICS,
            Self::MemoryLimit => memory_limit::METRICS,
            Self::Freeze => faults::FREEZE_METRICS,
            Self::StallAndFreeze => faults::STALL_AND_FREEZE_METRICS,
            Self::Restart => everyday::RESTART_METRICS,
            Self::Overwrites => everyday::OVERWRITE_METRICS,
            Self::Listings => everyday::LISTING_METRICS,
            Self::Paging => paging::METRICS,
            Self::Changes => changes::METRICS,
            Self::DefaultSetup => heavy::DEFAULT_SETUP_METRICS,
            Self::Renewals => heavy::RENEWAL_METRICS,
            Self::Floor => floor::METRICS,
            Self::LargeValues => large_values::METRICS,
            Self::Resume => resume::METRICS,
            Self::Idle => everyday::IDLE_METRICS,
            Self::Large => scale::LARGE_METRICS,
            Self::Scale => scale::SCALE_METRICS,
        }
    }

    fn run(self, trial: &Trial) -> Result<Vec<f64>> {
        match self {
            Self::Load => old_member::run(trial),
            Self::Kubernetes => steady::kubernetes(trial),
            Self::Stalls => faults::stalls(trial),
            Self::FileSystems => file_systems::run(trial),
            Self::Failover => faults::failover(trial),
            Self::Rewrite => heavy::rewrite(trial),
            Self::Writers => heavy::writers(trial),
            Self::Cluster => heavy::cluster(trial),
            Self::MemoryLimit => memory_limit::run(trial),
            Self::Freeze => faults::freeze(trial),
            Self::StallAndFreeze => faults::stall_and_freeze(trial),
            Self::Restart => everyday::restart(trial),
            Self::Overwrites => everyday::overwrites(trial),
            Self::Listings => everyday::listings(trial),
            Self::Paging => paging::run(trial),
            Self::Changes => changes::run(trial),
            Self::DefaultSetup => heavy::default_setup(trial),
            Self::Renewals => heavy::renewals(trial),
            Self::Floor => floor::run(trial),
            Self::LargeValues => large_values::run(trial),
            Self::Resume => resume::run(trial),
            Self::Idle => everyday::idle(trial),
            Self::Large => scale::large(trial),
            Self::Scale => scale::scale(trial),
        }
    }
}

/// One run of a scenario on one server.
struct Trial<'a> {
    args: &'a Args,
    binary: &'a ServerBinary,
    dir: &'a Path,
}

impl Trial<'_> {
    fn duration(&self) -> Duration {
        Duration::from_secs(self.args.duration)
    }

    /// By default, long enough for both servers to have flushed their initial load.
    fn warm_up(&self) -> Duration {
        self.duration() / 4
    }
}

/// Runs the selected scenarios: first the light ones concurrently, then the others one at a time.
pub(crate) fn run(args: &Args, binaries: &[ServerBinary]) -> Result<Results> {
    let contenders = contenders(binaries);
    let mut jobs = Vec::new();
    for scenario in selected(args) {
        let applicable = contenders
            .iter()
            .filter(|(contender, _)| scenario.applies_to(*contender));
        jobs.extend(applicable.map(|(contender, binary)| (scenario, *contender, binary)));
    }

    ensure!(
        !jobs.is_empty(),
        "memory-limit, changes, floor and scale measure only kvorum; remove --alone etcd"
    );
    if jobs.iter().any(|(scenario, ..)| scenario.needs_root()) {
        ensure_root()?;
    }

    let work_dir = WorkDir::new(args)?;
    let run_job = |(scenario, contender, binary): (Scenario, Contender, &ServerBinary)| {
        let label = format!("{}, {}", scenario.name(), contender.name());
        let dir = &work_dir
            .path
            .join(format!("{}-{contender:?}", scenario.name()));
        eprintln!("{label}: started");

        let values = scenario.run(&Trial { args, binary, dir });
        match &values {
            Ok(values) => eprintln!("{label}: {values:.2?}"),
            Err(error) => eprintln!("{label}: failed: {error:#}"),
        }
        Outcome {
            metrics: scenario.metrics(),
            contender,
            values: values.ok(),
        }
    };

    let (light, heavy): (Vec<_>, Vec<_>) = jobs
        .into_iter()
        .partition(|(scenario, ..)| scenario.is_light());
    let mut outcomes = thread::scope(|scope| {
        let threads: Vec<_> = light
            .into_iter()
            .map(|job| scope.spawn(move || run_job(job)))
            .collect();
        threads.into_iter().map(join).collect::<Result<Vec<_>>>()
    })?;
    outcomes.extend(heavy.into_iter().map(run_job));

    Ok(Results(outcomes))
}

/// Returns the lines above the table that describe the run.
pub(crate) fn legend(args: &Args) -> [String; 3] {
    [
        format!(
            "Edge load, Kubernetes and stalls: {} s after a warm-up. Other loads: {} keys with values of {} B, {} s each",
            args.duration,
            args.key_count(),
            args.value_bytes,
            args.seconds
        ),
        format!("Tuned etcd: `{}`", ETCD_TUNING.join(" ")),
        "Ratios are kvorum/etcd".to_owned(),
    ]
}

fn selected(args: &Args) -> impl Iterator<Item = Scenario> {
    let all = Scenario::value_variants().iter().copied();
    let chosen = match &args.scenarios[..] {
        [] if args.everyday => Scenario::EVERYDAY,
        [] => Scenario::EDGE,
        named => named,
    };
    all.filter(move |scenario| chosen.contains(scenario))
}

fn contenders(binaries: &[ServerBinary]) -> Vec<(Contender, ServerBinary)> {
    let mut all = Vec::new();
    for binary in binaries {
        let contender = match binary.kind {
            ServerKind::Etcd => Contender::Etcd,
            ServerKind::Kvorum => Contender::Kvorum,
        };
        all.push((contender, binary.clone()));

        if !binary.is_kvorum() {
            let mut tuned = binary.clone();
            tuned.extra_flags = ETCD_TUNING.iter().map(|flag| (*flag).to_owned()).collect();
            all.push((Contender::TunedEtcd, tuned));
        }
    }

    all
}

fn ensure_root() -> Result<()> {
    ensure!(
        rustix::process::geteuid().is_root(),
        "these scenarios require root to create loop devices and a cgroup\n\
         Run: sudo {}\n\
         Or select only scenarios that need neither: --scenarios failover,rewrite,writers,cluster",
        std::env::args().collect::<Vec<_>>().join(" ")
    );
    Ok(())
}

fn join<T>(thread: thread::ScopedJoinHandle<'_, T>) -> Result<T> {
    thread
        .join()
        .map_err(|_| anyhow!("a benchmark thread panicked"))
}
