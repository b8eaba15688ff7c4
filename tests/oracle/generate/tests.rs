//! Checks that the generator covers the cases that it was written for.

use std::collections::BTreeMap;

use kvorum_proto::etcdserverpb::watch_request::RequestUnion;

use super::requests::prefix_end;
use super::{Generator, Operation, STREAMS};
use crate::model::{Limits, Model, ModelError, WatchStream};

/// Drives the model like a server and counts the outcomes of each kind of operation.
struct OutcomeCounts {
    model: Model,
    streams: Vec<WatchStream>,
    seen: BTreeMap<String, u64>,
}

impl OutcomeCounts {
    fn count<T>(&mut self, kind: &str, outcome: Result<T, ModelError>) {
        let outcome = outcome.map_or_else(|error| format!("{error:?}"), |_| "Ok".to_owned());
        *self.seen.entry(format!("{kind} {outcome}")).or_default() += 1;
    }

    fn apply(&mut self, operation: Operation) {
        let model = &mut self.model;
        match operation {
            Operation::Range(r) => {
                let response = model.range(&r);
                self.count("range", response)
            }
            Operation::Put(r) => {
                let response = model.put(&r);
                self.count("put", response)
            }
            Operation::DeleteRange(r) => {
                let response = model.delete_range(&r);
                self.count("delete", response)
            }
            Operation::Txn(r) => {
                let response = model.txn(&r);
                self.count("txn", response)
            }
            Operation::Compact(r) => {
                let response = model.compact(&r);
                self.count("compact", response)
            }
            Operation::LeaseGrant(r) => {
                let response = model.lease_grant(&r);
                self.count("grant", response)
            }
            Operation::LeaseRevoke(r) => {
                let response = model.lease_revoke(&r);
                self.count("revoke", response)
            }
            Operation::HashKv(r) => {
                let response = model.hash_kv(&r);
                self.count("hash", response)
            }
            Operation::Alarm(r) => {
                model.alarm(&r);
            }
            Operation::AdvanceTime(ms) => model.advance_ms(ms),
            Operation::Reconnect(stream) => self.streams[stream] = WatchStream::default(),
            Operation::Watch(stream, request) => self.watch(stream, request.request_union),
            _ => {}
        }
    }

    fn watch(&mut self, stream: usize, request: Option<RequestUnion>) {
        let Some(RequestUnion::CreateRequest(create)) = request else {
            return;
        };

        let cancel_reason = self.streams[stream]
            .create(&self.model, &create)
            .cancel_reason;
        let outcome = if cancel_reason.is_empty() {
            "watch created".to_owned()
        } else {
            cancel_reason
        };
        *self.seen.entry(outcome).or_default() += 1;
    }
}

fn count_outcomes(seeds: u64, steps: u64) -> BTreeMap<String, u64> {
    let mut all = OutcomeCounts {
        model: Model::default(),
        streams: vec![],
        seen: BTreeMap::new(),
    };
    for seed in 0..seeds {
        all.model = Model::new(Limits {
            max_txn_ops: 8,
            ..Limits::default()
        });
        all.streams = vec![WatchStream::default(); STREAMS];

        let mut generator = Generator::new(seed, 8);
        for _ in 0..steps {
            if let Some(compaction) = generator.compaction(&all.model) {
                all.apply(compaction);
            }
            let operation = generator.next(&all.model, &all.streams);
            all.apply(operation);
        }
    }

    all.seen
}

#[test]
fn covers_all_outcomes() {
    let seen = count_outcomes(60, 1_000);
    let expected = [
        "range Ok",
        "range EmptyKey",
        "range InvalidSortOption",
        "range Compacted",
        "range FutureRevision",
        "put Ok",
        "put EmptyKey",
        "put ValueProvided",
        "put LeaseProvided",
        "put KeyNotFound",
        "put LeaseNotFound",
        "put NoSpace",
        "put Corrupt",
        "delete Ok",
        "delete EmptyKey",
        "delete Corrupt",
        "txn Ok",
        "txn EmptyKey",
        "txn InvalidSortOption",
        "txn TooManyOps",
        "txn DuplicateKey",
        "txn KeyNotFound",
        "txn LeaseNotFound",
        "txn ValueProvided",
        "txn Compacted",
        "txn FutureRevision",
        "txn NoSpace",
        "txn Corrupt",
        "compact Ok",
        "compact Compacted",
        "compact FutureRevision",
        "grant Ok",
        "grant LeaseExists",
        "grant LeaseTtlTooLarge",
        "grant NoSpace",
        "revoke Ok",
        "revoke LeaseNotFound",
        "hash Ok",
        "hash Compacted",
        "hash FutureRevision",
        "watch created",
        "mvcc: watcher range is empty",
        "mvcc: duplicate watch ID provided on the WatchStream",
        "etcdserver: mvcc: required revision has been compacted",
    ];

    let missing: Vec<_> = expected
        .iter()
        .filter(|outcome| !seen.contains_key(**outcome))
        .collect();
    assert!(missing.is_empty(), "never seen: {missing:?} of {seen:#?}");

    let share = |outcome: &str| seen[&format!("txn {outcome}")];
    let rejected: u64 = seen
        .iter()
        .filter(|(k, _)| k.starts_with("txn "))
        .map(|(_, n)| n)
        .sum::<u64>()
        - share("Ok");
    assert!(
        share("Ok") > rejected,
        "most transactions should succeed: {seen:#?}"
    );
}

#[test]
fn generation_is_deterministic() {
    let scenario = |seed| {
        let mut generator = Generator::new(seed, 8);
        let model = Model::default();
        let streams = vec![WatchStream::default(); STREAMS];
        (0..200)
            .map(|_| generator.next(&model, &streams).to_string())
            .collect::<Vec<_>>()
    };
    assert_eq!(scenario(7), scenario(7));
    assert_ne!(scenario(7), scenario(8));
}

#[test]
fn computes_prefix_end() {
    assert_eq!(prefix_end(b"ab").as_ref(), b"ac");
    assert_eq!(prefix_end(b"a\xff\xff").as_ref(), b"b");
    assert_eq!(prefix_end(b"\xff").as_ref(), b"\0");
}
