//! Runs the same check against kvorum and etcd, and builds common requests.

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{ServerOptions, TestDir, start_etcd};
use kvorum_tests::reference;
use kvorum_tests::rpc::Rpc;
use tonic::{Code, Status};

/// Server under test.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerKind {
    Kvorum,
    Etcd,
}

/// Runs `check` against a fresh kvorum and a fresh etcd.
pub(crate) async fn on_both(name: &str, check: impl AsyncFn(&Rpc, ServerKind)) {
    on_both_with(&[], name, check).await;
}

/// Runs the check on both servers, with flags that both support.
pub(crate) async fn on_both_with(
    flags: &[&str],
    name: &str,
    check: impl AsyncFn(&Rpc, ServerKind),
) {
    let dir = TestDir::new(name);
    let options = flags
        .iter()
        .fold(ServerOptions::new(&dir), |options, flag| {
            options.flag(*flag)
        });
    let member = options.start();
    let rpc = Rpc::connect(&member.url())
        .await
        .expect("kvorum accepts connections");
    check(&rpc, ServerKind::Kvorum).await;
    assert_serving(&rpc).await;
    drop(member);

    let Some(etcd) = reference::etcd() else {
        return;
    };
    let etcd = start_etcd(&etcd, &dir, &[&["--unsafe-no-fsync"], flags].concat());
    let rpc = Rpc::connect(&etcd.url())
        .await
        .expect("etcd accepts connections");
    check(&rpc, ServerKind::Etcd).await;
}

/// Asserts that the server still serves writes and reads.
async fn assert_serving(rpc: &Rpc) {
    rpc.call(put("alive", "yes"))
        .await
        .expect("the server still accepts writes");
    let kvs = rpc
        .call(get("alive"))
        .await
        .expect("the server still serves reads")
        .kvs;
    assert_eq!(kvs.len(), 1);
}

/// Asserts that the call failed with this code and exactly this message.
pub(crate) fn assert_rejected<A: std::fmt::Debug>(
    response: Result<A, Status>,
    code: Code,
    text: &str,
) {
    let status = response.expect_err("the request is rejected");
    assert_eq!((status.code(), status.message()), (code, text));
}

pub(crate) fn put(key: &str, value: &str) -> pb::PutRequest {
    pb::PutRequest {
        key: key.to_owned().into(),
        value: value.to_owned().into(),
        ..Default::default()
    }
}

pub(crate) fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

/// A range request for `[key, end)`.
pub(crate) fn range(key: &str, end: &str) -> pb::RangeRequest {
    pb::RangeRequest {
        range_end: end.to_owned().into(),
        ..get(key)
    }
}

pub(crate) fn delete(key: &str) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key: key.to_owned().into(),
        ..Default::default()
    }
}

/// A transaction without conditions.
pub(crate) fn txn(ops: Vec<pb::RequestOp>) -> pb::TxnRequest {
    pb::TxnRequest {
        success: ops,
        ..Default::default()
    }
}

pub(crate) fn op(request: impl Into<Op>) -> pb::RequestOp {
    pb::RequestOp {
        request: Some(request.into().0),
    }
}

/// One operation inside a transaction.
pub(crate) struct Op(pb::request_op::Request);

macro_rules! operations {
    ($($message:ident: $variant:ident,)*) => {
        $(impl From<pb::$message> for Op {
            fn from(request: pb::$message) -> Self {
                Self(pb::request_op::Request::$variant(request))
            }
        })*
    };
}

operations! {
    RangeRequest: RequestRange,
    PutRequest: RequestPut,
    DeleteRangeRequest: RequestDeleteRange,
    TxnRequest: RequestTxn,
}
