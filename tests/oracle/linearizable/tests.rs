//! Tests of the linearizability checker, with small handwritten histories and with random ones.

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::seeds;

use super::{CheckResult, check};
use crate::generate::SeededRandom;
use crate::history::{Call, Reply, Request};

const STEPS: usize = 1_000_000;

fn put(called: u64, returned: u64, value: &str) -> Call {
    Call {
        called,
        returned,
        request: Request::Put(pb::PutRequest::new("k", value)),
        reply: Some(Reply::Put(pb::PutResponse::default())),
    }
}

fn get(called: u64, returned: u64, value: Option<&str>) -> Call {
    let kvs = value.map(|value| KeyValue {
        key: "k".into(),
        value: value.to_owned().into(),
        ..Default::default()
    });
    Call {
        called,
        returned,
        request: Request::Range(pb::RangeRequest {
            key: "k".into(),
            ..Default::default()
        }),
        reply: Some(Reply::Range(pb::RangeResponse {
            kvs: kvs.into_iter().collect(),
            ..Default::default()
        })),
    }
}

fn swap(called: u64, returned: u64, from: &str, to: &str, succeeded: bool) -> Call {
    let put = pb::PutRequest::new("k", to);
    Call {
        called,
        returned,
        request: Request::Txn(pb::TxnRequest {
            compare: vec![pb::Compare {
                result: pb::compare::CompareResult::Equal as i32,
                target: pb::compare::CompareTarget::Value as i32,
                key: "k".into(),
                target_union: Some(pb::compare::TargetUnion::Value(from.to_owned().into())),
                ..Default::default()
            }],
            success: vec![pb::RequestOp {
                request: Some(pb::request_op::Request::RequestPut(put)),
            }],
            ..Default::default()
        }),
        reply: Some(Reply::Txn(pb::TxnResponse {
            succeeded,
            responses: vec![pb::ResponseOp::default(); usize::from(succeeded)],
            ..Default::default()
        })),
    }
}

fn lost(mut call: Call) -> Call {
    call.reply = None;
    call
}

fn is_linearizable(calls: &[Call]) -> bool {
    check(calls, STEPS).map(|verdict| assert_eq!(verdict, CheckResult::Linearizable)) == Ok(())
}

#[test]
fn concurrent_calls_take_either_order() {
    assert!(is_linearizable(&[
        put(0, 10, "a"),
        put(0, 10, "b"),
        get(11, 12, Some("a"))
    ]));
    assert!(is_linearizable(&[
        put(0, 10, "a"),
        put(0, 10, "b"),
        get(11, 12, Some("b"))
    ]));
    assert!(is_linearizable(&[put(0, 10, "a"), get(5, 6, None)]));
}

#[test]
fn detects_stale_read() {
    let calls = [put(0, 1, "a"), put(2, 3, "b"), get(4, 5, Some("a"))];
    let violation = check(&calls, STEPS).expect_err("the read is stale");
    assert_eq!(violation.key, Bytes::from("k"));
    assert_eq!(violation.furthest.map(|step| step.called), Some(4));
}

#[test]
fn detects_non_monotonic_reads() {
    let calls = [put(0, 100, "a"), get(1, 2, Some("a")), get(3, 4, None)];
    assert!(!is_linearizable(&calls));
}

#[test]
fn unacknowledged_write_applies_late_or_never() {
    let unknown = lost(put(0, 1, "a"));
    assert!(is_linearizable(&[unknown.clone(), get(2, 3, None)]));
    assert!(is_linearizable(&[
        unknown.clone(),
        get(2, 3, None),
        get(50, 60, Some("a"))
    ]));
    assert!(!is_linearizable(&[
        unknown,
        get(2, 3, Some("a")),
        get(50, 60, None)
    ]));
}

#[test]
fn detects_two_successful_swaps() {
    let calls = |second| {
        [
            put(0, 1, "a"),
            swap(2, 9, "a", "b", true),
            swap(2, 9, "a", "c", second),
        ]
    };
    assert!(is_linearizable(&calls(false)));
    assert!(!is_linearizable(&calls(true)));
}

#[test]
fn failed_swap_requires_different_value() {
    assert!(!is_linearizable(&[
        put(0, 1, "a"),
        swap(2, 3, "a", "b", false)
    ]));
    assert!(is_linearizable(&[
        put(0, 1, "a"),
        swap(2, 3, "c", "b", false)
    ]));
}

#[test]
fn search_stops_at_step_limit() {
    let mut calls: Vec<Call> = (0..40).map(|n| lost(put(0, 1, &format!("v{n}")))).collect();
    for n in 0..40 {
        calls.push(get(1_000, 2_000, Some(&format!("v{n}"))));
    }
    calls.push(get(3_000, 3_001, Some("never")));
    let verdict = check(&calls, 10_000);
    assert_eq!(verdict, Ok(CheckResult::Unknown(vec!["k".into()])));
}

/// Returns overlapping calls that take effect in index order, so the history is linearizable.
fn random(seed: u64) -> Vec<Call> {
    let mut rng = SeededRandom::new(seed);
    let mut value = None;
    (0..200u64)
        .map(|n| {
            let called = n * 10 - rng.below(n.min(30) * 3 + 1);
            let returned = n * 10 + rng.below(40);
            let text = format!("v{n}");
            if rng.one_in(2) {
                let call = put(called, returned, &text);
                value = Some(text);
                if rng.one_in(10) { lost(call) } else { call }
            } else {
                get(called, returned, value.as_deref())
            }
        })
        .collect()
}

#[test]
fn random_histories_pass_until_corrupted() {
    for seed in seeds(50) {
        let mut calls = random(seed);
        assert!(is_linearizable(&calls), "seed {seed}");
        let last = calls.iter().map(|call| call.returned).max().unwrap_or(0);
        calls.push(get(last + 1, last + 2, Some("v0")));
        calls.push(put(last + 3, last + 4, "end"));
        calls.push(get(last + 5, last + 6, Some("v1")));
        assert!(!is_linearizable(&calls), "seed {seed}");
    }
}
