//! Retained changes of one key. (etcd: server/storage/mvcc/key_index.go)

use std::num::NonZeroI64;

use crate::mutants::{self, Mutant};
use crate::types::Revision;

/// Number of changes after which a step of a compaction ends. Their revisions are in memory until their records are removed.
pub(super) const REMOVALS_PER_STEP: usize = 1 << 17;

/// Retained change of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRevision {
    /// Revision of the change.
    pub revision: Revision,
    /// True for a tombstone, which ends a generation.
    pub tombstone: bool,
}

/// A [`KeyRevision`] and the size of its record, in 16 bytes, as there is one for each retained change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Change {
    main: i64,
    sub: u32,
    /// Length of the encoded pair in bytes, and the bit `TOMBSTONE`.
    packed: u32,
}

impl Change {
    const TOMBSTONE: u32 = 1 << 31;

    const fn new(revision: Revision, is_tombstone: bool) -> Self {
        Self {
            main: revision.main,
            sub: revision.sub,
            packed: if is_tombstone { Self::TOMBSTONE } else { 0 },
        }
    }

    const fn revision(&self) -> Revision {
        Revision {
            main: self.main,
            sub: self.sub,
        }
    }

    const fn is_tombstone(&self) -> bool {
        self.packed & Self::TOMBSTONE != 0
    }

    const fn kv_bytes(&self) -> usize {
        (self.packed & !Self::TOMBSTONE) as usize
    }

    const fn to_key_revision(self) -> KeyRevision {
        KeyRevision {
            revision: self.revision(),
            tombstone: self.is_tombstone(),
        }
    }
}

/// All retained changes of one key. The latest is stored inline, with the metadata that compares and keys-only reads
/// need, so that most keys take no allocation of their own.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyIndex {
    current: Change,
    state: State,
    #[allow(
        clippy::box_collection,
        reason = "8 bytes instead of 24 in each of millions of slots"
    )]
    older: Option<Box<Vec<Change>>>,
}

/// What the latest change has left of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Live {
        create_revision: i64,
        version: NonZeroI64,
        lease: i64,
    },
    /// A deleted key has no metadata. If it has only one older change, that takes its place, so that a deletion
    /// allocates nothing. Otherwise the change has revision 0.
    Deleted(Change),
}

impl Default for State {
    fn default() -> Self {
        Self::Deleted(Change::default())
    }
}

const _: () = assert!(size_of::<KeyIndex>() <= 48, "there are millions");

/// Metadata of the latest version of a live key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LatestVersion {
    /// Revision of the latest change.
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
        let before = self.latest();
        let latest = LatestVersion {
            revision,
            create_revision: before.map_or(revision.main, |before| before.create_revision),
            version: before.map_or(1, |before| before.version + 1),
            lease,
        };
        self.restore(latest);
        latest
    }

    /// Appends a tombstone.
    pub fn tombstone(&mut self, revision: Revision) {
        self.restore(LatestVersion {
            revision,
            ..LatestVersion::default()
        });
    }

    /// Appends a change whose metadata is known, as one from the state store. A tombstone has version 0.
    pub fn restore(&mut self, latest: LatestVersion) {
        if let State::Deleted(only) = self.state {
            self.archive(only);
        }

        let change = Change::new(latest.revision, latest.version == 0);
        let previous = std::mem::replace(&mut self.current, change);
        self.state = match NonZeroI64::new(latest.version) {
            None if self.older.is_none() => State::Deleted(previous),
            None => {
                self.archive(previous);
                State::default()
            }
            Some(version) => {
                self.archive(previous);
                State::Live {
                    create_revision: latest.create_revision,
                    version,
                    lease: latest.lease,
                }
            }
        };
    }

    /// Sets the length of the encoded pair of the latest change, in bytes. The pair contains the version, so it can be
    /// encoded only after the change was appended.
    pub(super) fn set_kv_bytes(&mut self, kv_bytes: usize) {
        let kv_bytes = u32::try_from(kv_bytes).unwrap_or(u32::MAX);
        let tombstone = self.current.packed & Change::TOMBSTONE;
        self.current.packed = tombstone | kv_bytes.min(!Change::TOMBSTONE);
    }

    /// Returns the length of the encoded pair of the latest change, in bytes.
    #[must_use]
    pub const fn kv_bytes(&self) -> usize {
        self.current.kv_bytes()
    }

    fn archive(&mut self, change: Change) {
        if change.main != 0 {
            self.older.get_or_insert_default().push(change);
        }
    }

    /// Returns the changes before the latest one, oldest first.
    fn older(&self) -> &[Change] {
        match (&self.older, &self.state) {
            (Some(older), _) => older,
            (None, State::Deleted(only)) if only.main != 0 => std::slice::from_ref(only),
            (None, _) => &[],
        }
    }

    /// Returns the latest version, or `None` if the key does not exist.
    #[must_use]
    pub fn latest(&self) -> Option<LatestVersion> {
        match self.state {
            State::Live {
                create_revision,
                version,
                lease,
            } => Some(LatestVersion {
                revision: self.current.revision(),
                create_revision,
                version: version.get(),
                lease,
            }),
            State::Deleted(_) => None,
        }
    }

    /// Returns the revision of the latest change, including tombstones.
    #[must_use]
    pub fn mod_revision(&self) -> Revision {
        self.current.revision()
    }

    /// Returns the revision visible at main revision `at`, or `None` if the key did not exist then.
    #[must_use]
    pub fn revision_at(&self, at: i64) -> Option<Revision> {
        self.revision_before(Revision::last_of(at))
    }

    /// Returns the revision visible just before the change `end`, or `None` if the key did not exist then.
    #[must_use]
    pub fn revision_before(&self, end: Revision) -> Option<Revision> {
        if self.current.revision() < end {
            return self.latest().map(|latest| latest.revision);
        }
        let older = self.older();
        let after = older.partition_point(|c| c.revision() < end);
        let visible = older.get(after.checked_sub(1)?)?;
        (!visible.is_tombstone()).then_some(visible.revision())
    }

    /// Returns all retained changes, oldest first.
    pub fn changes(&self) -> impl DoubleEndedIterator<Item = KeyRevision> + '_ {
        self.changes_since(0)
    }

    /// Returns the retained changes from the main revision `from` on, oldest first.
    pub fn changes_since(&self, from: i64) -> impl DoubleEndedIterator<Item = KeyRevision> + '_ {
        let older = self.older();
        let older = &older[older.partition_point(|change| change.main < from)..];
        let current = (self.current.main >= from).then_some(&self.current);

        let changes = older.iter().chain(current);
        changes.map(|change| change.to_key_revision())
    }

    /// Returns each change except for the version of a live key, oldest first: the lowest revision at which a compaction
    /// removes it, and the length of its encoded pair in bytes.
    pub(super) fn removals(&self) -> impl Iterator<Item = (i64, usize)> + '_ {
        let older = self.older();
        let changes = older.iter().chain([&self.current]);
        let successors = changes.clone().skip(1).map(Some).chain([None]);

        changes.zip(successors).filter_map(|(change, successor)| {
            // A compaction keeps all changes of its own revision.
            let earliest = change.main + 1;
            let at = if change.is_tombstone() {
                earliest
            } else {
                earliest.max(successor?.main)
            };
            Some((at, change.kv_bytes()))
        })
    }

    /// Returns the number of retained changes.
    #[must_use]
    pub fn change_count(&self) -> usize {
        self.older().len() + 1
    }

    /// Returns the revision of the retained change at `position`, counted from the oldest.
    #[must_use]
    pub fn change_revision(&self, position: usize) -> Revision {
        let older = self.older().get(position);
        older.unwrap_or(&self.current).revision()
    }

    /// Removes the changes that are not needed for reads and watches from `at` on, and appends them to `removed`.
    /// Returns `true` if no change of the key is left. Of a very long history, one call removes only the oldest part.
    ///
    /// Keeps every change from `at` on, including tombstones (a watch from `at` must see them, etcd #18089), and the
    /// latest put below `at` if it is visible at `at`.
    pub fn compact(&mut self, at: i64, removed: &mut Vec<Revision>) -> bool {
        // Each call moves the remaining changes, so the number of calls is bounded too.
        let count_max = REMOVALS_PER_STEP.max(self.older().len() / 16);
        let count = self.unneeded_older(at).min(count_max);
        removed.extend(self.older()[..count].iter().map(Change::revision));

        if let Some(older) = &mut self.older {
            older.drain(..count);
            if older.is_empty() {
                self.older = None;
            } else if older.capacity() > 2 * older.len() {
                older.shrink_to_fit();
            }
        } else if count > 0 {
            self.state = State::default();
        }

        let is_removed = self.older().is_empty() && self.is_current_unneeded(at);
        if is_removed {
            removed.push(self.current.revision());
        }

        is_removed
    }

    /// Returns how many changes a compaction at `at` removes. They are the oldest ones.
    #[must_use]
    pub fn unneeded_changes(&self, at: i64) -> usize {
        let unneeded = self.unneeded_older(at);
        let is_only_current_left = unneeded + 1 == self.change_count();
        unneeded + usize::from(is_only_current_left && self.is_current_unneeded(at))
    }

    /// Returns how many changes before the latest one are not needed from `at` on.
    fn unneeded_older(&self, at: i64) -> usize {
        let older = self.older();
        let current_is_visible = self.current.main <= at;
        let above = older.partition_point(|c| c.main < at);
        // The last put below `at` is still needed for reads at `at`, unless a change at `at` itself replaces it.
        let covered = older
            .get(above)
            .map_or(current_is_visible, |c| c.main <= at);
        let visible = above.checked_sub(1).and_then(|i| older.get(i));
        above - usize::from(!covered && visible.is_some_and(|c| !c.is_tombstone()))
    }

    /// Returns `true` if the latest change is a tombstone that is not needed from `at` on.
    fn is_current_unneeded(&self, at: i64) -> bool {
        let end = at + i64::from(mutants::on(Mutant::CompactedDelete));
        self.latest().is_none() && self.current.main < end
    }
}

/// Estimates the memory of an index with this number of keys, total key length and number of changes, in bytes. Keys
/// count in full, because what their common prefixes save changes with every key that is added or removed. `changes` may
/// omit the last tombstone of each deleted key.
pub(super) fn index_bytes(keys: usize, key_bytes: usize, changes: usize) -> usize {
    /// The key map needs up to 72 bytes. But this estimate decides which puts are accepted, and a member of an earlier
    /// version must be able to start with them.
    const KEY_BYTES: usize = 104;
    /// A slot in a vector that is about two thirds full.
    const CHANGE_BYTES: usize = size_of::<Change>() * 3 / 2;
    /// The header and the unused initial capacity of a key's vector.
    const VECTOR_BYTES: usize = 64;

    let older = changes.saturating_sub(keys);
    keys * KEY_BYTES + key_bytes + older * CHANGE_BYTES + older.min(keys) * VECTOR_BYTES
}
