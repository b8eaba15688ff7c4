//! Revisions with more changes than fit in a transaction, as produced by range deletions and lease expiry.

use bytes::Bytes;
use kvorum_ctl::Client;
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::mvccpb::Event;

use crate::call::{Interruption, call};
use crate::changes::{is_deletion, key};
use crate::leases::{Leases, time_to_live};
use crate::transaction::{change, delete, revision_of, transaction};

/// etcd's default for `max-txn-ops`.
pub(crate) const MAX_TXN_OPS: usize = 128;

/// Applies all changes of one revision and returns the revision that the target assigned. The target must have applied
/// the preceding revision, with no other transaction in flight.
pub(crate) async fn apply(
    events: &[Event],
    target: &Client,
    leases: &mut Leases,
) -> Result<i64, Interruption> {
    if let Some(lease) = expired_lease(events, target).await? {
        return leases.revoke(lease, target).await;
    }
    let txn = transaction(operations(events, target).await?);
    let response = call(target.kv().txn(txn)).await?;
    Ok(revision_of(response.header.as_ref()))
}

/// Returns the lease whose keys are exactly the ones that these events delete, if any.
async fn expired_lease(events: &[Event], target: &Client) -> Result<Option<i64>, Interruption> {
    let Some(first) = events.first().filter(|_| events.iter().all(is_deletion)) else {
        return Ok(None);
    };

    let request = RangeRequest {
        key: key(first),
        ..Default::default()
    };
    let before = call(target.kv().range(request)).await?.kvs;
    let Some(lease) = before.first().map(|kv| kv.lease).filter(|id| *id != 0) else {
        return Ok(None);
    };

    let mut keys = time_to_live(target, lease, true).await?.keys;
    keys.sort_unstable();
    Ok(events.iter().map(key).eq(keys).then_some(lease))
}

/// Converts events to operations, preserving their order.
async fn operations(events: &[Event], target: &Client) -> Result<Vec<Request>, Interruption> {
    if events.len() <= MAX_TXN_OPS {
        return Ok(events.iter().map(change).collect());
    }

    // Merge deletions into ranges to stay within the limit.
    let mut operations = Vec::new();
    let mut remaining = events;
    while let Some(first) = remaining.first() {
        let deletions = remaining
            .iter()
            .take_while(|event| is_deletion(event))
            .count();
        let count = match deletions {
            0 => 1,
            _ => range_length(remaining.get(..deletions).unwrap_or_default(), target).await?,
        };
        let (range, rest) = remaining.split_at(count);
        operations.push(match range.last() {
            Some(last) if count > 1 => delete(key(first), successor(&key(last))),
            _ => change(first),
        });
        remaining = rest;
    }

    Ok(operations)
}

/// Returns the number of leading deletions that form a range with no other keys in it, by binary search.
async fn range_length(deletions: &[Event], target: &Client) -> Result<usize, Interruption> {
    let ascending = deletions
        .windows(2)
        .take_while(|pair| key(&pair[0]) < key(&pair[1]));
    let mut known = 1;
    let mut limit = ascending.count() + 1;
    while known < limit {
        let length = known + (limit - known).div_ceil(2);
        let first = deletions.first().map(key);
        let last = deletions.get(length - 1).map(key);
        let request = RangeRequest {
            key: first.unwrap_or_default(),
            range_end: successor(&last.unwrap_or_default()),
            count_only: true,
            ..Default::default()
        };
        let count = call(target.kv().range(request)).await?.count;
        if usize::try_from(count) == Ok(length) {
            known = length
        } else {
            limit = length - 1
        }
    }

    Ok(known)
}

/// Returns the smallest key greater than `key`.
fn successor(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
