//! The list of changes for a quiet folder, whose changes all precede a long history of other keys.

use std::{
    fs::File,
    os::{fd::AsRawFd as _, unix::net::UnixStream},
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::http;

use super::{
    Trial, everyday,
    heavy::IDLE_TIMEOUT,
    join,
    results::{Goal, Metric},
};
use crate::{
    load::{Load, call_once},
    measure,
    server::{Server, wait_until_idle},
    unary::{self, RunOptions},
    workload::Workload,
};

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    Metric("Changes: revisions of other keys", Goal::None),
    Metric("Changes: first page of a quiet folder (slowest request), ms", Goal::AtMost(200.0)),
    Metric("Changes: put latency (p99) without these requests, ms", Goal::None),
    Metric("Changes: put latency (p99) with 20 of them per second, ms", Goal::None),
    Metric("Changes: first page beside a key with 100,000 rewrites (slowest request), ms", Goal::AtMost(200.0)),
];

const FOLDER: &str = "/quiet/";
const FOLDER_KEYS: u64 = 250;
/// Each key of the folder is written this many times, which is too few to count as changing constantly.
const VERSIONS: u64 = 4;
const REWRITES: u64 = 100_000;
const REWRITERS: u64 = 50;
const REQUEST_PAUSE: Duration = Duration::from_millis(50);

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    for number in 0..FOLDER_KEYS * VERSIONS {
        let key = format!("{FOLDER}{}", number % FOLDER_KEYS);
        let put = pb::PutRequest {
            key: key.into(),
            value: "value".into(),
            ..pb::PutRequest::default()
        };
        call_once(&server.endpoint(), async |client| client.put(put).await)?;
    }

    // Each key is written by a put of its own, and so has a revision of its own.
    let options = RunOptions {
        keys: trial.args.keys.unwrap_or(1_000_000),
        ..trial.args.options(Workload::Put)
    };
    measure::fill(&server.endpoint(), options)?;
    wait_until_idle(&server.pids(), 10 * IDLE_TIMEOUT);

    let data_dir = server.data_dir();
    let (mut slowest, revision) = first_page(&data_dir)?;
    let revisions = revision - 1 - FOLDER_KEYS * VERSIONS;
    ensure!(
        revisions >= options.keys,
        "other keys have only {revisions} revisions"
    );

    let put_p99_ms = || {
        let mut writer = Load::connect(&server.endpoints(), 1)?;
        unary::spawn(&mut writer, options, &[0]);
        anyhow::Ok(everyday::run(trial, writer)?.latency_us(0.99) / 1e3)
    };
    let alone_ms = put_p99_ms()?;
    let disturbed_ms = thread::scope(|scope| {
        let writer = scope.spawn(put_p99_ms);
        while !writer.is_finished() {
            slowest = slowest.max(first_page(&data_dir)?.0);
            thread::sleep(REQUEST_PAUSE);
        }
        join(writer)?
    })?;

    Ok(vec![
        revisions as f64,
        slowest.as_secs_f64() * 1e3,
        alone_ms,
        disturbed_ms,
        beside_rewrites(&server)?.as_secs_f64() * 1e3,
    ])
}

/// Rewrites one key of the folder, and returns the slowest of several requests for the first page.
fn beside_rewrites(server: &Server) -> Result<Duration> {
    let endpoint = server.endpoint();
    let put = pb::PutRequest::new(format!("{FOLDER}0"), "value");
    let rewrite = || {
        call_once(&endpoint, async |client| {
            for _ in 1..REWRITES / REWRITERS {
                client.put(put.clone()).await?;
            }
            client.put(put.clone()).await
        })
    };
    thread::scope(|scope| {
        let writers: Vec<_> = (0..REWRITERS).map(|_| scope.spawn(rewrite)).collect();
        writers
            .into_iter()
            .try_for_each(|writer| join(writer)?.map(drop))
    })?;
    wait_until_idle(&server.pids(), IDLE_TIMEOUT);

    let mut slowest = Duration::ZERO;
    for _ in 0..20 {
        slowest = slowest.max(first_page(&server.data_dir())?.0);
    }
    Ok(slowest)
}

/// Requests the first page, and checks that it has all keys. Returns the time that it took, and the store's revision.
fn first_page(data_dir: &Path) -> Result<(Duration, u64)> {
    // The path of a Unix socket is limited to 107 bytes.
    let directory = File::open(data_dir)?;
    let socket = UnixStream::connect(format!(
        "/proc/self/fd/{}/admin.sock",
        directory.as_raw_fd()
    ))?;

    let start = Instant::now();
    let response = http::request(
        socket,
        &format!("GET /admin/v1/keys/changes?prefix={FOLDER}"),
        &[],
        "",
    )?;
    let elapsed = start.elapsed();

    let entries = response.body["entries"].as_array().into_iter().flatten();
    let added: u64 = entries.filter_map(|entry| entry["added"].as_u64()).sum();
    let folded = response.body["constant_count"].as_u64().unwrap_or(0);
    match response.body["revision"].as_u64() {
        Some(revision) if added + folded == FOLDER_KEYS => Ok((elapsed, revision)),
        _ => anyhow::bail!("the page lacks keys: {}", response.text),
    }
}
