//! Fan-out load: every watcher receives every put, and a putter sends its next value once all watchers have received
//! the previous one.
//!
//! Waiting for delivery bounds the backlog, so the rate is sustainable and the latency does not include a growing
//! queue.

use std::{
    convert::Infallible,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
};

use anyhow::{Context as _, Result, ensure};
use bytes::Buf as _;
use kvorum_test_support::Rng;
use tokio::sync::{Notify, SetOnce};
use tokio_stream::StreamExt as _;

use crate::{
    client::Client,
    keyspace::{KeyNumber, Values},
    load::{Load, Recorder},
    request,
    response::{self, Revision},
    unary::RunOptions,
};

/// Length of the tag at the start of each value: the putter's number and its sequence number.
const TAG_BYTES: usize = 16;

/// State shared by all watchers and putters.
struct FanOut {
    keys: u64,
    values: Values,
    watchers: u64,
    created_watches: AtomicU64,
    all_watching: SetOnce<()>,
    /// The current put of each putter.
    puts: Vec<PendingPut>,
}

#[derive(Default)]
struct PendingPut {
    sequence: AtomicU64,
    start_ns: AtomicU64,
    deliveries_left: AtomicU64,
    delivered: Notify,
}

/// Adds one watcher for each connection number in `watchers`, and one putter for each in `putters`.
pub(crate) fn spawn(
    load: &mut Load,
    options: RunOptions,
    watchers: &[usize],
    putters: &[usize],
) -> Result<()> {
    ensure!(
        options.value_bytes >= TAG_BYTES,
        "watch needs values of at least {TAG_BYTES} bytes"
    );

    let mut random = Rng::with_seed(options.seed);
    let fan_out = Arc::new(FanOut {
        keys: options.keys,
        values: Values::new(options.value_bytes, &mut random),
        watchers: watchers.len() as u64,
        created_watches: AtomicU64::new(0),
        all_watching: SetOnce::new(),
        puts: putters.iter().map(|_| PendingPut::default()).collect(),
    });

    for &connection in watchers {
        load.spawn_endless(connection, |client, recorder| {
            fan_out.clone().watch(client, recorder)
        });
    }

    for (number, &connection) in putters.iter().enumerate() {
        load.spawn(connection, |client, recorder| {
            fan_out.clone().put(client, recorder, number, random.fork())
        });
    }

    Ok(())
}

impl FanOut {
    async fn put(
        self: Arc<Self>,
        mut client: Client,
        recorder: Recorder,
        number: usize,
        mut random: Rng,
    ) -> Result<()> {
        self.all_watching.wait().await;

        let put = &self.puts[number];
        while recorder.should_continue() {
            let sequence = put.sequence.fetch_add(1, Ordering::SeqCst) + 1;
            let mut value = self.values.pick(&mut random).to_vec();
            value[..8].copy_from_slice(&(number as u64).to_be_bytes());
            value[8..TAG_BYTES].copy_from_slice(&sequence.to_be_bytes());
            let request = request::put(KeyNumber(random.u64(..self.keys)), value.into());

            put.deliveries_left.store(self.watchers, Ordering::SeqCst);
            put.start_ns.store(recorder.now_ns(), Ordering::SeqCst);

            // A failed put is never delivered, so the run cannot continue.
            let response = client.put(request).await.context("put failed")?;
            response::revision(response.header.as_ref())?;
            put.delivered.notified().await;
        }
        Ok(())
    }

    async fn watch(self: Arc<Self>, mut client: Client, recorder: Recorder) -> Result<Infallible> {
        // The request stream stays open, as with a real client.
        let requests = tokio_stream::once(request::watch_create()).chain(tokio_stream::pending());
        let mut responses = client.watch(requests).await?;
        let mut seen = Revision(0);

        loop {
            let response = responses
                .message()
                .await?
                .context("the server ended a watch stream")?;
            ensure!(
                !response.canceled,
                "the server canceled a watch: {}",
                response.cancel_reason
            );

            if response.created {
                if self.created_watches.fetch_add(1, Ordering::SeqCst) + 1 == self.watchers {
                    self.all_watching.set(())?;
                }
                continue;
            }

            ensure!(!response.events.is_empty(), "watch response without events");
            let now_ns = recorder.now_ns();
            for event in &response.events {
                let kv = response::put_event(event)?;
                let revision = Revision(kv.mod_revision);
                ensure!(
                    revision > seen,
                    "watcher received {revision:?} after {seen:?}"
                );
                seen = revision;

                let start_ns = self.count_delivery(&kv.value)?;
                recorder.stats().record(now_ns.saturating_sub(start_ns));
            }
        }
    }

    /// Counts the delivery of a value to one watcher. Returns the time at which its put started.
    fn count_delivery(&self, mut value: &[u8]) -> Result<u64> {
        let number = value.try_get_u64()?;
        let sequence = value.try_get_u64()?;
        let put = self
            .puts
            .get(number as usize)
            .with_context(|| format!("event from unknown putter {number}"))?;

        let current = put.sequence.load(Ordering::SeqCst);
        ensure!(
            sequence == current,
            "event of put {sequence} during put {current}"
        );

        // Read before the last delivery lets the putter overwrite it.
        let start_ns = put.start_ns.load(Ordering::SeqCst);
        let left = put.deliveries_left.fetch_sub(1, Ordering::SeqCst);
        ensure!(
            left > 0,
            "put {sequence} was delivered more often than there are watchers"
        );
        if left == 1 {
            put.delivered.notify_one();
        }

        Ok(start_ns)
    }
}
