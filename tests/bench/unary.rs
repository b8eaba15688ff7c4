//! Closed-loop load of unary calls: each client sends its next request after the response to the previous one.

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use anyhow::{Result, ensure};
use kvorum_test_support::Rng;

use crate::{
    client::Client,
    keyspace::{KeyNumber, Values},
    load::{Load, Recorder},
    request,
    response::{self, RangeExpectation, Revision},
    workload::Workload,
};

/// Share of gets in the mix, in percent.
const MIX_GETS_PERCENT: u64 = 80;

/// Workload and keyspace of a run.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RunOptions {
    pub(crate) workload: Workload,
    pub(crate) keys: u64,
    pub(crate) value_bytes: usize,
    pub(crate) seed: u64,
    /// Verify range responses in full.
    pub(crate) check: bool,
    /// Put each key once, in order, and stop.
    pub(crate) fill: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Call {
    Put,
    Range,
    Txn,
}

/// Adds one client for each connection number in `clients`.
pub(crate) fn spawn(load: &mut Load, options: RunOptions, clients: &[usize]) {
    let mut random = Rng::with_seed(options.seed);
    let values = Values::new(options.value_bytes, &mut random);
    let next_key = Arc::new(AtomicU64::new(0));

    for &connection in clients {
        load.spawn(connection, |client, recorder| {
            let client = UnaryClient {
                client,
                options,
                random: random.fork(),
                values: values.clone(),
                next_key: next_key.clone(),
                seen: Revision(0),
            };
            client.run(recorder)
        });
    }
}

struct UnaryClient {
    client: Client,
    options: RunOptions,
    random: Rng,
    values: Values,
    /// The next key to fill, shared by all clients.
    next_key: Arc<AtomicU64>,
    /// The latest revision that this client has seen.
    seen: Revision,
}

impl UnaryClient {
    async fn run(mut self, recorder: Recorder) -> Result<()> {
        while recorder.should_continue() {
            let call = self.pick_call();
            let Some((first, keys)) = self.pick_keys() else {
                break;
            };

            let start_ns = recorder.now_ns();
            let result = self.send(call, first, keys).await;
            if result.is_err() {
                // Other errors are counted, but a lost connection aborts the run.
                self.client.ensure_connected().await?;
            }

            let result = result.and_then(|revision| self.check_revision(call, revision));
            recorder.record(start_ns, result);
        }
        Ok(())
    }

    fn pick_call(&mut self) -> Call {
        match self.options.workload {
            Workload::Put => Call::Put,
            Workload::Txn => Call::Txn,
            Workload::Mix if self.random.u64(..100) >= MIX_GETS_PERCENT => Call::Txn,
            _ => Call::Range,
        }
    }

    /// Returns the first key and the number of keys for the next call, or `None` once the keyspace is filled.
    fn pick_keys(&mut self) -> Option<(KeyNumber, u64)> {
        if self.options.fill {
            let key = self.next_key.fetch_add(1, Ordering::Relaxed);
            return (key < self.options.keys).then_some((KeyNumber(key), 1));
        }

        let keys = match self.options.workload {
            Workload::Range(keys) => keys,
            _ => 1,
        };
        let first = self.random.u64(..self.options.keys - keys + 1);
        Some((KeyNumber(first), keys))
    }

    /// Makes one call, verifies the response and returns its revision.
    async fn send(&mut self, call: Call, first: KeyNumber, keys: u64) -> Result<Revision> {
        match call {
            Call::Put => {
                let request = request::put(first, self.values.pick(&mut self.random));
                response::revision(self.client.put(request).await?.header.as_ref())
            }
            Call::Txn => {
                let request = request::txn(first, self.values.pick(&mut self.random));
                response::txn(&self.client.txn(request).await?)
            }
            Call::Range => {
                let request = match self.options.workload {
                    Workload::Range(_) => request::range(first, keys),
                    workload => request::get(first, workload == Workload::SerializableGet),
                };
                let expected = RangeExpectation {
                    first,
                    keys,
                    value_bytes: self.options.value_bytes,
                    in_full: self.options.check,
                };
                response::range(&self.client.range(request).await?, expected)
            }
        }
    }

    /// Checks that a write has a revision above all that this client has seen, and that a read is not below them.
    fn check_revision(&mut self, call: Call, revision: Revision) -> Result<()> {
        let seen = self.seen;
        self.seen = seen.max(revision);

        let is_valid = revision > seen || (call == Call::Range && revision == seen);
        ensure!(is_valid, "{call:?} returned {revision:?} after {seen:?}");
        Ok(())
    }
}
