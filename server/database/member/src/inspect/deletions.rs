//! Records large deletions by clients in the audit log, with the revision from which they can be undone.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use kvorum_admin_api::format;
use kvorum_proto::etcdserverpb::{
    DeleteRangeRequest, TxnRequest, TxnResponse, request_op, response_op,
};
use kvorum_proto::kvorumpb::{AuditEvent, PrefixChange};
use kvorum_proto::{AuditOperation, prefix_range_end};

use crate::handle::MemberHandle;
use crate::inspect::prefix_usage::common_folder;

/// Number of keys from which a deletion is recorded.
const LARGE_KEYS: u64 = 100;
/// A series of small deletions ends after one interval without any, or after this many intervals.
const INTERVAL: Duration = Duration::from_secs(2);
const INTERVALS_MAX: u32 = 30;
/// Maximum number of clients whose series are followed.
const SERIES_MAX: usize = 1024;
/// Longer prefixes are truncated, because every member keeps the audit log in memory.
const PREFIX_BYTES_MAX: usize = 1024;

/// Name and address.
type Client = (String, Option<IpAddr>);
/// Sum of each client's current series of small deletions.
pub(crate) type DeletionSeries = HashMap<Client, Deletion>;

/// Keys that one or more requests have deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    prefix: Vec<u8>,
    keys: u64,
    /// Revision before the first request.
    revision: i64,
}

impl Deletion {
    /// Describes a request that deleted `keys` keys at `revision`; `None` if there were none.
    #[must_use]
    pub fn of_range(request: &DeleteRangeRequest, keys: i64, revision: i64) -> Option<Self> {
        let (key, end) = (&request.key[..], &request.range_end[..]);
        let is_prefix = end.is_empty() || prefix_range_end(key).as_deref() == Some(end);
        let prefix = if is_prefix {
            key
        } else {
            common_folder(key, end)
        };

        (keys > 0).then(|| Self {
            prefix: prefix.get(..PREFIX_BYTES_MAX).unwrap_or(prefix).to_vec(),
            keys: keys.unsigned_abs(),
            revision: revision - 1,
        })
    }

    /// Describes what a transaction deleted at `revision`.
    #[must_use]
    pub fn of_txn(request: &TxnRequest, response: &TxnResponse, revision: i64) -> Option<Self> {
        use request_op::Request::{RequestDeleteRange, RequestTxn};
        use response_op::Response::{ResponseDeleteRange, ResponseTxn};

        let branch = if response.succeeded {
            &request.success
        } else {
            &request.failure
        };
        let deletions = branch
            .iter()
            .zip(&response.responses)
            .filter_map(
                |(op, result)| match (op.request.as_ref()?, result.response.as_ref()?) {
                    (RequestDeleteRange(range), ResponseDeleteRange(result)) => {
                        Self::of_range(range, result.deleted, revision)
                    }
                    (RequestTxn(txn), ResponseTxn(result)) => Self::of_txn(txn, result, revision),
                    _ => None,
                },
            );
        deletions.reduce(|mut sum, next| {
            sum.add(&next);
            sum
        })
    }

    fn add(&mut self, other: &Self) {
        self.prefix
            .truncate(common_folder(&self.prefix, &other.prefix).len());
        self.keys += other.keys;
        self.revision = self.revision.min(other.revision);
    }
}

impl MemberHandle {
    /// Notes a client's deletion, and audits it in the background if it is large, alone or as part of a series.
    pub fn record_deletion(&self, user: &str, from: Option<IpAddr>, deletion: Deletion) {
        let client = (user.to_owned(), from);
        if deletion.keys >= LARGE_KEYS {
            tokio::spawn(self.clone().audit_deletion(client, deletion));
            return;
        }

        let mut series = self.shared.deletions.lock();
        if let Some(sum) = series.get_mut(&client) {
            sum.add(&deletion);
        } else if series.len() < SERIES_MAX {
            let keys = deletion.keys;
            series.insert(client.clone(), deletion);
            drop(series);
            tokio::spawn(
                self.clone()
                    .follow_series(client, self.status().keys + keys),
            );
        }
    }

    async fn follow_series(self, client: Client, keys_before: u64) {
        let deleted = || {
            self.shared
                .deletions
                .lock()
                .get(&client)
                .map(|sum| sum.keys)
        };
        for _ in 0..INTERVALS_MAX {
            let before = deleted();
            tokio::time::sleep(INTERVAL).await;
            if deleted() == before {
                break;
            }
        }

        // Queues and locks delete keys all the time, but the store does not shrink.
        let shrinkage = keys_before.saturating_sub(self.status().keys);
        let sum = self.shared.deletions.lock().remove(&client);
        if let Some(sum) = sum.filter(|sum| sum.keys >= LARGE_KEYS && shrinkage >= sum.keys / 2) {
            self.audit_deletion(client, sum).await;
        }
    }

    async fn audit_deletion(self, (user, from): Client, deletion: Deletion) {
        let Deletion {
            prefix,
            keys,
            revision,
        } = deletion;
        let detail = format!(
            "{} keys after revision {revision}, with prefix {:?}",
            format::count(keys),
            String::from_utf8_lossy(&prefix)
        );
        let event = AuditEvent {
            actor: user.clone(),
            from: from
                .map(|from| from.to_canonical().to_string())
                .unwrap_or_default(),
            operation: AuditOperation::KeysDeleted.into(),
            result: "ok".to_owned(),
            detail,
            prefix_change: Some(PrefixChange {
                prefix: prefix.into(),
                revision,
                is_restored: false,
            }),
            ..AuditEvent::default()
        };

        if let Err(error) = self.audit(event).await {
            tracing::warn!(%error, user, keys, revision, "failed to record a large deletion");
        }
    }
}
