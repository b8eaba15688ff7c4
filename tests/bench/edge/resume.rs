//! Watchers that resume at an old revision, as they do when their clients reconnect to a member that has restarted.

use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use kvorum_proto::etcdserverpb::{self as pb, watch_request::RequestUnion};
use tokio_stream::StreamExt as _;

use super::{
    Trial,
    heavy::IDLE_TIMEOUT,
    results::{Goal, Metric},
    scale::put_in_batches,
};
use crate::{
    client::Client,
    keyspace::KeyNumber,
    load::{new_runtime, with_timeout},
    process_stats::Usage,
    request,
    server::{Server, wait_until_idle},
};

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    Metric("3,000 watchers resume over 100,000 changes: server CPU time, ms", Goal::RatioAtMost(0.2)),
    Metric("3,000 watchers resume over 100,000 changes: time to the last event, ms", Goal::RatioAtMost(1.0)),
];

const WATCHERS: u64 = 3000;
const CHANGES: u64 = 100_000;
/// Each watcher has its own range of keys, and every key was written once.
const KEYS_PER_WATCHER: u64 = 10;

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let mut server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    put_in_batches(trial, &server, CHANGES, KeyNumber)?;
    server.kill_and_restart()?;
    wait_until_idle(&server.pids(), IDLE_TIMEOUT);

    new_runtime()?.block_on(async {
        let mut client = Client::connect(&server.endpoint()).await?;
        let (before, start) = (Usage::of(server.first_pid())?, Instant::now());

        let requests = tokio_stream::iter((0..WATCHERS).map(watch_from_start));
        let mut responses = client
            .watch(requests.chain(tokio_stream::pending()))
            .await?;
        let mut events = 0;
        while events < WATCHERS * KEYS_PER_WATCHER {
            let response = with_timeout(async { Ok(responses.message().await?) }).await?;
            let response = response.context("the server ended the watch stream")?;
            ensure!(
                !response.canceled,
                "the server canceled a watch: {}",
                response.cancel_reason
            );
            events += response.events.len() as u64;
        }

        let cpu_us = Usage::of(server.first_pid())?.cpu_us - before.cpu_us;
        Ok(vec![cpu_us / 1e3, start.elapsed().as_secs_f64() * 1e3])
    })
}

/// Returns the request of one watcher. The ranges are spread evenly over the keys, and so over the history.
fn watch_from_start(watcher: u64) -> pb::WatchRequest {
    let keys = request::range(KeyNumber(watcher * (CHANGES / WATCHERS)), KEYS_PER_WATCHER);
    let create = pb::WatchCreateRequest {
        key: keys.key,
        range_end: keys.range_end,
        start_revision: 1,
        ..Default::default()
    };
    pb::WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    }
}
