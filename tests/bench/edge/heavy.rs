//! Scenarios that use all CPU time: memory, latency and rates with 256 clients.

use std::{
    slice,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use kvorum_test_support::Rng;

use super::{
    Trial,
    results::{Goal, Metric},
};
use crate::{
    call_stats::Phase,
    client::ConnectOptions,
    keyspace::{KeyNumber, Values},
    load::{Load, call_once},
    measure::{self, Measurement},
    process_stats::Memory,
    request, response,
    server::{Server, wait_until_idle},
    unary::RunOptions,
    workload::{Row, TargetMembers, Workload},
};

pub(super) const REWRITE_METRICS: &[Metric] = &[Metric(
    "8 keys rewritten, with compaction: anonymous memory, MiB",
    Goal::AtMost(16.0),
)];

pub(super) const WRITERS_METRICS: &[Metric] = &[
    Metric("256 writers: RSS, MiB", Goal::RatioAtMost(1.0)),
    Metric("256 writers: put latency (p99), ms", Goal::RatioAtMost(0.3)),
    Metric("256 writers: puts/s", Goal::RatioAtLeast(3.5)),
    Metric("256 readers: gets/s", Goal::RatioAtLeast(3.5)),
    Metric("256 readers: ranges of 100 keys/s", Goal::RatioAtLeast(3.0)),
];

pub(super) const CLUSTER_METRICS: &[Metric] = &[Metric(
    "256 writers, three members: sum of RSS, MiB",
    Goal::RatioAtMost(1.0),
)];

#[rustfmt::skip]
pub(super) const DEFAULT_SETUP_METRICS: &[Metric] = &[
    Metric("Default setup, 256 clients: puts/s", Goal::RatioAtLeast(1.0)),
    Metric("Default setup, 256 clients: server CPU time per put, µs", Goal::RatioAtMost(0.18)),
    Metric("Default setup, 256 clients: put latency (p99), ms", Goal::RatioAtMost(0.5)),
    Metric("Default setup, 256 clients: gets/s", Goal::RatioAtLeast(1.0)),
    Metric("Default setup, 256 clients: server CPU time per get, µs", Goal::RatioAtMost(0.22)),
];

#[rustfmt::skip]
pub(super) const RENEWAL_METRICS: &[Metric] = &[
    Metric("256 clients: lease renewals/s", Goal::RatioAtLeast(1.0)),
    Metric("256 clients: server CPU time per lease renewal, µs", Goal::RatioAtMost(0.4)),
];

pub(super) const CLIENTS: u32 = 256;
pub(super) const CONNECTIONS: u32 = 16;

const REWRITTEN_KEYS: u64 = 8;
const COMPACTIONS: u64 = 10;
/// Time for a server to release memory after the last compaction.
const SETTLE_TIME: Duration = Duration::from_secs(5);
/// Maximum time to wait for background work of the previous load.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) fn rewrite(trial: &Trial) -> Result<Vec<f64>> {
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    let endpoint = server.endpoint();

    // 250,000 with the default number of keys.
    let puts = trial.args.key_count() * 5 / 2;
    for _ in 0..COMPACTIONS {
        rewrite_keys(trial, &endpoint, puts / COMPACTIONS)?;
        call_once(&endpoint, async |client| {
            let header = client.range(request::count()).await?.header;
            client.compact(response::revision(header.as_ref())?.0).await
        })?;
    }

    thread::sleep(SETTLE_TIME);
    Ok(vec![Memory::of(server.first_pid())?.anonymous_mib])
}

fn rewrite_keys(trial: &Trial, endpoint: &ConnectOptions, puts: u64) -> Result<()> {
    let mut random = Rng::with_seed(trial.args.seed);
    let values = Values::new(trial.args.value_bytes, &mut random);
    let started = Arc::new(AtomicU64::new(0));

    let mut load = Load::connect(slice::from_ref(endpoint), CONNECTIONS as usize)?;
    for connection in measure::assign_connections(CLIENTS, CONNECTIONS) {
        let (values, started, mut random) = (values.clone(), started.clone(), random.fork());
        load.spawn(connection, |mut client, recorder| async move {
            while started.fetch_add(1, Ordering::Relaxed) < puts {
                let key = KeyNumber(random.u64(..REWRITTEN_KEYS));
                let start_ns = recorder.now_ns();
                client
                    .put(request::put(key, values.pick(&mut random)))
                    .await?;
                recorder.record(start_ns, Ok(()));
            }
            Ok(())
        });
    }

    load.set_phase(Phase::Measure);
    load.run_to_completion()
}

pub(super) fn writers(trial: &Trial) -> Result<Vec<f64>> {
    let server = start_with_keys(trial, 1)?;
    let put = measure_workload(trial, &server, Workload::Put)?;
    let get = measure_workload(trial, &server, Workload::Get)?;
    let range = measure_workload(trial, &server, Workload::Range(100))?;

    Ok(vec![
        resident_mib(&put)?,
        put.p99_us / 1e3,
        put.per_second,
        get.per_second,
        range.per_second,
    ])
}

pub(super) fn cluster(trial: &Trial) -> Result<Vec<f64>> {
    let server = start_with_keys(trial, 3)?;
    let put = measure_workload(trial, &server, Workload::Put)?;
    Ok(vec![resident_mib(&put)?])
}

pub(super) fn default_setup(trial: &Trial) -> Result<Vec<f64>> {
    let server = Server::start_default_setup(trial.binary.clone(), trial.dir)?;
    measure::fill(&server.endpoint(), trial.args.options(Workload::Put))?;

    let [put, get] = [Workload::Put, Workload::Get].map(|workload| {
        let options = trial.args.options(workload);
        measure_via(trial, &server, TargetMembers::All, options, CLIENTS)
    });
    let put = put?;
    let get = get?;

    Ok(vec![
        put.per_second,
        put.server_cpu_us()?,
        put.p99_us / 1e3,
        get.per_second,
        get.server_cpu_us()?,
    ])
}

pub(super) fn renewals(trial: &Trial) -> Result<Vec<f64>> {
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    let renewals = measure_workload(trial, &server, Workload::Lease)?;
    Ok(vec![renewals.per_second, renewals.server_cpu_us()?])
}

pub(super) fn start_with_keys(trial: &Trial, members: usize) -> Result<Server> {
    let server = Server::start(trial.binary.clone(), trial.dir, members, false)?;
    measure::fill(&server.leader()?, trial.args.options(Workload::Put))?;
    Ok(server)
}

fn measure_workload(trial: &Trial, server: &Server, workload: Workload) -> Result<Measurement> {
    measure_clients(trial, server, trial.args.options(workload), CLIENTS)
}

pub(super) fn measure_clients(
    trial: &Trial,
    server: &Server,
    options: RunOptions,
    clients: u32,
) -> Result<Measurement> {
    measure_via(trial, server, TargetMembers::Leader, options, clients)
}

pub(super) fn measure_via(
    trial: &Trial,
    server: &Server,
    via: TargetMembers,
    options: RunOptions,
    clients: u32,
) -> Result<Measurement> {
    let args = trial.args;
    let workload = options.workload;
    let row = Row {
        via,
        workload,
        clients,
        connections: CONNECTIONS,
    };
    wait_until_idle(&server.pids(), IDLE_TIMEOUT);

    let targets = [server.target(row.via)?];
    let mut cells = measure::measure(&targets, row, options, args.putters, args.durations())?;
    let cell = cells.pop().context("no measurement")?;
    ensure!(
        cell.errors == 0,
        "{} {workload} requests failed: {}",
        cell.errors,
        cell.error_messages.join("; ")
    );
    Ok(cell)
}

fn resident_mib(cell: &Measurement) -> Result<f64> {
    Ok(cell.server.context("no memory measurement")?.resident_mib)
}
