//! Queue behind locks and elections, as in etcd's `client/v3/concurrency`. It consists of the keys under a prefix,
//! ordered by create revision; the owner of the first key holds the lock.
//!
//! Each key is attached to the lease of its owner. A waiting client watches only the key before its own, so that each
//! release wakes one client, and its own key, which disappears with its lease. The create revision serves as a fencing
//! token: it increases with every holder.

use std::{array, convert::Infallible, time::Duration};

use bytes::Bytes;
use kvorum_core::Error;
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
use crate::services::detached_tasks::CallerGone;
use crate::services::internal_client::InternalClient;

/// TTL of leases granted for clients without one, seconds.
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
    /// True if no other key was before this one then.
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

    /// Creates a key and waits until it is the first. Returns it with a revision at which it was, or `None` if it has
    /// disappeared, usually because its lease has expired. (etcd notices that after the wait, or not at all.) The key is
    /// deleted if the caller does not wait that long.
    pub(crate) async fn acquire(
        &self,
        client: &InternalClient,
        lease: i64,
        value: Bytes,
        mut caller: CallerGone,
    ) -> Result<Option<(LockKey, i64)>, Status> {
        let renews = lease == 0;
        let lease = lease_or_new(client, lease).await;
        let lease = lease.map_err(Status::without_code)?;
        let own = self.enqueue(client, lease, value).await;
        let own = own.map_err(Status::without_code)?;
        let turn = tokio::select! {
            // A caller who has given up must not get the lock: nobody would release it.
            biased;
            status = caller.cancelled() => Err(status),
            turn = self.wait_for_turn(client, &own) => turn.map_err(Status::without_code),
            never = renew(client, lease), if renews => match never {},
        };

        // A key that was the first before this call is a lock that its owner holds.
        let is_held = own.is_first && !own.is_new;
        if turn.is_err() && !is_held {
            let deleted =
                execute_if_created_at(client, &own.key, own.create_revision, delete(&own.key));
            if let Err(error) = deleted.await {
                // The key is deleted when its lease expires.
                tracing::warn!(%error, "the key of a lock or candidate could not be removed");
            }
        }

        Ok(turn?.map(|revision| (own, revision)))
    }

    /// Creates the key of the lease, or finds the existing one and gives it the value.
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
        let (revision, [existing, first]) = found(client.txn(request).await?);
        let create_revision = existing.as_ref().map_or(revision, |it| it.create_revision);
        let is_new = existing.is_none();

        let mut is_first = first.is_none_or(|first| first.create_revision == create_revision);
        if existing.is_some_and(|existing| existing.value != value) {
            // If the key has disappeared meanwhile, its owner has to wait to learn that.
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
    async fn wait_for_turn(
        &self,
        client: &InternalClient,
        own: &LockKey,
    ) -> Result<Option<i64>, Error> {
        if own.is_first {
            return Ok(Some(own.revision));
        }
        loop {
            let previous = RangeRequest {
                max_create_revision: own.create_revision - 1,
                sort_order: SortOrder::Descend.into(),
                ..self.first_key_request()
            };
            let ranges = [key_request(&own.key), previous];
            let (revision, [key, previous]) = read(client, ranges).await?;
            if key.is_none_or(|key| key.create_revision != own.create_revision) {
                return Ok(None);
            }
            let Some(previous) = previous else {
                return Ok(Some(revision));
            };

            tokio::select! {
                deleted = wait_for_deletion(client, previous.key, revision) => deleted?,
                deleted = wait_for_deletion(client, own.key.clone(), revision) => deleted?,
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

/// Returns the lease that a client names, or grants one.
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
            tracing::debug!(%error, "a waiting caller's lease was not renewed");
        }
    }
}

/// Waits until a key is deleted that exists at `revision`. Ends earlier after a compaction or the loss of the permission:
/// the next read decides.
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
    let (revision, []) = found(response);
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
    Ok(found(client.txn(request).await?))
}

/// Returns the revision of a transaction and the first key-value pair of each range; nothing for other operations.
fn found<const N: usize>(response: TxnResponse) -> (i64, [Option<KeyValue>; N]) {
    let mut pairs = response.responses.into_iter().map(|it| match it.response {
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
    fn keys_are_named_by_their_lease_in_hexadecimal() {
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
