//! Requests of the clients: few shared keys, and unique values.

use std::collections::BTreeMap;

use kvorum_oracle::history::{Reply, Request};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::Rng;
use kvorum_tests::requests::{delete, get, op, range, txn};

/// Few enough keys that clients conflict.
const KEYS: u64 = 12;

/// Generates one client's requests.
#[derive(Debug)]
pub(super) struct OperationSource {
    number: usize,
    serial: u64,
    random: Rng,
    /// The last observed mod revision of each key, for compares.
    seen: BTreeMap<Vec<u8>, i64>,
}

impl OperationSource {
    pub(super) fn new(number: usize, random: Rng) -> Self {
        Self {
            number,
            serial: 0,
            random,
            seen: BTreeMap::new(),
        }
    }

    fn key(&mut self) -> String {
        format!("k/{:02}", self.random.u64(..KEYS))
    }

    /// Returns a unique value, so that the checker can tell all writes apart.
    fn value(&mut self) -> String {
        self.serial += 1;
        let padding = "v".repeat(self.random.u64(..60) as usize);
        format!("{}.{}.{padding}", self.number, self.serial)
    }

    pub(super) fn next(&mut self) -> Request {
        let key = self.key();
        match self.random.u64(..100) {
            0..30 => Request::Put(self.put(&key)),
            30..52 => Request::Range(get(&key)),
            52..57 => Request::Range(pb::RangeRequest {
                serializable: true,
                ..get(&key)
            }),
            57..62 => Request::Range(range("k/", "k0")),
            62..80 => Request::Txn(self.compare_and_put(&key)),
            80..86 => Request::DeleteRange(pb::DeleteRangeRequest {
                prev_kv: self.random.u64(..2) == 0,
                ..delete(&key)
            }),
            86..88 => Request::DeleteRange(pb::DeleteRangeRequest {
                range_end: format!("{key}\u{7f}").into(),
                prev_kv: true,
                ..delete(&key)
            }),
            88..97 => Request::Txn(self.multi_key_txn()),
            _ => Request::Txn(txn(vec![op(get(&key)), op(range("k/", "k0"))])),
        }
    }

    fn put(&mut self, key: &str) -> pb::PutRequest {
        let value = self.value();
        pb::PutRequest {
            prev_kv: self.random.u64(..3) == 0,
            ..pb::PutRequest::new(key, &value)
        }
    }

    /// Compare-and-swap on the last observed mod revision.
    fn compare_and_put(&mut self, key: &str) -> pb::TxnRequest {
        use pb::compare::{CompareResult, CompareTarget, TargetUnion};

        let revision = self.seen.get(key.as_bytes()).copied().unwrap_or(0);
        let compare = pb::Compare {
            result: CompareResult::Equal.into(),
            target: CompareTarget::Mod.into(),
            key: key.to_owned().into(),
            target_union: Some(TargetUnion::ModRevision(revision)),
            ..Default::default()
        };
        pb::TxnRequest {
            compare: vec![compare],
            failure: vec![op(get(key))],
            ..txn(vec![op(self.put(key)), op(get(key))])
        }
    }

    /// Two puts, a delete and a read in one transaction.
    fn multi_key_txn(&mut self) -> pb::TxnRequest {
        let mut keys: Vec<String> = (0..3).map(|_| self.key()).collect();
        // A transaction must not write a key twice.
        keys.dedup();
        keys.sort();
        keys.dedup();

        let mut ops = Vec::new();
        for (index, key) in keys.iter().enumerate() {
            ops.push(match index {
                2 => op(delete(key)),
                _ => op(self.put(key)),
            });
        }

        ops.push(op(get(&keys[0])));
        txn(ops)
    }

    /// Records the mod revisions in a response.
    pub(super) fn learn(&mut self, reply: &Reply) {
        match reply {
            Reply::Range(reply) => self.observe(&reply.kvs),
            Reply::Txn(reply) => {
                for part in &reply.responses {
                    if let Some(pb::response_op::Response::ResponseRange(reply)) = &part.response {
                        self.observe(&reply.kvs);
                    }
                }
            }
            Reply::Put(_) | Reply::DeleteRange(_) => {}
        }
    }

    fn observe(&mut self, kvs: &[KeyValue]) {
        for kv in kvs {
            self.seen.insert(kv.key.to_vec(), kv.mod_revision);
        }
    }
}
