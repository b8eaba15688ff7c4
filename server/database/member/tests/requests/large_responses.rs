//! Responses that exceed the memory budget.

use std::time::Duration;

use kvorum_member::{AuthInfo, Error, MemoryBudget};
use kvorum_proto::etcdserverpb as pb;
use pb::request_op::Request;

use super::Running;

/// Clients retry a rejected request, which would apply this write twice.
#[tokio::test]
async fn applied_write_says_so_without_response_memory() {
    let running = Running::start().await;
    let handle = &running.handle;
    let caller = AuthInfo::internal();
    let client = MemoryBudget::new(1024, 0, Duration::ZERO);
    let mut unread = client.reserve();
    unread
        .grow(1 << 20)
        .await
        .expect("one request may overdraw");

    let get = pb::RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    let put = pb::PutRequest::new("k", vec![7; 100_000]);
    let operations = [Request::RequestPut(put), Request::RequestRange(get.clone())];
    let operations = operations.map(|request| pb::RequestOp {
        request: Some(request),
    });
    let txn = pb::TxnRequest {
        success: operations.into(),
        ..Default::default()
    };

    let result = handle
        .txn_with_reservation(
            &caller,
            txn,
            &mut handle.reply_budget().reserve().within(&client),
        )
        .await;

    assert_eq!(result.err(), Some(Error::ResponseOmitted));
    let found = handle.range(&caller, get).await.expect("it is read");
    assert_eq!(found.count, 1);
}
