//! Report of locks and elections. They are recognized by their key names, which follow the same pattern in etcd's
//! concurrency package, its lock and election services, and `etcdctl lock`.

use std::collections::BTreeMap;

use kvorum_admin_api::{ByteString, LockEntry, LockReport, LockSummary};
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::mvcc::key_scan::{KeyScan, LiveKey, ScanStep};
use kvorum_core::{Error, LeaseId, Revision};
use kvorum_member::StoreReader;
use kvorum_types::Timestamp;

use super::Inspector;
use super::prefix_listing::truncate_pair;

/// Maximum number of locks and elections in a report.
const LOCKS_MAX: usize = 100;
/// Maximum number of entries reported per queue.
const QUEUE_ENTRIES_MAX: usize = 10;
/// Number of lock keys after which the scan stops.
const KEYS_MAX: usize = 100_000;
/// Size limit for an election candidate's value, in bytes.
const VALUE_BYTES: usize = 120;

/// Key in the queue of a lock or election.
#[derive(Clone, Debug, PartialEq, Eq)]
struct QueuedKey {
    key: Vec<u8>,
    lease: i64,
    create_revision: i64,
    revision: Revision,
}

/// Keys of locks and elections by name, each queue in order.
type Queues = BTreeMap<Vec<u8>, Vec<QueuedKey>>;

/// Returns the name of the lock or election that has this key: keys are named `NAME/LEASE`, with the lease in
/// hexadecimal. (etcd: client/v3/concurrency/mutex.go and election.go)
fn lock_name(key: &[u8], lease: i64) -> Option<&[u8]> {
    let slash = key.iter().rposition(|byte| *byte == b'/')?;
    let name = key.get(..slash)?;
    let id = key.get(slash + 1..)?;
    let sign = if lease < 0 { "-" } else { "" };
    let expected = format!("{sign}{:x}", lease.unsigned_abs());
    (lease != 0 && expected.as_bytes() == id).then_some(name)
}

/// Adds a key to its queue. Returns `false` if it is not a lock key.
fn enqueue(queues: &mut Queues, live: LiveKey<'_>) -> bool {
    let Some(name) = lock_name(live.key, live.lease) else {
        return false;
    };

    let queued = QueuedKey {
        key: live.key.to_vec(),
        lease: live.lease,
        create_revision: live.create_revision,
        revision: live.revision,
    };
    queues.entry(name.to_vec()).or_default().push(queued);
    true
}

/// Sorts each queue by creation revision, and puts contended locks first.
fn sort(queues: Queues) -> Vec<(Vec<u8>, Vec<QueuedKey>)> {
    let mut queues: Vec<_> = queues.into_iter().collect();
    for (_, queue) in &mut queues {
        queue.sort_by_key(|entry| entry.create_revision);
    }
    queues.sort_by_key(|(_, queue)| queue.len() < 2);
    queues
}

impl Inspector {
    /// Returns the locks and elections whose keys the caller may read, without their lease state.
    ///
    /// Scans every key and blocks the thread. Writers wait for at most one page of keys.
    ///
    /// # Errors
    /// Returns an error if the caller is not authenticated or the state store has failed.
    pub fn lock_report(&self, caller: &AuthInfo) -> Result<LockReport, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::Authenticated])?;
        let mut queues = Queues::new();
        let mut found = 0;
        let mut scan = KeyScan::new(&self.store().index(), b"", b"", 0)?;
        let mut more = true;
        while more && found < KEYS_MAX {
            more = scan.page(&self.store().index(), |live| {
                if live.lease != 0 && enqueue(&mut queues, live) {
                    found += 1;
                }
                ScanStep::NextKey
            })?;
        }

        // Check after reading, so that data written under newer permissions is never checked against older ones.
        let may_read = |entry: &QueuedKey| {
            let needed = RequiredPermission::read(&entry.key, &[]);
            self.handle.authorize(caller, &[needed]).is_ok()
        };
        queues.values_mut().for_each(|queue| queue.retain(may_read));
        queues.retain(|_, entries| !entries.is_empty());

        let queues = sort(queues);
        let is_truncated = more || queues.len() > LOCKS_MAX;
        let shown = queues.into_iter().take(LOCKS_MAX);
        let locks =
            shown.map(|(name, entries)| self.describe_lock(scan.revision(), &name, entries));
        Ok(LockReport {
            locks: locks.collect::<Result<_, _>>()?,
            is_truncated,
            unreachable_members: Vec::new(),
        })
    }

    fn describe_lock(
        &self,
        revision: i64,
        name: &[u8],
        mut entries: Vec<QueuedKey>,
    ) -> Result<LockSummary, Error> {
        let queue_length = entries.len() as u64;
        entries.truncate(QUEUE_ENTRIES_MAX);
        let now = Timestamp::now();
        let created: Vec<i64> = entries.iter().map(|entry| entry.create_revision).collect();
        let created = self.revision_times(&created)?;
        let revisions: Vec<Revision> = entries.iter().map(|entry| entry.revision).collect();
        let mut values = Vec::with_capacity(entries.len());

        for batch in revisions.chunks(StoreReader::READ_BATCH) {
            for pair in self.store().pairs_at(revision, batch)? {
                let pair = truncate_pair(self.store().decode_pair(pair)?, 0, VALUE_BYTES);
                values.push(pair.value);
            }
        }

        let is_election = values.iter().any(|value| !value.is_empty());
        let entries = entries
            .iter()
            .zip(values)
            .zip(created)
            .map(|((entry, value), created)| LockEntry {
                key: ByteString::new(&entry.key),
                value: ByteString::new(&value),
                is_masked: false,
                age_s: created.map(|created| now.since(created.whole_second()).as_secs()),
                lease_id: LeaseId(entry.lease),
                lease: None,
            });

        Ok(LockSummary {
            name: ByteString::new(name),
            is_election,
            queue_length,
            queue: entries.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognizes_lock_keys() {
        for (key, lease, name) in [
            ("deploy/7a1b", 0x7a1b, Some("deploy")),
            ("a/b/7a1b", 0x7a1b, Some("a/b")),
            ("/1", 1, Some("")),
            ("deploy/-5", -5, Some("deploy")),
            ("deploy/7a1b", 0x7a1c, None),
            ("deploy/7a1b", 0, None),
            ("deploy/0", 0, None),
            ("deploy/07a1b", 0x7a1b, None),
            ("deploy/7A1B", 0x7a1b, None),
            ("deploy/7a1b/", 0x7a1b, None),
            ("7a1b", 0x7a1b, None),
            ("", 1, None),
        ] {
            let found = lock_name(key.as_bytes(), lease);
            assert_eq!(found, name.map(str::as_bytes), "{key}, {lease:x}");
        }
    }

    #[test]
    fn oldest_key_holds_lock() {
        let mut queues = Queues::new();
        for (key, lease, create_revision) in [
            ("idle/3", 3, 9),
            ("wanted/1", 1, 8),
            ("wanted/2", 2, 5),
            ("wanted/note", 4, 1),
        ] {
            let live = LiveKey {
                key: key.as_bytes(),
                revision: Revision::default(),
                lease,
                create_revision,
            };
            enqueue(&mut queues, live);
        }

        let sorted = sort(queues);
        let names: Vec<_> = sorted.iter().map(|(name, _)| &name[..]).collect();
        assert_eq!(names, [&b"wanted"[..], b"idle"]);

        let leases: Vec<_> = sorted[0].1.iter().map(|entry| entry.lease).collect();
        assert_eq!(leases, [2, 1]);
    }
}
