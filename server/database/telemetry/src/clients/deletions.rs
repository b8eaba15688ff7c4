//! Deletions by clients, summed up so that many small ones are noticed like a large one.

use std::collections::HashMap;
use std::net::IpAddr;

use kvorum_proto::etcdserverpb::{
    DeleteRangeRequest, TxnRequest, TxnResponse, request_op, response_op,
};
use kvorum_proto::{common_folder, prefix_range_end};
use parking_lot::Mutex;

/// Maximum number of clients whose series are followed.
const SERIES_MAX: usize = 1024;
/// Longer prefixes are truncated, because every member keeps the audit log in memory.
const PREFIX_BYTES_MAX: usize = 1024;

/// Name and address of a client.
pub type DeletingClient = (String, Option<IpAddr>);

/// Sum of each client's current series of small deletions.
#[derive(Debug, Default)]
pub struct DeletionSeries(Mutex<HashMap<DeletingClient, Deletion>>);

impl DeletionSeries {
    /// Adds a deletion to its client's series. Returns `true` if that starts a series, which the caller must [`end`](Self::end).
    #[must_use]
    pub fn add(&self, client: &DeletingClient, deletion: Deletion) -> bool {
        let mut series = self.0.lock();
        if let Some(sum) = series.get_mut(client) {
            sum.add(&deletion);
            return false;
        }

        let has_space = series.len() < SERIES_MAX;
        if has_space {
            series.insert(client.clone(), deletion);
        }
        has_space
    }

    /// Returns the number of keys that a client's series has deleted so far.
    #[must_use]
    pub fn keys(&self, client: &DeletingClient) -> Option<u64> {
        self.0.lock().get(client).map(|sum| sum.keys)
    }

    /// Ends a client's series, and returns its sum.
    #[must_use]
    pub fn end(&self, client: &DeletingClient) -> Option<Deletion> {
        self.0.lock().remove(client)
    }
}

/// Keys that one or more requests have deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// Deepest folder that contains all of them.
    pub prefix: Vec<u8>,
    pub keys: u64,
    /// Revision before the first request.
    pub revision: i64,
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
