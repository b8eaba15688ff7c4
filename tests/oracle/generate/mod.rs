//! Seeded generator of valid and invalid requests, interleaved with events such as restarts. Start at [`Generator`].
//!
//! For the same server behavior, a seed always gives the same sequence. The next operation depends on the model's
//! state, so that most revisions, leases and watch IDs are valid.

mod describe;
mod random;
mod requests;
#[cfg(test)]
mod tests;
mod txn;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;

use super::model::{Model, WatchStream};
pub use random::SeededRandom;

/// One step of a scenario.
#[derive(Clone, Debug, PartialEq)]
pub enum Operation {
    Range(pb::RangeRequest),
    Put(pb::PutRequest),
    DeleteRange(pb::DeleteRangeRequest),
    Txn(pb::TxnRequest),
    Compact(pb::CompactionRequest),
    /// A lease grant with an explicit ID.
    LeaseGrant(pb::LeaseGrantRequest),
    LeaseRevoke(pb::LeaseRevokeRequest),
    LeaseKeepAlive(pb::LeaseKeepAliveRequest),
    LeaseTimeToLive(pb::LeaseTimeToLiveRequest),
    LeaseLeases,
    Alarm(pb::AlarmRequest),
    HashKv(pb::HashKvRequest),
    /// A request on a watch stream.
    Watch(usize, pb::WatchRequest),
    /// The client closes a watch stream and opens a new one.
    Reconnect(usize),
    /// The client reads the pending responses of a watch stream. Stream 0 is read after every operation.
    Deliver(usize),
    /// Advances the clock by this many milliseconds and revokes the expired leases.
    AdvanceTime(i64),
    /// Flushes the state store.
    Flush,
    /// The server crashes, restarts from its state store and replays its log.
    Restart,
}

/// Frequencies of the operations, drawn once per seed so that seeds differ.
#[derive(Clone, Debug)]
struct OperationWeights {
    keys: Vec<Bytes>,
    /// This and the next three are per 1,000 operations.
    compactions: u64,
    flushes: u64,
    restarts: u64,
    alarms: u64,
    txn_depth: usize,
    /// Percentage of deletes that may cover more than one key.
    deletes: u64,
}

/// Generates the operations of one scenario.
#[derive(Clone, Debug)]
pub struct Generator {
    rng: SeededRandom,
    weights: OperationWeights,
    max_txn_ops: usize,
    next_lease: i64,
    values: u64,
}

/// Number of watch streams in a scenario.
pub const STREAMS: usize = 3;
const WATCHERS_PER_STREAM: usize = 6;

impl Generator {
    /// Creates a generator for a server with the given `--max-txn-ops`.
    #[must_use]
    pub fn new(seed: u64, max_txn_ops: usize) -> Self {
        let mut rng = SeededRandom::new(seed);
        let weights = OperationWeights {
            keys: requests::key_space(&mut rng),
            compactions: rng.pick(&[0, 3, 10, 30, 60]),
            flushes: rng.pick(&[0, 5, 20, 100]),
            restarts: rng.pick(&[0, 1, 5, 10]),
            alarms: rng.pick(&[0, 1, 3]),
            txn_depth: rng.pick(&[1, 2, 3, 4]),
            deletes: rng.pick(&[10, 30, 70]),
        };

        Self {
            rng,
            weights,
            max_txn_ops,
            next_lease: 1,
            values: 0,
        }
    }

    /// Returns the next operation for a server whose expected state is `model`.
    pub fn next(&mut self, model: &Model, streams: &[WatchStream]) -> Operation {
        if model.alarms().next().is_some() && self.rng.one_in(8) {
            return self.disarm(model);
        }
        self.background_event()
            .unwrap_or_else(|| match self.rng.below(100) {
                0..24 => Operation::Put(self.put(model)),
                24..32 => Operation::DeleteRange(self.delete_range()),
                32..50 => Operation::Range(self.range(model)),
                50..68 => {
                    let depth = self.weights.txn_depth;
                    Operation::Txn(self.txn(model, depth, self.max_txn_ops))
                }
                68..78 => self.lease(model),
                78..90 => self.watch(model, streams),
                90..97 => Operation::Deliver(self.stream()),
                97 => Operation::HashKv(pb::HashKvRequest {
                    revision: self.revision(model),
                }),
                _ => Operation::AdvanceTime(self.rng.pick(&[1, 100, 999, 1_000, 2_500, 10_000])),
            })
    }

    /// Occasionally returns a flush, restart or alarm, at the frequencies of this seed.
    fn background_event(&mut self) -> Option<Operation> {
        let weights = &self.weights;
        let mut roll = self.rng.below(1_000);
        let mut selects = |share: u64| {
            let hit = roll < share;
            roll = roll.saturating_sub(share);
            hit && share > 0
        };
        if selects(weights.flushes) {
            Some(Operation::Flush)
        } else if selects(weights.restarts) {
            Some(Operation::Restart)
        } else if selects(weights.alarms) {
            Some(Operation::Alarm(self.alarm()))
        } else {
            None
        }
    }

    /// Occasionally returns a compaction. It is generated separately because it depends on the model's revision.
    pub fn compaction(&mut self, model: &Model) -> Option<Operation> {
        let due = self.rng.below(1_000) < self.weights.compactions;
        due.then(|| {
            let span = (model.revision() - model.compact_revision().max(1)).max(1);
            let revision = match self.rng.below(12) {
                0 => self.revision(model),
                1 => model.revision(),
                2 => model.revision() + 1,
                3 => model.compact_revision(),
                _ => model.compact_revision().max(1) + self.rng.up_to(span),
            };
            Operation::Compact(pb::CompactionRequest {
                revision,
                physical: self.rng.one_in(2),
            })
        })
    }

    fn stream(&mut self) -> usize {
        self.rng.index(STREAMS)
    }
}
