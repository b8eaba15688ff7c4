//! Combines one user's changes in quick succession. Those of each Kubernetes object are an entry of their own.

use foldhash::HashMap;
use kvorum_admin_api::changes::{ChangeEntry, ENTRY_GAP_MS, ObjectChange, common_folder};
use kvorum_admin_api::{ByteString, ChangeAuthor};
use kvorum_core::mvcc::stamp::ChangeStamp;

use super::object::{self, ObjectWrite};
use crate::inspect::stamps;
use crate::text::{SHOWN_KEY_BYTES, shortened, truncate_utf8};

/// Number of keys that an entry names.
const NAMED_KEYS: usize = 3;

/// Time and author of a revision.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) revision: i64,
    pub(super) unix_ms: Option<u64>,
    pub(super) author: ChangeAuthor,
}

impl Origin {
    pub(super) fn new(revision: i64, stamp: Option<&ChangeStamp>) -> Self {
        Self {
            revision,
            unix_ms: stamps::unix_ms(stamp),
            author: stamps::author(stamp),
        }
    }
}

/// What an entry did to one key.
#[derive(Clone, Copy, Debug)]
pub struct KeySpan {
    /// Revision of the key's first change in the entry.
    pub first: i64,
    /// Revision of its last one.
    pub last: i64,
    pub(crate) existed: bool,
    pub(crate) exists: bool,
}

/// Entry that grows toward the past.
pub(super) struct Entry {
    pub(super) last: Origin,
    first_revision: i64,
    first_unix_ms: Option<u64>,
    keys: HashMap<Vec<u8>, KeySpan>,
    object: Option<ObjectChange>,
    /// True once an object's entry has an earlier change of this author. The revisions of this entry must not include it.
    is_closed: bool,
}

/// Returns the position of the entry that an earlier change continues. `object_key` is set if it changes an object.
pub(super) fn find_continued(
    entries: &mut [Entry],
    origin: &Origin,
    object_key: Option<&[u8]>,
) -> Option<usize> {
    let latest = |entries: &[Entry], key: Option<&[u8]>| {
        entries.iter().rposition(|entry| {
            entry.last.author == origin.author
                && entry.object.is_some() == key.is_some()
                && key.is_none_or(|key| entry.keys.contains_key(key))
        })
    };

    if object_key.is_some()
        && let Some(ordinary) = latest(entries, None)
    {
        entries[ordinary].is_closed = true;
    }
    latest(entries, object_key).filter(|position| {
        let entry = &entries[*position];
        !entry.is_closed
            && entry.reaches(origin)
            && entry.object.as_ref().is_none_or(object::has_space)
    })
}

impl Entry {
    pub(super) fn new(last: Origin) -> Self {
        Self {
            first_revision: last.revision,
            first_unix_ms: last.unix_ms,
            last,
            keys: HashMap::default(),
            object: None,
            is_closed: false,
        }
    }

    /// Returns `true` if a change of the entry's author at this earlier revision and time would belong to it.
    pub(super) fn reaches(&self, earlier: &Origin) -> bool {
        let times = self.first_unix_ms.zip(earlier.unix_ms);
        earlier.revision == self.first_revision
            || times.is_some_and(|(first, earlier)| first.abs_diff(earlier) <= ENTRY_GAP_MS)
    }

    /// Returns `true` if a change is by the entry's author, and within its revisions. Never for an object's entry, which
    /// lists its revisions.
    pub(super) fn spans(&self, origin: &Origin) -> bool {
        (self.first_revision..=self.last.revision).contains(&origin.revision)
            && origin.author == self.last.author
            && self.object.is_none()
    }

    /// Makes this the entry of an object, and notes the earliest change so far.
    pub(super) fn add_object(&mut self, write: &ObjectWrite, revision: i64) {
        object::add_earlier(self.object.get_or_insert_default(), write, revision);
    }

    /// Adds a change that is not newer than the entry's last one.
    pub(super) fn add(&mut self, key: Vec<u8>, change: KeySpan, unix_ms: Option<u64>) {
        if change.first < self.first_revision {
            (self.first_revision, self.first_unix_ms) = (change.first, unix_ms);
        }

        let span = self.keys.entry(key).or_insert(change);
        if change.first < span.first {
            (span.first, span.existed) = (change.first, change.existed);
        }
        if change.last > span.last {
            (span.last, span.exists) = (change.last, change.exists);
        }
    }

    /// Returns the keys in their order.
    pub(super) fn into_keys(self) -> Vec<(Vec<u8>, KeySpan)> {
        let mut keys = Vec::from_iter(self.keys);
        keys.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        keys
    }

    /// Returns the first keys in their order.
    fn named_keys(&self) -> Vec<&Vec<u8>> {
        let mut named: Vec<&Vec<u8>> = Vec::new();
        for key in self.keys.keys() {
            if named.get(NAMED_KEYS - 1).is_none_or(|last| key < *last) {
                named.push(key);
                named.sort_unstable();
                named.truncate(NAMED_KEYS);
            }
        }
        named
    }

    pub(super) fn summary(&self, is_partial: bool) -> ChangeEntry {
        let count = |is_counted: fn(&&KeySpan) -> bool| {
            self.keys.values().filter(is_counted).count() as u64
        };
        let name = |key: &Vec<u8>| shortened(key);
        let named = self.named_keys();
        let ends = named.first().zip(self.keys.keys().max());
        let folder = ends.map_or(&[][..], |(first, last)| {
            common_folder(truncate_utf8(first, SHOWN_KEY_BYTES), last)
        });

        ChangeEntry {
            author: self.last.author.clone(),
            first_revision: self.first_revision,
            last_revision: self.last.revision,
            first_unix_ms: self.first_unix_ms,
            last_unix_ms: self.last.unix_ms,
            changed: count(|key| key.existed && key.exists),
            added: count(|key| !key.existed && key.exists),
            deleted: count(|key| !key.exists),
            keys: named.iter().copied().map(name).collect(),
            folder: ByteString::new(folder),
            // The earlier changes of an object are another entry.
            is_partial: is_partial && self.object.is_none() && !self.is_closed,
            object: self.object.clone(),
        }
    }
}
