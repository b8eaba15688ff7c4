//! Scenarios with millions of keys on three members.

use std::{
    collections::BTreeSet,
    ops::Range,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use rustix::process::{Resource, getrlimit, setrlimit};

use super::{
    Trial,
    everyday::list,
    heavy::{CLIENTS, measure_clients},
    results::{Goal, Metric},
};
use crate::{
    call_stats::Phase,
    client::Client,
    keyspace::{KeyNumber, Values},
    load::{Load, new_runtime, with_timeout},
    process_stats::{Memory, disk_mib},
    request, response,
    server::Server,
    unary::RunOptions,
    workload::Workload,
};

#[rustfmt::skip]
pub(super) const LARGE_METRICS: &[Metric] = &[
    Metric("Small store, three members: keys", Goal::None),
    Metric("Small store: random gets/s", Goal::RatioAtLeast(4.0)),
    Metric("Small store: server CPU time per get, µs", Goal::None),
    Metric("Medium store, three members: keys", Goal::None),
    Metric("Medium store: random gets/s", Goal::RatioAtLeast(4.0)),
    Metric("Medium store: server CPU time per get, µs", Goal::None),
    Metric("Medium store: anonymous memory after a restart, MiB", Goal::RatioAtMost(0.45)),
    Metric("Medium store: a new member becomes a voter, s", Goal::RatioAtMost(0.33)),
    Metric("Large store, three members: keys", Goal::None),
    Metric("Large store: random gets/s", Goal::RatioAtLeast(4.0)),
    Metric("Large store: server CPU time per get, µs", Goal::None),
    Metric("Large store: anonymous memory after a restart, MiB", Goal::AtMost(250.0)),
    Metric("Large store: a new member becomes a voter, s", Goal::AtMost(6.0)),
];

pub(super) const SCALE_METRICS: &[Metric] = &[
    Metric("Keys", Goal::None),
    Metric("Watch connections", Goal::None),
    Metric("Load all keys, s", Goal::None),
    Metric("List all keys in pages of 10,000, s", Goal::None),
    Metric("Compact after overwriting a tenth, s", Goal::None),
    Metric("Anonymous memory of a member, MiB", Goal::None),
    Metric("Data directory of a member, MiB", Goal::None),
    Metric("`kill -9` to first read, s", Goal::None),
    Metric("Anonymous memory after the restart, MiB", Goal::None),
    Metric("A new member becomes a voter, s", Goal::None),
];

const LOADERS: usize = 8;
const BATCH_PUTS: u64 = 100;
const PAGE_KEYS: u64 = 10_000;
const WATCHES_MAX: u64 = 10_000;
/// Time for a server to release the memory that it needed to start.
const SETTLE_TIME: Duration = Duration::from_secs(6);

/// Grows one cluster to a thirtieth, a third and all of the keys, and measures at each size.
pub(super) fn large(trial: &Trial) -> Result<Vec<f64>> {
    let large = trial.args.keys.unwrap_or(3_000_000);
    let (small, medium) = (large.div_ceil(30), large.div_ceil(3));
    let mut server = Server::start(trial.binary.clone(), trial.dir, 3, false)?;

    let mut values = Vec::from(grow_and_read(trial, &server, 0..small)?);
    for added in [small..medium, medium..large] {
        values.extend(grow_and_read(trial, &server, added)?);
        let [_, restarted_mib, join_s] = restart_and_replace(&mut server)?;
        values.extend([restarted_mib, join_s]);
    }
    Ok(values)
}

/// Adds keys, and returns the number of all keys, the random gets per second among them, and the CPU time of one.
fn grow_and_read(trial: &Trial, server: &Server, added: Range<u64>) -> Result<[f64; 3]> {
    let Range { start, end: keys } = added;
    put_in_batches(trial, server, keys - start, move |number| {
        KeyNumber(start + number)
    })?;

    let options = RunOptions {
        keys,
        ..trial.args.options(Workload::Get)
    };
    let gets = measure_clients(trial, server, options, CLIENTS)?;
    Ok([keys as f64, gets.per_second, gets.server_cpu_us()?])
}

pub(super) fn scale(trial: &Trial) -> Result<Vec<f64>> {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).context("failed to raise the limit of open files")?;

    let keys = trial.args.keys.unwrap_or(10_000_000);
    let mut server = Server::start(trial.binary.clone(), trial.dir, 3, false)?;
    let runtime = new_runtime()?;
    let mut values = runtime.block_on(watched_steps(trial, &server, keys))?;
    drop(runtime);

    values.extend(restart_and_replace(&mut server)?);
    Ok(values)
}

/// Loads, lists and compacts while the watch connections are open, and returns the values up to the restart.
async fn watched_steps(trial: &Trial<'_>, server: &Server, keys: u64) -> Result<Vec<f64>> {
    let endpoints = server.endpoints();
    let count = WATCHES_MAX.min(keys / 10);
    let mut watches = Vec::new();
    for (number, endpoint) in (0..count).zip(endpoints.iter().cycle()) {
        let mut client = Client::connect(endpoint).await?;
        let request = request::watch_key(KeyNumber(keys / 10 * number / count * 10));
        watches.push(with_timeout(client.watch_one(request)).await?);
    }
    let mut values = vec![keys as f64, watches.len() as f64];

    let start = Instant::now();
    let loading = || put_in_batches(trial, server, keys, KeyNumber);
    thread::scope(|scope| super::join(scope.spawn(loading)))??;
    values.push(start.elapsed().as_secs_f64());

    let mut client = Client::connect(&server.endpoint()).await?;
    let start = Instant::now();
    for first in (0..keys).step_by(PAGE_KEYS as usize) {
        with_timeout(list(
            &mut client,
            KeyNumber(first),
            PAGE_KEYS.min(keys - first),
        ))
        .await?;
    }
    values.push(start.elapsed().as_secs_f64());

    let overwriting = || put_in_batches(trial, server, keys / 10, |number| KeyNumber(10 * number));
    thread::scope(|scope| super::join(scope.spawn(overwriting)))??;
    for watch in &mut watches {
        // Each watched key was created and overwritten.
        let mut events = 0;
        while events < 2 {
            let response = with_timeout(async { Ok(watch.message().await?) }).await?;
            events += response.context("a watch has ended")?.events.len();
        }
        ensure!(events == 2, "a watch has received {events} events, not 2");
    }

    let header = client
        .range(request::get(KeyNumber(0), false))
        .await?
        .header;
    let start = Instant::now();
    client
        .compact(response::revision(header.as_ref())?.0)
        .await?;
    values.extend([
        start.elapsed().as_secs_f64(),
        Memory::of(server.first_pid())?.anonymous_mib,
        disk_mib(&server.data_dir())?,
    ]);
    Ok(values)
}

/// Returns the seconds that a restart takes, the anonymous memory after it, and the seconds that a new member takes.
fn restart_and_replace(server: &mut Server) -> Result<[f64; 3]> {
    let restart = server.kill_and_restart()?;
    thread::sleep(SETTLE_TIME);
    let memory = Memory::of(server.first_pid())?;
    let join = server.replace_follower()?;
    Ok([
        restart.as_secs_f64(),
        memory.anonymous_mib,
        join.as_secs_f64(),
    ])
}

/// Puts the keys of the numbers below `count`, in transactions.
pub(super) fn put_in_batches(
    trial: &Trial,
    server: &Server,
    count: u64,
    key_of: impl Fn(u64) -> KeyNumber + Copy + Send + 'static,
) -> Result<()> {
    let mut random = Rng::with_seed(trial.args.seed);
    let values = Values::new(trial.args.value_bytes, &mut random);
    let mut load = Load::connect(&[server.leader()?], LOADERS)?;

    for loader in 0..LOADERS {
        let (values, mut random) = (values.clone(), random.fork());
        load.spawn(loader, |mut client, recorder| async move {
            for first in (0..count)
                .step_by(BATCH_PUTS as usize)
                .skip(loader)
                .step_by(LOADERS)
            {
                // A transaction may put a key only once.
                let keys: BTreeSet<_> =
                    (first..count.min(first + BATCH_PUTS)).map(key_of).collect();
                let mut batch = pb::TxnRequest::default();
                for key in keys {
                    let put = request::put(key, values.pick(&mut random));
                    let request = Some(pb::request_op::Request::RequestPut(put));
                    batch.success.push(pb::RequestOp { request });
                }

                let start_ns = recorder.now_ns();
                client.txn(batch).await?;
                recorder.record(start_ns, Ok(()));
            }
            Ok(())
        });
    }

    load.set_phase(Phase::Measure);
    load.run_to_completion()
}
