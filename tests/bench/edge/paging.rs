//! Listing of a large prefix in pages, as Kubernetes and other clients do it.
//!
//! A client does not know where a page ends. It asks for the rest of the prefix with a `limit`, at the revision of the
//! first page, and the server counts all remaining keys for each response.

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;

use super::{
    Trial,
    heavy::IDLE_TIMEOUT,
    results::{Goal, Metric},
    scale::put_in_batches,
};
use crate::{
    client::Client,
    keyspace::{KeyNumber, PREFIX},
    load::{new_runtime, with_timeout},
    process_stats::Usage,
    request, response,
    server::{Server, wait_until_idle},
};

#[rustfmt::skip]
pub(super) const METRICS: &[Metric] = &[
    Metric("Paging: keys", Goal::None),
    Metric("Paging: server CPU time per page of 500, ms", Goal::AtMost(3.0)),
    Metric("Paging: server CPU time to count all keys, ms", Goal::AtMost(1.0)),
    Metric("Paging: server CPU time per 500 keys through RangeStream, ms", Goal::RatioAtMost(0.25)),
];

const PAGE_KEYS: u64 = 500;
/// Number of measured pages and counts. The first pages are the most expensive ones.
const REQUESTS_MAX: u64 = 100;

pub(super) fn run(trial: &Trial) -> Result<Vec<f64>> {
    let keys = trial.args.keys.unwrap_or(1_000_000);
    let server = Server::start(trial.binary.clone(), trial.dir, 1, false)?;
    put_in_batches(trial, &server, keys, KeyNumber)?;
    wait_until_idle(&server.pids(), 10 * IDLE_TIMEOUT);

    let requests = keys.div_ceil(PAGE_KEYS).min(REQUESTS_MAX);
    let cpu_ms = || anyhow::Ok(Usage::of(server.first_pid())?.cpu_us / 1e3 / requests as f64);
    new_runtime()?.block_on(async {
        let mut client = Client::connect(&server.endpoint()).await?;
        let start_ms = cpu_ms()?;

        let (mut from, mut revision) = (Bytes::from_static(PREFIX), 0);
        for number in 0..requests {
            let request = request::page(from, PAGE_KEYS.cast_signed(), revision);
            let page = with_timeout(client.range(request)).await?;
            let rest = keys - number * PAGE_KEYS;
            ensure!(
                page.count == rest.cast_signed(),
                "counted {} of {rest} keys",
                page.count
            );

            let last = page.kvs.last().context("a page is empty")?;
            from = [&last.key[..], b"\0"].concat().into();
            if revision == 0 {
                revision = response::revision(page.header.as_ref())?.0;
            }
        }
        let paged_ms = cpu_ms()?;

        for _ in 0..requests {
            let count = with_timeout(client.range(request::count())).await?.count;
            ensure!(
                count == keys.cast_signed(),
                "counted {count} of {keys} keys"
            );
        }
        let counted_ms = cpu_ms()?;
        let listed = client
            .stream_range(request::page(Bytes::from_static(PREFIX), 0, 0))
            .await?;
        ensure!(listed as u64 == keys, "listed {listed} of {keys} keys");
        let streamed_ms = (cpu_ms()? - counted_ms) * (requests * PAGE_KEYS) as f64 / keys as f64;

        Ok(vec![
            keys as f64,
            paged_ms - start_ms,
            counted_ms - paged_ms,
            streamed_ms,
        ])
    })
}
