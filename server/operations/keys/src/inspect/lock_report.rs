//! Report of locks and elections. They are recognized by their key names, which follow the same pattern in etcd's
//! concurrency package, its lock and election services, and `etcdctl lock`.

use std::collections::BTreeMap;

use kvorum_admin_api::{ByteString, LockEntry, LockReport, LockSummary};
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::mvcc::key_scan::{KeyScan, LiveKey, ScanStep};
use kvorum_core::{Error, LeaseId, Revision};
use kvorum_types::Timestamp;

use super::Inspector;
use super::prefix_listing::truncate_pair;
use crate::text::{NAMED_KEY_BYTES, named_count};

/// Maximum number of locks and elections in a report.
const LOCKS_MAX: usize = 100;
/// Maximum number of entries reported per queue.
const QUEUE_ENTRIES_MAX: usize = 10;
/// Size limit for an election candidate's value, in bytes.
const VALUE_BYTES: usize = 120;

/// Key in the queue of a lock or election.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct QueuedKey {
    lease: i64,
    create_revision: i64,
    revision: Revision,
}

/// The keys of one lock or election.
#[derive(Debug, Default)]
struct Queue {
    length: u64,
    /// The oldest keys, in order.
    head: Vec<QueuedKey>,
}

/// Selects the locks of a report from all lock keys, in key order. Its memory does not depend on their number.
#[derive(Debug, Default)]
struct Selection {
    /// The locks whose folders contain the last key, outermost first. Only these can get more keys.
    open: Vec<(Vec<u8>, Queue)>,
    /// Complete locks by whether they are uncontended, and by name.
    listed: BTreeMap<(bool, Vec<u8>), Queue>,
    /// Total length of the names and keys in `listed`.
    listed_bytes: usize,
    is_truncated: bool,
}

impl Selection {
    fn add(&mut self, name: &[u8], key: QueuedKey) {
        let contains_key = |open: &[u8]| matches!(name.strip_prefix(open), Some([] | [b'/', ..]));
        while let Some((name, queue)) = self.open.pop_if(|(open, _)| !contains_key(open)) {
            self.list(name, queue);
        }

        let open = self.open.pop_if(|(open, _)| open == name);
        let (name, mut queue) = open.unwrap_or_else(|| (name.to_vec(), Queue::default()));
        let is_older = |other: &QueuedKey| other.create_revision <= key.create_revision;
        queue.head.insert(queue.head.partition_point(is_older), key);
        queue.length += 1;

        let key_bytes = std::iter::repeat_n(name.len(), QUEUE_ENTRIES_MAX);
        queue.head.truncate(named_count(key_bytes));
        self.open.push((name, queue));
    }

    fn list(&mut self, name: Vec<u8>, queue: Queue) {
        let bytes = |name: &[u8], queue: &Queue| name.len() * (1 + queue.head.len());
        self.listed_bytes += bytes(&name, &queue);
        self.listed.insert((queue.length < 2, name), queue);

        while (self.listed.len() > LOCKS_MAX
            || self.listed.len() > 1 && self.listed_bytes > NAMED_KEY_BYTES)
            && let Some(((_, name), queue)) = self.listed.pop_last()
        {
            self.listed_bytes -= bytes(&name, &queue);
            self.is_truncated = true;
        }
    }

    fn finish(&mut self) {
        while let Some((name, queue)) = self.open.pop() {
            self.list(name, queue);
        }
    }
}

/// Returns the name of the lock or election that has this key: keys are named `NAME/LEASE`, with the lease in
/// hexadecimal. (etcd: client/v3/concurrency/mutex.go and election.go)
fn lock_name(key: &[u8], lease: i64) -> Option<&[u8]> {
    if lease == 0 {
        return None;
    }

    let slash = key.iter().rposition(|byte| *byte == b'/')?;
    let name = key.get(..slash)?;
    let id = key.get(slash + 1..)?;
    let sign = if lease < 0 { "-" } else { "" };
    let expected = format!("{sign}{:x}", lease.unsigned_abs());
    (expected.as_bytes() == id).then_some(name)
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
        let mut selection = Selection::default();
        let mut scan = KeyScan::new(&*self.store().index()?, b"", b"", 0)?;

        while scan.next_key().is_some() {
            let mut page = Vec::new();
            scan.page(&*self.store().index()?, |live: LiveKey<'_>| {
                if let Some(name) = lock_name(live.key, live.lease) {
                    let queued = QueuedKey {
                        lease: live.lease,
                        create_revision: live.create_revision,
                        revision: live.revision,
                    };
                    page.push((live.key.to_vec(), name.len(), queued));
                }
                ScanStep::NextKey
            })?;

            // The scan's revision is fixed, so data written under newer permissions is never checked against older ones.
            for (key, name_bytes, queued) in page {
                let needed = RequiredPermission::read(&key, &[]);
                if self.handle.authorize(caller, &[needed]).is_ok() {
                    selection.add(&key[..name_bytes], queued);
                }
            }
        }

        selection.finish();
        let listed = selection.listed.iter();
        let locks =
            listed.map(|((_, name), queue)| self.describe_lock(scan.revision(), name, queue));
        Ok(LockReport {
            locks: locks.collect::<Result<_, _>>()?,
            is_truncated: selection.is_truncated,
            unreachable_members: Vec::new(),
        })
    }

    fn describe_lock(
        &self,
        revision: i64,
        name: &[u8],
        queue: &Queue,
    ) -> Result<LockSummary, Error> {
        let now = Timestamp::now();
        let revisions: Vec<Revision> = queue.head.iter().map(|entry| entry.revision).collect();
        let pairs = self.store().pairs_at(revision, &revisions);

        let mut entries = Vec::new();
        for (entry, pair) in queue.head.iter().zip(pairs) {
            let pair = truncate_pair(pair?, 0, VALUE_BYTES);
            let created = self.store().time_of(entry.create_revision)?;
            entries.push(LockEntry {
                key: ByteString::new(&pair.key),
                value: ByteString::new(&pair.value),
                is_masked: false,
                age_s: created.map(|created| now.since(created.whole_second()).as_secs()),
                lease_id: LeaseId(entry.lease),
                lease: None,
            });
        }

        Ok(LockSummary {
            name: ByteString::new(name),
            is_election: entries.iter().any(|entry| !entry.value.base64.is_empty()),
            queue_length: queue.length,
            queue: entries,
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

    /// Selects from keys with their leases and creation revisions, in key order.
    fn select(keys: impl IntoIterator<Item = (impl AsRef<[u8]>, i64, i64)>) -> Selection {
        let mut selection = Selection::default();
        for (key, lease, create_revision) in keys {
            let queued = QueuedKey {
                lease,
                create_revision,
                revision: Revision::default(),
            };
            selection.add(lock_name(key.as_ref(), lease).expect("a lock key"), queued);
        }

        selection.finish();
        selection
    }

    #[test]
    fn oldest_key_holds_lock() {
        let selection = select([
            ("idle/3", 3, 9),
            ("wanted/1", 1, 8),
            ("wanted/1x/4", 4, 1),
            ("wanted/2", 2, 5),
            ("wanted2/5", 5, 2),
        ]);

        let names: Vec<_> = selection.listed.keys().map(|(_, name)| &name[..]).collect();
        assert_eq!(names, [&b"wanted"[..], b"idle", b"wanted/1x", b"wanted2"]);

        let wanted = selection.listed.values().next().expect("a lock");
        let leases: Vec<_> = wanted.head.iter().map(|entry| entry.lease).collect();
        assert_eq!((leases, selection.is_truncated), (vec![2, 1], false));
    }

    #[test]
    fn contended_lock_is_listed_behind_many_or_long_names() {
        for (name_bytes, listed) in [(10, LOCKS_MAX), (20_000, 4)] {
            let idle = (0..1000).map(|number| (format!("{number:0name_bytes$}/1"), 1, 1));
            let contended = (1..=9).map(|lease| (format!("z/{lease}"), lease, lease));
            let selection = select(idle.chain(contended));

            let ((_, name), queue) = selection.listed.first_key_value().expect("a lock");
            assert_eq!((&name[..], queue.length), (&b"z"[..], 9));
            assert_eq!(
                (selection.listed.len(), selection.is_truncated),
                (listed, true)
            );
        }
    }
}
