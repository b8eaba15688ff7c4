//! What a put costs the block device, by file system.

use anyhow::Result;

use super::{
    Trial,
    disk::{FileSystem, ServerOnDisks},
    results::{Goal, Metric},
    steady::{self, Pattern, Writer},
};
use crate::server::Server;

const GOAL: Goal = Goal::RatioAtMost(0.5);

/// In the order of [`FILE_SYSTEMS`].
pub(super) const METRICS: &[Metric] = &[
    Metric("ext4: written per put, kB", GOAL),
    Metric("XFS: written per put, kB", GOAL),
    Metric("Btrfs: written per put, kB", GOAL),
];
const FILE_SYSTEMS: [FileSystem; 3] = [FileSystem::Ext4, FileSystem::Xfs, FileSystem::Btrfs];

const PUTS_PER_SECOND: f64 = 7.0;
const PATTERN: Pattern = Pattern {
    members: 1,
    initial_keys: 0,
    writers: &[Writer {
        keys: 30,
        puts_per_second: PUTS_PER_SECOND,
        value_bytes: 256,
        lease_ttl: None,
    }],
    client_compacts: false,
};

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let measure = |file_system| {
        let start = || Server::start(trial.binary.clone(), trial.dir, PATTERN.members, false);
        let mut member = ServerOnDisks::start_on(file_system, trial, PATTERN.members, start)?;

        let observed = steady::observe(trial, &PATTERN, &mut member)?;
        Ok(observed.bytes_per_second / PUTS_PER_SECOND / 1e3)
    };
    FILE_SYSTEMS.into_iter().map(measure).collect()
}
