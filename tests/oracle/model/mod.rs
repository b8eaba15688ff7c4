//! Executable model of etcd: the whole history in one map, and the rules of the API.
//!
//! `history` contains every change ever made. Compaction only moves a revision, and each reader checks which changes
//! are still visible. Requests and responses are etcd's own messages. Headers contain only the revision.
//!
//! Start at [`Model`]. Each submodule adds the methods for one part of the API, and `check` validates requests.

mod alarm;
mod check;
mod hash;
mod interval;
mod lease;
mod range;
#[cfg(test)]
mod tests;
mod txn;
mod watch;
mod write;

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::etcdserverpb::ResponseHeader;
use kvorum_proto::mvccpb::KeyValue;

pub use alarm::Alarm;
pub use interval::Interval;
pub use kvorum_core::Error as ModelError;
pub use lease::Lease;
pub use watch::{Recorded, Selection, WatchStream, Watcher};

/// Result of a request.
pub type Outcome<T> = Result<T, ModelError>;

/// One change to a key.
#[derive(Clone, Debug, PartialEq)]
pub struct Record {
    /// Revision of the write transaction.
    pub main: i64,
    /// Number of the change within the transaction.
    pub sub: u32,
    /// The key's new state; `None` if it was deleted.
    pub kv: Option<KeyValue>,
}

/// The limits that etcd takes from its command line.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// `--max-txn-ops`.
    pub max_txn_ops: usize,
    /// Minimum lease TTL. Shorter TTLs are raised to it.
    pub min_lease_ttl_s: i64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            max_txn_ops: 128,
            min_lease_ttl_s: 2,
        }
    }
}

/// A store that responds as etcd does.
#[derive(Clone, Debug)]
pub struct Model {
    limits: Limits,
    /// Every change of every key, oldest first. Compaction does not shorten it.
    history: BTreeMap<Bytes, Vec<Record>>,
    revision: i64,
    compact_revision: i64,
    /// Number of changes in the current transaction; 0 between transactions.
    pending: u32,
    leases: BTreeMap<i64, Lease>,
    alarms: BTreeSet<Alarm>,
    now_ms: i64,
}

impl Default for Model {
    fn default() -> Self {
        Self::new(Limits::default())
    }
}

impl Model {
    /// Creates an empty store at revision 1.
    #[must_use]
    pub fn new(limits: Limits) -> Self {
        Self {
            limits,
            history: BTreeMap::new(),
            revision: 1,
            compact_revision: -1,
            pending: 0,
            leases: BTreeMap::new(),
            alarms: BTreeSet::new(),
            now_ms: 0,
        }
    }

    /// The revision of the last write transaction that changed something.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.revision
    }

    /// The revision of the last compaction, −1 before the first.
    #[must_use]
    pub fn compact_revision(&self) -> i64 {
        self.compact_revision
    }

    /// The revision visible to reads. Inside a transaction, it includes the transaction's own changes.
    fn visible_revision(&self) -> i64 {
        if self.pending > 0 {
            self.revision + 1
        } else {
            self.revision
        }
    }

    /// The state of `key` at `revision`, if it exists there.
    fn at(&self, key: &[u8], revision: i64) -> Option<&KeyValue> {
        let records = self.history.get(key)?;
        records
            .iter()
            .rev()
            .find(|record| record.main <= revision)?
            .kv
            .as_ref()
    }

    /// The key-value pairs in `interval` at `revision`, in key order.
    fn pairs(&self, interval: &Interval, revision: i64) -> Vec<&KeyValue> {
        let keys = self.history.keys().filter(|key| interval.contains(key));
        keys.filter_map(|key| self.at(key, revision)).collect()
    }

    /// Returns all key-value pairs at the current revision.
    #[must_use]
    pub fn current(&self) -> Vec<KeyValue> {
        self.pairs(&Interval::all(), self.revision)
            .into_iter()
            .cloned()
            .collect()
    }

    /// Returns `true` if `record` survives compaction: it is at or after the compact revision, or it is visible to a
    /// read at the compact revision. (etcd drops a change at the compact revision that the same transaction superseded,
    /// so a watch from that revision misses it. kvorum keeps it.)
    fn survives(&self, key: &[u8], record: &Record) -> bool {
        record.main >= self.compact_revision
            || (record.kv.is_some() && self.at(key, self.compact_revision) == record.kv.as_ref())
    }

    /// Appends a change to the current transaction.
    fn record(&mut self, key: Bytes, kv: Option<KeyValue>) {
        let record = Record {
            main: self.revision + 1,
            sub: self.pending,
            kv,
        };
        self.history.entry(key).or_default().push(record);
        self.pending += 1;
    }

    /// Commits the current transaction. The revision advances only if something changed.
    fn commit(&mut self) {
        self.revision = self.visible_revision();
        self.pending = 0;
    }

    /// Overwrites a record with a wrong one, for tests of the checkers.
    #[cfg(test)]
    pub(crate) fn forge(&mut self, kv: KeyValue) {
        let records = self.history.entry(kv.key.clone()).or_default();
        for record in records
            .iter_mut()
            .filter(|record| record.main == kv.mod_revision)
        {
            record.kv = Some(kv.clone());
        }
    }
}

/// Returns a header with only the revision set, as the core produces it.
fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader {
        revision,
        ..ResponseHeader::default()
    })
}
