//! Bulk loads of large values. Their cost in disk space depends on how well their size fits the pages of the state file.

use std::fs;
use std::os::unix::fs::MetadataExt as _;

use anyhow::{Context as _, Result};

use super::{
    Trial,
    heavy::IDLE_TIMEOUT,
    results::{Goal, Metric},
};
use crate::{
    load::call_once,
    measure,
    process_stats::Usage,
    server::{Server, wait_until_idle},
    unary::RunOptions,
    workload::Workload,
};

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    Metric("Values of 4.2 kB: server CPU time per put, µs", Goal::RatioAtMost(0.5)),
    Metric("Values of 4.2 kB: state file, bytes per byte of value", Goal::None),
    Metric("Values of 4.2 kB: written, bytes per byte of value", Goal::None),
    Metric("Values of 9 kB: server CPU time per put, µs", Goal::RatioAtMost(0.5)),
    Metric("Values of 9 kB: state file, bytes per byte of value", Goal::None),
    Metric("Values of 9 kB: written, bytes per byte of value", Goal::None),
    Metric("Values of 100 kB: server CPU time per put, µs", Goal::RatioAtMost(0.5)),
    Metric("Values of 100 kB: state file, bytes per byte of value", Goal::None),
    Metric("Values of 100 kB: written, bytes per byte of value", Goal::None),
];

/// The first two are just above a power of two, which is kvorum's worst case.
const VALUE_BYTES: [usize; 3] = [4200, 9000, 100_000];
const LOADED_BYTES: usize = 400_000_000;

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let results = VALUE_BYTES.into_iter().map(|bytes| load(trial, bytes));
    Ok(results.collect::<Result<Vec<_>>>()?.concat())
}

/// Loads a new member with values of one size, and returns the three metrics for that size.
fn load(trial: &Trial, value_bytes: usize) -> Result<[f64; 3]> {
    let keys = (LOADED_BYTES / value_bytes) as u64;
    let options = RunOptions {
        keys,
        value_bytes,
        ..trial.args.options(Workload::Put)
    };
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    let before = Usage::of(server.first_pid())?;

    // The compaction has nothing to remove, but both servers write their state file before they confirm it.
    measure::fill(&server.endpoint(), options)?;
    call_once(&server.endpoint(), async |client| {
        client.compact(keys.cast_signed()).await
    })?;
    wait_until_idle(&server.pids(), IDLE_TIMEOUT);
    let after = Usage::of(server.first_pid())?;

    let state_file = server.data_dir().join(if trial.binary.is_kvorum() {
        "state.redb"
    } else {
        "member/snap/db"
    });
    let state_bytes = 512 * fs::metadata(state_file).context("no state file")?.blocks();
    drop(server);
    fs::remove_dir_all(trial.dir)?;

    Ok([
        (after.cpu_us - before.cpu_us) / keys as f64,
        state_bytes as f64 / LOADED_BYTES as f64,
        (after.written_bytes - before.written_bytes) as f64 / LOADED_BYTES as f64,
    ])
}
