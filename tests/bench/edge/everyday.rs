//! Scenarios beyond freshly written data and uniform clients: restarts, overwrites, listings and an idle cluster.

use std::{process::Command, thread, time::Duration, time::Instant};

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;

use super::{
    Trial,
    heavy::{CONNECTIONS, measure_clients, start_with_keys},
    join,
    results::{Goal, Metric},
    scale::put_in_batches,
};
use crate::{
    call_stats::{CallStats, Phase},
    client::Client,
    keyspace::{KeyNumber, Values},
    load::Load,
    measure, request,
    server::Server,
    unary::{self, RunOptions},
    workload::Workload,
};

#[rustfmt::skip]
pub(super) const RESTART_METRICS: &[Metric] = &[
    Metric("After a restart: ranges of 500 out of 50,000 values of 2 kB, per second", Goal::RatioAtLeast(3.0)),
    Metric("After a restart: server CPU time per range, µs", Goal::None),
    Metric("After a restart: Kubernetes-like mix, operations/s", Goal::RatioAtLeast(1.0)),
    Metric("After a restart: Kubernetes-like mix (p99), ms", Goal::RatioAtMost(1.0)),
];

#[rustfmt::skip]
pub(super) const OVERWRITE_METRICS: &[Metric] = &[
    Metric("After random overwrites: ranges of 100 keys/s", Goal::RatioAtLeast(4.0)),
    Metric("After random overwrites: server CPU time per range, µs", Goal::None),
];

#[rustfmt::skip]
pub(super) const LISTING_METRICS: &[Metric] = &[
    Metric("Four clients list 40 MB each: put latency (p50), ms", Goal::AtMost(2.0)),
    Metric("Four clients list 40 MB each: put latency (p99), ms", Goal::None),
    Metric("Four clients list 40 MB each: listings/s", Goal::RatioAtLeast(1.0)),
];

pub(super) const IDLE_METRICS: &[Metric] = &[Metric(
    "Three idle members: TCP payload between them, kB/s",
    Goal::RatioAtMost(1.0),
)];

const OBJECTS: u64 = 50_000;
const OBJECT_BYTES: usize = 2000;
/// The page size of Kubernetes' clients.
const PAGE_KEYS: u64 = 500;
const LISTED_KEYS: u64 = 20_000;
const LISTERS: usize = 4;
const IDLE_TIME: Duration = Duration::from_secs(10);

/// Starts one member with values of the size of Kubernetes objects.
fn start_with_objects(trial: &Trial, keys: u64) -> Result<(Server, RunOptions)> {
    let options = RunOptions {
        keys,
        value_bytes: OBJECT_BYTES,
        ..trial.args.options(Workload::Put)
    };
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    measure::fill(&server.endpoint(), options)?;
    Ok((server, options))
}

pub(super) fn restart(trial: &Trial) -> Result<Vec<f64>> {
    let (mut server, mut options) = start_with_objects(trial, OBJECTS)?;
    server.kill_and_restart()?;
    options.workload = Workload::Range(PAGE_KEYS);
    let ranges = measure_clients(trial, &server, options, CONNECTIONS)?;

    server.kill_and_restart()?;
    let mut random = Rng::with_seed(options.seed);
    let values = Values::new(OBJECT_BYTES, &mut random);
    let mut load = Load::connect(&server.endpoints(), CONNECTIONS as usize)?;
    load.spawn_endless(0, |mut client, _| async move {
        let mut request = request::watch_create();
        if let Some(pb::watch_request::RequestUnion::CreateRequest(create)) =
            &mut request.request_union
        {
            create.prev_kv = true;
        }
        let mut events = client.watch_one(request).await?;
        loop {
            events.message().await?.context("the watch has ended")?;
        }
    });
    for connection in 0..CONNECTIONS as usize {
        let (values, mut random) = (values.clone(), random.fork());
        load.spawn(connection, |mut client, recorder| async move {
            while recorder.should_continue() {
                let start_ns = recorder.now_ns();
                kubernetes_operation(&mut client, values.pick(&mut random), &mut random).await?;
                recorder.record(start_ns, Ok(()));
            }
            Ok(())
        });
    }
    let mix = run(trial, load)?;

    Ok(vec![
        ranges.per_second,
        ranges.server_cpu_us()?,
        mix.operations as f64 / trial.args.seconds,
        mix.latency_us(0.99) / 1e3,
    ])
}

/// Lists a page (2%), reads an object (68%), or reads it and updates it unless it has changed (30%).
async fn kubernetes_operation(client: &mut Client, value: Bytes, random: &mut Rng) -> Result<()> {
    let key = KeyNumber(random.u64(..OBJECTS - PAGE_KEYS));
    let percentile = random.u64(..100);
    if percentile < 2 {
        return list(client, key, PAGE_KEYS).await;
    }

    let found = client.range(request::get(key, false)).await?;
    let object = found.kvs.first().context("a key is missing")?;
    if percentile >= 70 {
        let mut update = request::txn(key, value);
        let compare = &mut update.compare[0];
        compare.set_result(pb::compare::CompareResult::Equal);
        compare.set_target(pb::compare::CompareTarget::Mod);
        compare.target_union = Some(pb::compare::TargetUnion::ModRevision(object.mod_revision));
        client.txn(update).await?;
    }
    Ok(())
}

/// Reads consecutive keys, all of which must exist.
pub(super) async fn list(client: &mut Client, first: KeyNumber, keys: u64) -> Result<()> {
    let found = client.range(request::range(first, keys)).await?.kvs.len();
    ensure!(found as u64 == keys, "received {found} of {keys} keys");
    Ok(())
}

pub(super) fn overwrites(trial: &Trial) -> Result<Vec<f64>> {
    let server = start_with_keys(trial, 1)?;
    let keys = trial.args.key_count();
    put_in_batches(trial, &server, 3 * keys, move |number| {
        KeyNumber(Rng::with_seed(number).u64(..keys))
    })?;

    let options = trial.args.options(Workload::Range(100));
    let ranges = measure_clients(trial, &server, options, CONNECTIONS)?;
    Ok(vec![ranges.per_second, ranges.server_cpu_us()?])
}

pub(super) fn listings(trial: &Trial) -> Result<Vec<f64>> {
    let (server, options) = start_with_objects(trial, LISTED_KEYS)?;
    let mut listers = Load::connect(&server.endpoints(), LISTERS)?;
    for connection in 0..LISTERS {
        listers.spawn(connection, |mut client, recorder| async move {
            while recorder.should_continue() {
                let start_ns = recorder.now_ns();
                list(&mut client, KeyNumber(0), LISTED_KEYS).await?;
                recorder.record(start_ns, Ok(()));
            }
            Ok(())
        });
    }

    // The writer has its own thread, or it would measure how long the listers take to decode.
    let mut writer = Load::connect(&server.endpoints(), 1)?;
    unary::spawn(&mut writer, options, &[0]);
    thread::scope(|scope| {
        let listing = scope.spawn(|| run(trial, listers));
        let puts = run(trial, writer)?;
        Ok(vec![
            puts.latency_us(0.5) / 1e3,
            puts.latency_us(0.99) / 1e3,
            join(listing)??.operations as f64 / trial.args.seconds,
        ])
    })
}

pub(super) fn idle(trial: &Trial) -> Result<Vec<f64>> {
    let server = Server::start(trial.binary.clone(), trial.dir, 3, false)?;
    thread::sleep(IDLE_TIME / 2);

    let before = peer_bytes(&server)?;
    let start = Instant::now();
    thread::sleep(IDLE_TIME);
    let bytes = peer_bytes(&server)?
        .checked_sub(before)
        .context("a connection between the members was closed")?;
    Ok(vec![bytes as f64 / 1e3 / start.elapsed().as_secs_f64()])
}

/// Returns the payload of the open connections to the peer ports, in both directions, as the kernel counts it.
fn peer_bytes(server: &Server) -> Result<u64> {
    let mut bytes = 0;
    for port in server.peer_ports() {
        let filter = format!("sport = :{port} or dport = :{port}");
        let output = Command::new("ss")
            .args(["-tin", &filter])
            .output()
            .context("failed to run ss; install iproute2")?;
        ensure!(output.status.success(), "ss failed: {}", output.status);

        for field in String::from_utf8_lossy(&output.stdout).split_whitespace() {
            if let Some(count) = field.strip_prefix("bytes_received:") {
                bytes += count.parse::<u64>()?;
            }
        }
    }
    Ok(bytes)
}

/// Runs a load for `--seconds`, without a warm-up.
pub(super) fn run(trial: &Trial, mut load: Load) -> Result<CallStats> {
    load.set_phase(Phase::Measure);
    load.run_for(trial.args.durations().measured)?;
    load.set_phase(Phase::Drain);
    load.run_to_completion()?;

    let stats = load.stats()?;
    ensure!(stats.errors == 0, "{}", stats.error_messages.join("; "));
    Ok(stats)
}
