//! Revisions with more changes than a transaction may have operations. Deletions of ranges and ends of leases make them.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::RangeRequest;
use kvorum_proto::etcdserverpb::request_op::Request;
use kvorum_proto::mvccpb::Event;

use super::call::{Interruption, call};
use super::changes::{is_deletion, key};
use super::leases::{Leases, time_to_live};
use super::transaction::{change, delete, revision_of, transaction};
use crate::session::Client;

/// Operations that a transaction may have by default.
pub(super) const OPS_MAX: usize = 128;

/// Makes all changes of one revision. Returns the revision that they have in the target, which must have their
/// predecessor, and nothing else under way.
pub(super) async fn apply(
    events: &[Event],
    target: &Client,
    leases: &mut Leases,
) -> Result<i64, Interruption> {
    if let Some(lease) = ended_lease(events, target).await? {
        return leases.revoke(lease, target).await;
    }
    let txn = transaction(operations(events, target).await?);
    let response = call(target.kv().txn(txn)).await?;
    Ok(revision_of(response.header.as_ref()))
}

/// Returns the lease whose keys these changes delete, if they are all keys of one lease.
async fn ended_lease(events: &[Event], target: &Client) -> Result<Option<i64>, Interruption> {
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

/// Returns the operations that make these changes, in their order.
async fn operations(events: &[Event], target: &Client) -> Result<Vec<Request>, Interruption> {
    if events.len() <= OPS_MAX {
        return Ok(events.iter().map(change).collect());
    }

    // Only ranges can delete so many keys in one transaction.
    let mut operations = Vec::new();
    let mut left = events;
    while let Some(first) = left.first() {
        let deletions = left.iter().take_while(|event| is_deletion(event)).count();
        let count = match deletions {
            0 => 1,
            _ => range_length(left.get(..deletions).unwrap_or_default(), target).await?,
        };
        let (range, rest) = left.split_at(count);
        operations.push(match range.last() {
            Some(last) if count > 1 => delete(key(first), after(&key(last))),
            _ => change(first),
        });
        left = rest;
    }

    Ok(operations)
}

/// Returns how many of these deletions, from the first on, are a range without other keys.
async fn range_length(deletions: &[Event], target: &Client) -> Result<usize, Interruption> {
    let ascending = deletions
        .windows(2)
        .take_while(|pair| key(&pair[0]) < key(&pair[1]));
    let mut known = 1;
    let mut limit = ascending.count() + 1;
    while known < limit {
        let length = known + (limit - known).div_ceil(2);
        let first = deletions.first();
        let last = deletions.get(length - 1);
        let first = first.map(key);
        let last = last.map(key);
        let request = RangeRequest {
            key: first.unwrap_or_default(),
            range_end: after(&last.unwrap_or_default()),
            count_only: true,
            ..Default::default()
        };
        let found = call(target.kv().range(request)).await?.count;
        if usize::try_from(found) == Ok(length) {
            known = length
        } else {
            limit = length - 1
        }
    }

    Ok(known)
}

/// Returns the next possible key.
fn after(key: &[u8]) -> Bytes {
    [key, b"\0"].concat().into()
}
