//! The queue of a lock or an election: one key per lease under the name, of which the oldest holds it.
//!
//! This runs in the client, as in etcdctl. The server's `Lock` call deletes the key when the call is canceled, so a frozen
//! member could do that after a repeated call had acquired the lock elsewhere. (etcd: client/v3/concurrency/mutex.go)

use bytes::Bytes;
use kvorum_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use kvorum_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::etcdserverpb::{
    Compare, PutRequest, RangeRequest, RangeResponse, RequestOp, TxnRequest, WatchCreateRequest,
};
use kvorum_proto::mvccpb::event::EventType;

use crate::commands::keys::prefix_end;
use crate::commands::watch;
use crate::failure::Failure;
use crate::session::{Client, Link};

/// Adds a key with `value` to the queue, and waits until it is the oldest. Returns a response with exactly that key.
pub(super) async fn acquire(
    link: &mut Link<'_>,
    name: &[u8],
    lease: i64,
    value: Bytes,
) -> Result<RangeResponse, Failure> {
    let prefix = Bytes::from([name, b"/"].concat());
    let key = Bytes::from([&prefix, format!("{lease:x}").as_bytes()].concat());
    let create = create_if_missing(&key, lease, value);
    link.retry(async |client| client.call(client.kv().txn(create.clone())).await)
        .await?;

    link.retry(async |client| {
        let (_, created) = read_own(client, &key).await?;
        while wait_for_predecessor(client, &prefix, created).await? {}

        // The lease may have been revoked meanwhile.
        Ok(read_own(client, &key).await?.0)
    })
    .await
}

fn create_if_missing(key: &Bytes, lease: i64, value: Bytes) -> TxnRequest {
    let is_missing = Compare {
        result: CompareResult::Equal.into(),
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(0)),
        ..Default::default()
    };
    let put = PutRequest {
        key: key.clone(),
        value,
        lease,
        ..Default::default()
    };
    TxnRequest {
        compare: vec![is_missing],
        success: vec![RequestOp {
            request: Some(Request::RequestPut(put)),
        }],
        failure: Vec::new(),
    }
}

/// Returns the key and its creation revision.
async fn read_own(client: &Client, key: &Bytes) -> Result<(RangeResponse, i64), Failure> {
    let request = RangeRequest {
        key: key.clone(),
        ..Default::default()
    };
    let response = client.call(client.kv().range(request)).await?;
    let created = response.kvs.first().map(|kv| kv.create_revision);
    Ok((
        response,
        created.ok_or_else(|| Failure::error("session expired"))?,
    ))
}

/// Waits until the newest key from before revision `created` may be gone. Returns `false` at once if there is none.
async fn wait_for_predecessor(
    client: &Client,
    prefix: &Bytes,
    created: i64,
) -> Result<bool, Failure> {
    let newest_older = RangeRequest {
        key: prefix.clone(),
        range_end: prefix_end(prefix),
        max_create_revision: created - 1,
        sort_target: SortTarget::Create.into(),
        sort_order: SortOrder::Descend.into(),
        limit: 1,
        ..Default::default()
    };
    let found = client.call(client.kv().range(newest_older)).await?;
    let Some(predecessor) = found.kvs.into_iter().next() else {
        return Ok(false);
    };

    let create = WatchCreateRequest {
        key: predecessor.key,
        start_revision: found.header.map_or(0, |header| header.revision),
        ..Default::default()
    };
    let mut changes = watch::open(client, create).await?;
    while let Some(response) = client.next(&mut changes).await? {
        if response
            .events
            .iter()
            .any(|event| event.r#type() == EventType::Delete)
        {
            return Ok(true);
        }
        if response.canceled {
            break;
        }
    }

    // After a compaction, reading again helps. So it does after a lost permission, which the read then reports.
    Err(Failure::transient("the watch of the lock has ended"))
}
