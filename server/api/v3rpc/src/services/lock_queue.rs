//! Queue behind locks and elections, as in etcd's `client/v3/concurrency`. It consists of the keys under a prefix,
//! ordered by create revision; the owner of the first key holds the lock.
//!
//! Each key is attached to the lease of its owner. A waiting client watches only the key before its own, so that each
//! release wakes one client, and its own key, which disappears with its lease. The create revision serves as a fencing
//! token: it increases with every holder.

use std::{array, convert::Infallible, time::Duration};

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_member::AuthInfo;
use kvorum_proto::{
    etcdserverpb::{
        Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest, TxnResponse,
        compare::{CompareTarget, TargetUnion},
        range_request::{SortOrder, SortTarget},
        request_op::Request as Operation,
        response_op::Response,
    },
    mvccpb::{KeyValue, event::EventType},
};

use crate::error::Status;
use crate::services::detached_tasks::Cancellation;
use crate::services::internal_client::InternalClient;

/// TTL of leases granted for clients without one, in seconds.
const TTL_S: i64 = 60;
/// Renewal interval of such leases while the call waits.
const RENEW_INTERVAL: Duration = Duration::from_secs(20);

/// Keys of one lock or election.
#[derive(Clone, Debug)]
pub(crate) struct LockQueue {
    pub(crate) prefix: Bytes,
    pub(crate) range_end: Bytes,
}

/// Key of one owner in the queue.
#[derive(Clone, Debug)]
pub(crate) struct LockKey {
    pub(crate) key: Bytes,
    pub(crate) lease: i64,
    pub(crate) create_revision: i64,
    /// Revision of the transaction that created or found the key.
    pub(crate) revision: i64,
    /// True if the key was first in the queue at that revision.
    is_first: bool,
    /// True if that transaction created it.
    is_new: bool,
}

impl LockQueue {
    pub(crate) fn new(name: &[u8]) -> Self {
        Self {
            prefix: [name, b"/"].concat().into(),
            range_end: [name, b"0"].concat().into(),
        }
    }

    /// Returns the key for a lease.
    fn key(&self, lease: i64) -> Bytes {
        let sign = if lease < 0 { "-" } else { "" };
        let digits = format!("{sign}{:x}", lease.unsigned_abs());
        [&self.prefix, digits.as_bytes()].concat().into()
    }

    /// Creates a key and waits until it is first in the queue. Returns the key and a revision at which it was first, or
    /// `None` if it was deleted, usually because its lease expired. (etcd detects that only after the wait, if at all.)
    /// If the call is canceled, the key is deleted.
    pub(crate) async fn acquire(
        &self,
        client: &InternalClient,
        lease: i64,
        value: Bytes,
        mut cancellation: Cancellation,
    ) -> Result<Option<(LockKey, i64)>, Status> {
        let renews = lease == 0;
        let lease = lease_or_new(client, lease)
            .await
            .map_err(Status::without_code)?;
        let own_key = self
            .enqueue(client, lease, value)
            .await
            .map_err(Status::without_code)?;
        let result = tokio::select! {
            // Check cancellation first: a lock granted to a canceled call would never be released.
            biased;
            status = cancellation.cancelled() => Err(status),
            result = self.wait_until_first(client, &own_key) => result.map_err(Status::without_code),
            never = renew(client, lease), if renews => match never {},
        };

        // If the key was already first before this call, its owner holds the lock and must keep it.
        let is_held = own_key.is_first && !own_key.is_new;
        if result.is_err() && !is_held {
            let request = TxnRequest {
                compare: vec![is_created_at(&own_key.key, own_key.create_revision)],
                success: operations([delete(&own_key.key)]),
                failure: Vec::new(),
            };
            // The caller was allowed to create the key, but its credentials may have ended the call.
            if let Err(error) = client.handle.txn(&AuthInfo::internal(), request).await {
                // The key is deleted when its lease expires.
                tracing::warn!(%error, "failed to delete lock or election key");
            }
        }

        Ok(result?.map(|revision| (own_key, revision)))
    }

    /// Creates the key for the lease, or updates the value of the existing one.
    async fn enqueue(
        &self,
        client: &InternalClient,
        lease: i64,
        value: Bytes,
    ) -> Result<LockKey, Error> {
        let key = self.key(lease);
        let put = put(&key, value.clone(), lease);
        let first = Operation::RequestRange(self.first_key_request());
        let existing = Operation::RequestRange(key_request(&key));
        let request = TxnRequest {
            compare: vec![is_created_at(&key, 0)],
            success: operations([put.clone(), first.clone()]),
            failure: operations([existing, first]),
        };
        let (revision, [existing, first]) = first_pairs(client.txn(request).await?);
        let create_revision = existing
            .as_ref()
            .map_or(revision, |item| item.create_revision);
        let is_new = existing.is_none();

        let mut is_first = first.is_none_or(|first| first.create_revision == create_revision);
        if existing.is_some_and(|existing| existing.value != value) {
            // If the key was deleted in the meantime, clear `is_first` so that `wait_until_first` detects it.
            is_first &= execute_if_created_at(client, &key, create_revision, put)
                .await?
                .0;
        }

        Ok(LockKey {
            key,
            lease,
            create_revision,
            revision,
            is_first,
            is_new,
        })
    }

    /// Waits until the key is the first one, and returns a revision at which it was. Returns `None` as soon as the key no
    /// longer exists.
    async fn wait_until_first(
        &self,
        client: &InternalClient,
        own_key: &LockKey,
    ) -> Result<Option<i64>, Error> {
        if own_key.is_first {
            return Ok(Some(own_key.revision));
        }
        loop {
            let previous = RangeRequest {
                max_create_revision: own_key.create_revision - 1,
                sort_order: SortOrder::Descend.into(),
                ..self.first_key_request()
            };
            let ranges = [key_request(&own_key.key), previous];
            let (revision, [key, previous]) = read(client, ranges).await?;
            if key.is_none_or(|key| key.create_revision != own_key.create_revision) {
                return Ok(None);
            }
            let Some(previous) = previous else {
                return Ok(Some(revision));
            };

            tokio::select! {
                deleted = wait_for_deletion(client, previous.key, revision) => deleted?,
                deleted = wait_for_deletion(client, own_key.key.clone(), revision) => deleted?,
            }
        }
    }

    /// Returns the first key-value pair and the revision of the read.
    pub(crate) async fn first_key(
        &self,
        client: &InternalClient,
    ) -> Result<(i64, Option<KeyValue>), Error> {
        let (revision, [first]) = read(client, [self.first_key_request()]).await?;
        Ok((revision, first))
    }

    fn first_key_request(&self) -> RangeRequest {
        RangeRequest {
            range_end: self.range_end.clone(),
            limit: 1,
            sort_order: SortOrder::Ascend.into(),
            sort_target: SortTarget::Create.into(),
            ..key_request(&self.prefix)
        }
    }
}

/// Returns `lease`, or grants a new lease if it is 0.
pub(crate) async fn lease_or_new(client: &InternalClient, lease: i64) -> Result<i64, Error> {
    match lease {
        0 => client.lease_grant(TTL_S).await,
        lease => Ok(lease),
    }
}

/// Renews a lease that was granted here; clients renew their own.
async fn renew(client: &InternalClient, lease: i64) -> Infallible {
    loop {
        tokio::time::sleep(RENEW_INTERVAL).await;
        if let Err(error) = client.lease_keep_alive(lease).await {
            // If the lease expires, its key is deleted, and the call fails.
            tracing::debug!(%error, "failed to renew lease of lock waiter");
        }
    }
}

/// Waits for the deletion of a key that exists at `revision`. Also returns after a compaction or a loss of permission;
/// the caller's next read distinguishes these cases.
async fn wait_for_deletion(
    client: &InternalClient,
    key: Bytes,
    revision: i64,
) -> Result<(), Error> {
    let mut watcher = client.watch(key, Bytes::new(), revision).await?;
    while let Some((_, events)) = watcher.next().await? {
        let mut kinds = events.iter().map(|event| event.r#type());
        if kinds.any(|kind| kind == EventType::Delete) {
            break;
        }
    }
    Ok(())
}

/// Executes an operation if a key has this create revision. Returns `true` if it was executed, and the revision.
pub(crate) async fn execute_if_created_at(
    client: &InternalClient,
    key: &Bytes,
    create_revision: i64,
    operation: Operation,
) -> Result<(bool, i64), Error> {
    let request = TxnRequest {
        compare: vec![is_created_at(key, create_revision)],
        success: operations([operation]),
        failure: Vec::new(),
    };
    let response = client.txn(request).await?;
    let is_executed = response.succeeded;
    let (revision, []) = first_pairs(response);
    Ok((is_executed, revision))
}

pub(crate) fn put(key: &Bytes, value: Bytes, lease: i64) -> Operation {
    Operation::RequestPut(PutRequest {
        key: key.clone(),
        value,
        lease,
        ..Default::default()
    })
}

pub(crate) fn delete(key: &Bytes) -> Operation {
    Operation::RequestDeleteRange(DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    })
}

/// Reads the first key-value pair of each range. Returns them with the revision of the read.
async fn read<const N: usize>(
    client: &InternalClient,
    ranges: [RangeRequest; N],
) -> Result<(i64, [Option<KeyValue>; N]), Error> {
    let request = TxnRequest {
        success: operations(ranges.map(Operation::RequestRange)),
        ..Default::default()
    };
    Ok(first_pairs(client.txn(request).await?))
}

/// Returns the revision of a transaction and the first key-value pair of each range; `None` for other operations.
fn first_pairs<const N: usize>(response: TxnResponse) -> (i64, [Option<KeyValue>; N]) {
    let mut pairs = response
        .responses
        .into_iter()
        .map(|item| match item.response {
            Some(Response::ResponseRange(range)) => range.kvs.into_iter().next(),
            _ => None,
        });
    let revision = response.header.map_or(0, |header| header.revision);
    (revision, array::from_fn(|_| pairs.next().flatten()))
}

fn key_request(key: &Bytes) -> RangeRequest {
    RangeRequest {
        key: key.clone(),
        ..Default::default()
    }
}

fn is_created_at(key: &Bytes, revision: i64) -> Compare {
    Compare {
        target: CompareTarget::Create.into(),
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Default::default()
    }
}

fn operations<const N: usize>(operations: [Operation; N]) -> Vec<RequestOp> {
    let request_op = |operation| RequestOp {
        request: Some(operation),
    };
    operations.map(request_op).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_contains_hex_lease_id() {
        let queue = LockQueue::new(b"lock");
        assert_eq!(queue.key(0x7a1b), "lock/7a1b");
        assert_eq!(queue.key(-5), "lock/-5");
        assert_eq!(queue.key(i64::MIN), "lock/-8000000000000000");
        assert_eq!(
            (&queue.prefix[..], &queue.range_end[..]),
            (&b"lock/"[..], &b"lock0"[..])
        );
        assert_eq!(LockQueue::new(b"").key(1), "/1");
    }
}
