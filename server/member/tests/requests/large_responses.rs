//! Responses for which there is no memory.

use std::time::Duration;

use kvorum_member::{AuthInfo, Error, MemoryBudget};
use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request;

use super::Running;

/// Clients repeat a request that was refused, and this one would be applied twice.
#[tokio::test]
async fn an_applied_write_without_memory_for_its_response_times_out() {
    let running = Running::start().await;
    let handle = &running.handle;
    let caller = AuthInfo::internal();
    let client = MemoryBudget::new(1024, 0, Duration::ZERO);
    let mut unread = client.reserve();
    unread.grow(1 << 20).await.expect("one may go beyond");

    let get = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let put = pb::PutRequest {
        key: "k".into(),
        value: vec![7; 100_000].into(),
        ..Default::default()
    };
    let operations = [Request::RequestPut(put), Request::RequestRange(get.clone())];
    let operations = operations.map(|it| pb::RequestOp { request: Some(it) });
    let txn = pb::TxnRequest {
        success: operations.into(),
        ..Default::default()
    };

    let answer = handle.txn_answer(&caller, txn, Some(&client)).await;

    assert_eq!(answer.err(), Some(Error::Timeout));
    let found = handle.range(&caller, get).await.expect("it is read");
    assert_eq!(found.count, 1);
}
