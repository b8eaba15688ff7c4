//! Locks and elections for administrators. They are recognized by their keys, which etcd's concurrency package, its lock
//! and election services and `etcdctl lock` all name alike.

use std::collections::BTreeMap;
use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_console_api::{ByteString, LockPlace, LockReport, LockSummary, lease_id_text};
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::mvcc::key_scan::{KeyScan, LiveKey, ScanStep};
use kvorum_core::{Error, Revision};

use crate::handle::MemberHandle;
use crate::inspect::prefix_listing::{PAIRS, cut_pair};

/// Maximum number of locks and elections in a report, and of places in the queue of each.
const LOCKS_MAX: usize = 100;
const PLACES_MAX: usize = 10;
/// Number of keys after which the search ends.
const KEYS_MAX: usize = 100_000;
/// Bytes of a candidate's value.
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
    let own = format!("{sign}{:x}", lease.unsigned_abs());
    (lease != 0 && own.as_bytes() == id).then_some(name)
}

/// Adds a key to its queue, if it has one.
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

/// Puts every queue in order, and the locks for which somebody waits first.
fn sort(queues: Queues) -> Vec<(Vec<u8>, Vec<QueuedKey>)> {
    let mut queues: Vec<_> = queues.into_iter().collect();
    for (_, places) in &mut queues {
        places.sort_by_key(|place| place.create_revision);
    }
    queues.sort_by_key(|(_, places)| places.len() < 2);
    queues
}

impl MemberHandle {
    /// Returns the locks and elections whose keys the caller may read, without the state of their leases. Visits every
    /// key and blocks the thread; writers wait for one page of keys at most.
    ///
    /// # Errors
    /// Returns an error if the caller is not authenticated or the state store has failed.
    pub fn lock_report(&self, caller: &AuthInfo) -> Result<LockReport, Error> {
        self.authorize(caller, &[RequiredPermission::Authenticated])?;
        let mut queues = Queues::new();
        let mut found = 0;
        let mut scan = KeyScan::new(&self.shared.store.read(), b"", b"", 0)?;
        let mut more = true;
        while more && found < KEYS_MAX {
            more = scan.page(&self.shared.store.read(), |live| {
                if live.lease != 0 && enqueue(&mut queues, live) {
                    found += 1;
                }
                ScanStep::NextKey
            })?;
        }

        // After the read, so that nothing written under newer permissions is checked with older ones.
        let may_read = |place: &QueuedKey| {
            let needed = RequiredPermission::read(&place.key, &[]);
            self.authorize(caller, &[needed]).is_ok()
        };
        queues.values_mut().for_each(|it| it.retain(may_read));
        queues.retain(|_, places| !places.is_empty());

        let queues = sort(queues);
        let is_cut = more || queues.len() > LOCKS_MAX;
        let shown = queues.into_iter().take(LOCKS_MAX);
        let locks = shown.map(|(name, places)| self.describe_lock(scan.revision(), &name, places));
        Ok(LockReport {
            locks: locks.collect::<Result<_, _>>()?,
            is_cut,
            silent_members: Vec::new(),
        })
    }

    fn describe_lock(
        &self,
        revision: i64,
        name: &[u8],
        mut places: Vec<QueuedKey>,
    ) -> Result<LockSummary, Error> {
        let place_count = places.len() as u64;
        places.truncate(PLACES_MAX);
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_unix_s = now.unwrap_or_default().as_secs();
        let created: Vec<i64> = places.iter().map(|place| place.create_revision).collect();
        let created = self.revision_times(&created);
        let revisions: Vec<Revision> = places.iter().map(|place| place.revision).collect();
        let mut values = Vec::with_capacity(places.len());

        for some in revisions.chunks(PAIRS) {
            for pair in self.pairs_at(revision, some)? {
                let pair = cut_pair(self.decode_pair(pair)?, 0, VALUE_BYTES);
                values.push(pair.value);
            }
        }

        let is_election = values.iter().any(|value| !value.is_empty());
        let places = places.iter().zip(values).zip(created);
        let places = places.map(|((place, value), created)| LockPlace {
            key: ByteString::new(&place.key),
            value: ByteString::new(&value),
            age_s: created.map(|unix_s| now_unix_s.saturating_sub(unix_s)),
            lease_id: lease_id_text(place.lease),
            lease: None,
        });

        Ok(LockSummary {
            name: ByteString::new(name),
            is_election,
            place_count,
            places: places.collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_is_known_by_the_lease_in_its_keys() {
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
    fn the_oldest_key_holds_the_lock_whatever_its_name() {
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

        let leases: Vec<_> = sorted[0].1.iter().map(|place| place.lease).collect();
        assert_eq!(leases, [2, 1]);
    }
}
