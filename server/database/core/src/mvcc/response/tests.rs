//! Applies random writes to three stores, with complete, deferred and no responses.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_test_support::{Rng, seeded_rng};
use pb::request_op::Request as Op;
use prost::Message as _;

use super::*;
use crate::lease::Lessor;
use crate::mvcc::tests::EmptyReader;
use crate::mvcc::{WriteTxn, validate};

fn random_txn(rng: &mut Rng, depth: usize) -> pb::TxnRequest {
    let mut ops = Vec::new();
    for _ in 0..rng.usize(..5) {
        let first = rng.usize(..20);
        let key = Bytes::from(format!("{first:02}"));
        let range_end = Bytes::from(format!("{:02}", first + rng.usize(..12)));
        let flag = rng.usize(..3) == 0;

        let request = Some(match rng.usize(..8) {
            0..3 => Op::RequestPut(pb::PutRequest {
                key,
                value: vec![7; rng.usize(..300)].into(),
                prev_kv: flag,
                ..Default::default()
            }),
            3 => Op::RequestDeleteRange(pb::DeleteRangeRequest {
                key,
                range_end,
                prev_kv: !flag,
            }),
            4 if depth > 0 => Op::RequestTxn(random_txn(rng, depth - 1)),
            _ => Op::RequestRange(pb::RangeRequest {
                key,
                range_end,
                limit: [0, 1, 3][rng.usize(..3)],
                keys_only: flag,
                ..Default::default()
            }),
        });
        ops.push(pb::RequestOp { request });
    }

    pb::TxnRequest {
        success: ops,
        ..Default::default()
    }
}

fn apply(
    store: &mut MvccStore,
    request: &pb::TxnRequest,
    bytes_max: Option<usize>,
) -> CommandResult {
    let mut lessor = Lessor::new(1);
    let mut txn = WriteTxn::new(store, &mut lessor, bytes_max);
    let response = txn.txn(request).expect("the request is valid");
    let result = txn.result(CommandResult::Txn(response));
    txn.commit();
    result
}

fn complete(store: &MvccStore, result: CommandResult) -> CommandResult {
    let CommandResult::Partial(partial) = result else {
        return result;
    };
    let PartialResult { mut result, reads } = *partial;

    for (slot, read) in slots(&mut result).into_iter().zip(reads) {
        match (slot, read) {
            (_, None) => {}
            (Slot::Range(response), Some(DeferredRead::Range(request, end))) => {
                let read = range::read_range(store, RangeScan::before(&request, end));
                *response = range::to_range_response(read.expect("nothing is compacted"));
            }
            (slot, Some(DeferredRead::Previous(revisions))) => {
                let pairs = revisions.iter().filter_map(|at| store.recent_kv(*at));
                slot.set_pairs(decode_pairs(pairs.collect()));
            }
            mismatch => panic!("{mismatch:?}"),
        }
    }
    result
}

#[test]
fn deferred_reads_give_the_same_response_after_later_writes() {
    let mut rng = seeded_rng();
    let [mut whole, mut deferring, mut follower] =
        [(); 3].map(|()| MvccStore::new(Arc::new(EmptyReader), usize::MAX));
    let mut results = Vec::new();

    while results.len() < 2000 {
        let request = random_txn(&mut rng, 2);
        if validate::txn(&request, 128).is_err() {
            continue;
        }

        let bytes_max = rng.usize(..1500);
        let mut partial = apply(&mut deferring, &request, Some(bytes_max));
        let mut omitted = apply(&mut follower, &request, None);
        let response = match &mut partial {
            CommandResult::Partial(partial) => &mut partial.result,
            complete => complete,
        };
        assert!(value_bytes(response) <= bytes_max);
        assert_eq!(value_bytes(&mut omitted), 0);

        results.push((apply(&mut whole, &request, Some(usize::MAX)), partial));
    }

    assert_eq!([deferring.digest(), follower.digest()], [whole.digest(); 2]);
    let deferred = results.iter().filter(|(whole, partial)| whole != partial);
    assert!(deferred.count() > 200);
    for (expected, partial) in results {
        assert_eq!(complete(&deferring, partial), expected);
    }
}

fn value_bytes(result: &mut CommandResult) -> usize {
    let pairs = slots(result).into_iter().flat_map(|slot| match slot {
        Slot::Range(response) => response.kvs.clone(),
        Slot::Put(pair) => pair.iter().cloned().collect(),
        Slot::Delete(pairs) => pairs.clone(),
    });
    pairs.map(|pair| pair.encoded_len()).sum()
}
