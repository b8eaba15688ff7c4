//! Retained changes of one key. (etcd: server/storage/mvcc/key_index.go)

use crate::mutants::{self, Mutant};
use crate::types::Revision;

/// Retained change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRevision {
    /// Revision of the change.
    pub revision: Revision,
    /// True for a tombstone, which ends a generation.
    pub tombstone: bool,
}

/// `KeyRevision` in 16 bytes instead of 24, as there is one for each retained change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct OlderChange {
    main: i64,
    sub: u32,
    tombstone: bool,
}

impl OlderChange {
    const fn revision(&self) -> Revision {
        Revision {
            main: self.main,
            sub: self.sub,
        }
    }
}

/// All retained changes of one key. The newest is stored inline, with the metadata that compares and keys-only reads
/// need, so that most keys take one tree slot and no allocation besides the key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyIndex {
    newest: Revision,
    create_revision: i64,
    version: i64,
    lease: i64,
    #[allow(
        clippy::box_collection,
        reason = "8 bytes instead of 24 in each of millions of slots"
    )]
    older: Option<Box<Vec<OlderChange>>>,
}

/// Metadata of the newest version of a live key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestVersion {
    /// Revision of the newest change.
    pub revision: Revision,
    /// Revision of the first put of the generation.
    pub create_revision: i64,
    /// Number of puts in the generation.
    pub version: i64,
    /// Attached lease, 0 for none.
    pub lease: i64,
}

impl KeyIndex {
    /// Appends a put and returns the new version.
    pub fn put(&mut self, revision: Revision, lease: i64) -> LatestVersion {
        self.archive_newest();
        if self.version == 0 {
            self.create_revision = revision.main;
        }
        self.version += 1;
        self.lease = lease;
        self.newest = revision;
        self.to_latest()
    }

    /// Appends a tombstone.
    pub fn tombstone(&mut self, revision: Revision) {
        self.archive_newest();
        self.create_revision = 0;
        self.version = 0;
        self.lease = 0;
        self.newest = revision;
    }

    /// Appends a change loaded from the state store.
    pub fn restore(&mut self, latest: LatestVersion) {
        self.archive_newest();
        self.newest = latest.revision;
        self.create_revision = latest.create_revision;
        self.version = latest.version;
        self.lease = latest.lease;
    }

    fn archive_newest(&mut self) {
        if self.newest.main != 0 {
            let change = OlderChange {
                main: self.newest.main,
                sub: self.newest.sub,
                tombstone: self.version == 0,
            };
            self.older.get_or_insert_default().push(change);
        }
    }

    fn to_latest(&self) -> LatestVersion {
        LatestVersion {
            revision: self.newest,
            create_revision: self.create_revision,
            version: self.version,
            lease: self.lease,
        }
    }

    /// Returns the newest version, or `None` if the key does not exist.
    #[must_use]
    pub fn latest(&self) -> Option<LatestVersion> {
        (self.version != 0).then(|| self.to_latest())
    }

    /// Returns the revision of the newest change, including tombstones.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        self.newest
    }

    /// Returns the revision visible at main revision `at`, or `None` if the key did not exist then.
    #[must_use]
    pub fn revision_at(&self, at: i64) -> Option<Revision> {
        if self.newest.main <= at {
            return (self.version != 0).then_some(self.newest);
        }
        let older = self.older.as_ref()?;
        let after = older.partition_point(|c| c.main <= at);
        let seen = older.get(after.checked_sub(1)?)?;
        (!seen.tombstone).then_some(seen.revision())
    }

    /// Returns all retained changes, oldest first.
    pub fn changes(&self) -> impl DoubleEndedIterator<Item = KeyRevision> + '_ {
        let newest = KeyRevision {
            revision: self.newest,
            tombstone: self.version == 0,
        };
        let older = self.older.iter().flat_map(|older| older.iter());
        let older = older.map(|change| KeyRevision {
            revision: change.revision(),
            tombstone: change.tombstone,
        });
        older.chain(std::iter::once(newest))
    }

    /// Returns the number of retained changes.
    #[must_use]
    pub fn change_count(&self) -> usize {
        self.older.as_ref().map_or(0, |older| older.len()) + 1
    }

    /// Returns the revision of a retained change by its place, the oldest being 0.
    #[must_use]
    pub fn change_revision(&self, place: usize) -> Revision {
        let older = self.older.as_ref().and_then(|older| older.get(place));
        older.map_or(self.newest, OlderChange::revision)
    }

    /// Removes the changes that are not needed for reads and watches from `at` on, and appends them to `removed`.
    /// Returns `true` if no change of the key is left.
    ///
    /// Keeps every change from `at` on, including tombstones (a watch from `at` must see them, etcd #18089), and the
    /// newest put below `at` if it is visible at `at`.
    pub fn compact(&mut self, at: i64, removed: &mut Vec<Revision>) -> bool {
        let unneeded = self.unneeded_older(at);
        if let Some(older) = &mut self.older {
            removed.extend(older.drain(..unneeded).map(|c| c.revision()));
            if older.is_empty() {
                self.older = None;
            } else if older.capacity() > 2 * older.len() {
                older.shrink_to_fit();
            }
        }

        let is_removed = self.older.is_none() && self.is_newest_unneeded(at);
        if is_removed {
            removed.push(self.newest);
        }

        is_removed
    }

    /// Returns how many changes a compaction at `at` removes. They are the oldest ones.
    #[must_use]
    pub fn unneeded_changes(&self, at: i64) -> usize {
        let unneeded = self.unneeded_older(at);
        let is_newest_left = unneeded + 1 == self.change_count();
        unneeded + usize::from(is_newest_left && self.is_newest_unneeded(at))
    }

    /// Returns how many changes before the newest one are not needed from `at` on.
    fn unneeded_older(&self, at: i64) -> usize {
        let Some(older) = &self.older else { return 0 };
        let newest_is_at = self.newest.main <= at;
        let above = older.partition_point(|c| c.main < at);
        let covered = older.get(above).map_or(newest_is_at, |c| c.main <= at);
        let visible = above.checked_sub(1).and_then(|i| older.get(i));
        above - usize::from(!covered && visible.is_some_and(|c| !c.tombstone))
    }

    /// Returns `true` if the newest change is a tombstone that is not needed from `at` on.
    fn is_newest_unneeded(&self, at: i64) -> bool {
        let end = at + i64::from(mutants::on(Mutant::CompactedDelete));
        self.version == 0 && self.newest.main < end
    }
}
