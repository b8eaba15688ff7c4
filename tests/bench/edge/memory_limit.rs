//! Scenario in a cgroup with little memory: writers, full listings and a snapshot, all concurrently.

use std::{
    slice,
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kvorum_tests::cgroup::Cgroup;
use kvorum_tests::until::within;

use super::{
    Trial,
    heavy::{CLIENTS, CONNECTIONS},
    join,
    results::{Goal, Metric},
};
use crate::{
    call_stats::{CallStats, Phase},
    client::{Client, ConnectOptions},
    keyspace::KeyNumber,
    load::{Load, call_once},
    measure,
    process_stats::{Memory, Pid},
    request,
    response::{self, RangeExpectation},
    server::Server,
    unary,
    workload::Workload,
};

pub(super) const METRICS: &[Metric] = &[
    Metric(
        "128 MiB limit, 256 writers, 20 listings, snapshot: members killed",
        Goal::AtMost(0.0),
    ),
    Metric("128 MiB limit: failed requests", Goal::None),
    Metric("128 MiB limit: peak anonymous memory, MiB", Goal::None),
];

const LIMIT_BYTES: u64 = 128 << 20;
const LISTINGS: usize = 20;
const POLL: Duration = Duration::from_millis(10);

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let cgroup = Cgroup::create("bench", LIMIT_BYTES)?;
    let mut binary = trial.binary.clone();
    binary.cgroup = Some(cgroup.path.clone());
    let mut server = Server::start(binary, trial.dir, 1, false)?;
    let (endpoint, pid) = (server.endpoint(), server.first_pid());

    let is_done = AtomicBool::new(false);
    let (stats, peak_mib) = thread::scope(|scope| {
        let sampler = scope.spawn(|| sample_peak(pid, &is_done));
        let stats = apply_load(trial, &endpoint);
        is_done.store(true, Ordering::Relaxed);
        (stats, join(sampler))
    });

    let stats = stats?;
    for message in &stats.error_messages {
        eprintln!("memory-limit: request failed: {message}");
    }

    // A killed process closes its connections before it can be reaped.
    let is_serving = measure::read_one(&endpoint);
    let grace = if is_serving.is_ok() {
        Duration::ZERO
    } else {
        Duration::from_secs(5)
    };
    let exit = within(grace, POLL, || server.expect_alive().err().ok_or(())).ok();
    match &exit {
        Some(error) => eprintln!("memory-limit: {error:#}"),
        None => is_serving.context("the member is running, but serves no reads")?,
    }

    Ok(vec![
        f64::from(exit.is_some()),
        stats.errors as f64,
        peak_mib?,
    ])
}

/// Returns the peak of anonymous memory. The kernel's own peaks are of no use: the cgroup's includes the page cache,
/// which grows to the limit, and the process's includes pages of the binary that are charged to another cgroup.
fn sample_peak(pid: Pid, is_done: &AtomicBool) -> f64 {
    let mut peak_mib: f64 = 0.0;
    while !is_done.load(Ordering::Relaxed) {
        thread::sleep(POLL);
        // Fails once the process was killed.
        if let Ok(memory) = Memory::of(pid) {
            peak_mib = peak_mib.max(memory.anonymous_mib);
        }
    }
    peak_mib
}

/// Loads the keys, then runs all clients. Failed requests are results, and are returned in the statistics.
fn apply_load(trial: &Trial, endpoint: &ConnectOptions) -> Result<CallStats> {
    let options = trial.args.options(Workload::Put);
    let mut stats = CallStats::new()?;
    if let Err(error) = measure::fill(endpoint, options) {
        // Without all keys, the scenario has a result only if the member was killed.
        ensure!(measure::read_one(endpoint).is_err(), error);
        stats.fail(&format!("initial load: {error:#}"));
        return Ok(stats);
    }

    let mut load = Load::connect(slice::from_ref(endpoint), CONNECTIONS as usize)?;
    unary::spawn(
        &mut load,
        options,
        &measure::assign_connections(CLIENTS, CONNECTIONS),
    );
    load.set_phase(Phase::Measure);
    let expected = RangeExpectation {
        first: KeyNumber(0),
        keys: options.keys,
        value_bytes: options.value_bytes,
        in_full: trial.args.check,
    };

    let results = thread::scope(|scope| {
        let list = move || {
            call_once(endpoint, async |client| list(client, expected).await).context("listing")
        };
        let mut readers: Vec<_> = (0..LISTINGS).map(|_| scope.spawn(list)).collect();
        readers.push(scope.spawn(|| call_once(endpoint, download_snapshot).context("snapshot")));

        let are_done = || readers.iter().all(|reader| reader.is_finished());
        let written =
            write_until(&mut load, trial.args.durations().measured, are_done).context("put");
        let read = readers.into_iter().map(|reader| join(reader)?);
        read.chain([written]).collect::<Vec<_>>()
    });

    for error in results.into_iter().filter_map(Result::err) {
        stats.fail(&format!("{error:#}"));
    }
    stats.add(&load.stats()?)?;
    Ok(stats)
}

/// Runs the writers for at least `minimum`, and until `is_done`.
fn write_until(load: &mut Load, minimum: Duration, is_done: impl Fn() -> bool) -> Result<()> {
    load.run_for(minimum)?;
    while !is_done() {
        load.run_for(Duration::from_millis(100))?;
    }

    load.set_phase(Phase::Drain);
    load.run_to_completion()
}

async fn list(client: &mut Client, expected: RangeExpectation) -> Result<()> {
    let listing = client
        .range(request::range(expected.first, expected.keys))
        .await?;
    response::range(&listing, expected).map(drop)
}

pub(super) async fn download_snapshot(client: &mut Client) -> Result<()> {
    let mut stream = client.snapshot().await?;
    let mut bytes = 0;
    while let Some(chunk) = stream.message().await? {
        bytes += chunk.blob.len();
    }

    ensure!(bytes > 0, "the snapshot is empty");
    Ok(())
}
