//! Transactions that etcd rejects.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::ServerKind;
use tonic::Code;

use crate::support::compare::{assert_rejected, delete, get, on_both, op, put, range, txn};

const DUPLICATE: &str = "etcdserver: duplicate key given in txn request";
const TOO_MANY: &str = "etcdserver: too many operations in txn request";

fn puts(count: usize) -> Vec<pb::RequestOp> {
    (0..count)
        .map(|number| op(put(&format!("k{number}"), "v")))
        .collect()
}

/// Compare that succeeds if `key` does not exist.
fn missing(key: &str) -> pb::Compare {
    pb::Compare {
        key: key.to_owned().into(),
        target: pb::compare::CompareTarget::Create.into(),
        target_union: Some(pb::compare::TargetUnion::CreateRevision(0)),
        ..Default::default()
    }
}

#[tokio::test]
async fn rejects_too_many_operations() {
    on_both("txn-ops", async |rpc, _| {
        rpc.call(txn(puts(128))).await.expect("128 are the limit");
        assert_rejected(
            rpc.call(txn(puts(129))).await,
            Code::InvalidArgument,
            TOO_MANY,
        );

        let request = pb::TxnRequest {
            failure: puts(129),
            ..Default::default()
        };
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, TOO_MANY);

        let request = pb::TxnRequest {
            compare: vec![missing("a"); 129],
            ..Default::default()
        };
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, TOO_MANY);

        // A nested transaction shares its parent's budget.
        let mut ops = puts(28);
        ops.push(op(txn((0..120).map(|_| op(get("x"))).collect())));
        assert_rejected(rpc.call(txn(ops)).await, Code::InvalidArgument, TOO_MANY);
    })
    .await;
}

#[tokio::test]
async fn rejects_duplicate_key() {
    on_both("txn-duplicate", async |rpc, _| {
        let twice = || vec![op(put("a", "1")), op(put("a", "2"))];
        assert_rejected(
            rpc.call(txn(twice())).await,
            Code::InvalidArgument,
            DUPLICATE,
        );

        let request = pb::TxnRequest {
            failure: twice(),
            ..Default::default()
        };
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, DUPLICATE);

        let ops = vec![op(put("a", "1")), op(delete("a"))];
        assert_rejected(rpc.call(txn(ops)).await, Code::InvalidArgument, DUPLICATE);
        let wide = pb::DeleteRangeRequest {
            range_end: "c".into(),
            ..delete("a")
        };
        let ops = vec![op(wide.clone()), op(put("b", "1"))];
        assert_rejected(rpc.call(txn(ops)).await, Code::InvalidArgument, DUPLICATE);

        let ops = vec![op(wide.clone()), op(wide)];
        rpc.call(txn(ops))
            .await
            .expect("overlapping deletes are fine");
    })
    .await;
}

#[tokio::test]
async fn rejects_duplicate_key_in_nested_txn() {
    on_both("txn-nested-duplicate", async |rpc, _| {
        let nested = || op(txn(vec![op(put("a", "1"))]));
        let request = txn(vec![nested(), nested()]);
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, DUPLICATE);
        let request = txn(vec![op(put("a", "0")), nested()]);
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, DUPLICATE);

        let exclusive = pb::TxnRequest {
            success: vec![op(put("a", "1"))],
            failure: vec![op(put("a", "2"))],
            ..Default::default()
        };
        rpc.call(txn(vec![op(exclusive)]))
            .await
            .expect("only one branch runs");
    })
    .await;
}

#[tokio::test]
async fn rejects_empty_key() {
    on_both("txn-empty-key", async |rpc, _| {
        let text = "etcdserver: key is not provided";
        for bad in [op(put("", "v")), op(get("")), op(delete(""))] {
            assert_rejected(rpc.call(txn(vec![bad])).await, Code::InvalidArgument, text);
        }

        let request = pb::TxnRequest {
            compare: vec![missing("")],
            ..Default::default()
        };
        assert_rejected(rpc.call(request).await, Code::InvalidArgument, text);

        let nested = op(txn(vec![op(put("", "v"))]));
        assert_rejected(
            rpc.call(txn(vec![nested])).await,
            Code::InvalidArgument,
            text,
        );
    })
    .await;
}

#[tokio::test]
async fn rejects_empty_operation() {
    on_both("txn-empty-op", async |rpc, _| {
        let request = txn(vec![pb::RequestOp { request: None }]);
        assert_rejected(
            rpc.call(request).await,
            Code::InvalidArgument,
            "etcdserver: key not found",
        );
    })
    .await;
}

#[tokio::test]
async fn failed_txn_has_no_effect() {
    on_both("txn-all-or-nothing", async |rpc, _| {
        let lease = pb::PutRequest {
            lease: 77,
            ..put("b", "2")
        };
        let request = txn(vec![op(put("a", "1")), op(lease)]);
        let text = "etcdserver: requested lease not found";
        assert_rejected(rpc.call(request).await, Code::NotFound, text);

        let future = pb::RangeRequest {
            revision: 99,
            ..get("a")
        };
        let request = txn(vec![op(put("a", "1")), op(future)]);
        let text = "etcdserver: mvcc: required revision is a future revision";
        assert_rejected(rpc.call(request).await, Code::OutOfRange, text);

        let ignoring = pb::PutRequest {
            ignore_value: true,
            ..put("b", "")
        };
        let request = txn(vec![op(put("a", "1")), op(ignoring)]);
        assert_rejected(
            rpc.call(request).await,
            Code::InvalidArgument,
            "etcdserver: key not found",
        );

        let response = rpc.call(range("a", "z")).await.expect("range");
        assert_eq!(response.count, 0);
        assert_eq!(response.header.expect("header").revision, 1);
    })
    .await;
}

#[tokio::test]
async fn compare_without_value_uses_zero() {
    on_both("txn-compare-union", async |rpc, _| {
        for target in 0..5 {
            let compare = pb::Compare {
                key: "k".into(),
                target,
                ..Default::default()
            };
            let request = pb::TxnRequest {
                compare: vec![compare],
                ..Default::default()
            };
            let succeeded = rpc.call(request).await.expect("txn").succeeded;

            // A value comparison on a missing key always fails.
            let value = pb::compare::CompareTarget::Value as i32;
            assert_eq!(succeeded, target != value, "target {target}");
        }
    })
    .await;
}

#[tokio::test]
async fn accepts_unknown_compare_enums() {
    on_both("txn-compare-unknown", async |rpc, server_kind| {
        rpc.call(put("k", "v")).await.expect("put");
        for (result, target) in [(9, 0), (0, 9), (-1, -1)] {
            let compare = pb::Compare {
                key: "k".into(),
                result,
                target,
                ..Default::default()
            };
            let request = pb::TxnRequest {
                compare: vec![compare],
                ..Default::default()
            };
            let response = rpc
                .call(request)
                .await
                .expect("unknown enum values are accepted");
            let expected = (result, target) != (0, 9) || response.succeeded;
            assert!(
                expected,
                "{server_kind:?} {result} {target} {}",
                response.succeeded
            );
        }
    })
    .await;
}

#[tokio::test]
async fn limits_nesting_depth() {
    on_both("txn-depth", async |rpc, server_kind| {
        let nested = |depth: usize| {
            (0..depth).fold(txn(vec![op(put("deep", "v"))]), |inner, _| {
                txn(vec![op(inner)])
            })
        };
        rpc.call(nested(15)).await.expect("16 levels are fine");

        if server_kind == ServerKind::Kvorum {
            // etcd has no depth limit. kvorum has one to protect its stack, and reports it as too many operations.
            assert_rejected(rpc.call(nested(20)).await, Code::InvalidArgument, TOO_MANY);
            rpc.call(nested(90))
                .await
                .expect_err("the decoder's depth limit is exceeded");
        }
    })
    .await;
}
