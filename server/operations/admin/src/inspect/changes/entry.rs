//! Combines one user's changes in quick succession.

use std::collections::BTreeMap;

use kvorum_admin_api::changes::{ChangeEntry, ENTRY_GAP_MS, common_folder};
use kvorum_admin_api::{ByteString, ChangeAuthor};

use crate::text::truncate_utf8;

/// Number of keys that an entry names.
const NAMED_KEYS: usize = 3;
/// Length at which a named key is cut off, in bytes.
pub(super) const KEY_BYTES_MAX: usize = 512;

/// Time and author of a revision.
#[derive(Clone, Debug)]
pub(super) struct Origin {
    pub(super) revision: i64,
    pub(super) unix_ms: Option<u64>,
    pub(super) author: ChangeAuthor,
}

/// What an entry did to one key.
#[derive(Clone, Copy, Debug)]
pub struct KeySpan {
    /// Revision of the key's first change in the entry.
    pub first: i64,
    /// Revision of its last one.
    pub last: i64,
    pub(super) existed: bool,
    pub(super) exists: bool,
}

/// Entry that grows toward the past.
pub(super) struct Entry {
    pub(super) last: Origin,
    first_revision: i64,
    first_unix_ms: Option<u64>,
    pub(super) keys: BTreeMap<Vec<u8>, KeySpan>,
}

impl Entry {
    pub(super) fn new(last: Origin) -> Self {
        Self {
            first_revision: last.revision,
            first_unix_ms: last.unix_ms,
            last,
            keys: BTreeMap::new(),
        }
    }

    /// Returns `true` if a change of the entry's author at this earlier revision and time would belong to it.
    pub(super) fn reaches(&self, earlier: &Origin) -> bool {
        let times = self.first_unix_ms.zip(earlier.unix_ms);
        earlier.revision == self.first_revision
            || times.is_some_and(|(first, earlier)| first.abs_diff(earlier) <= ENTRY_GAP_MS)
    }

    /// Adds a change that is not newer than any other in the entry.
    pub(super) fn add(&mut self, key: Vec<u8>, change: KeySpan, unix_ms: Option<u64>) {
        (self.first_revision, self.first_unix_ms) = (change.first, unix_ms);

        let span = self.keys.entry(key).or_insert(change);
        (span.first, span.existed) = (change.first, change.existed);
    }

    pub(super) fn summary(&self, is_partial: bool) -> ChangeEntry {
        let count = |is_counted: fn(&&KeySpan) -> bool| {
            self.keys.values().filter(is_counted).count() as u64
        };
        let name = |key: &Vec<u8>| ByteString::new(truncate_utf8(key, KEY_BYTES_MAX));
        let ends = self.keys.keys().next().zip(self.keys.keys().next_back());
        let folder = ends.map_or(&[][..], |(first, last)| {
            common_folder(truncate_utf8(first, KEY_BYTES_MAX), last)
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
            keys: self.keys.keys().take(NAMED_KEYS).map(name).collect(),
            folder: ByteString::new(folder),
            is_partial,
        }
    }
}
