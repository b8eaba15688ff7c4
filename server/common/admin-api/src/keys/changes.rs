//! Who changed what under a prefix.

use serde::{Deserialize, Serialize};

use super::ChangeAuthor;
use crate::ByteString;

/// Longest pause between two changes of one [`ChangeEntry`], in milliseconds.
pub const ENTRY_GAP_MS: u64 = 5000;

/// One page of the changes under a prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeList {
    /// Latest revision of the store at the time of the request.
    pub revision: i64,
    /// Entries, newest first. There may be fewer than requested, even none, although `next` is set.
    pub entries: Vec<ChangeEntry>,
    /// Up to 20 of the keys that change constantly. Their changes are in no entry.
    pub constant_keys: Vec<ConstantKey>,
    /// Number of such keys that were found.
    pub constant_count: u64,
    /// `before` for the next page; `None` at the start of the history.
    pub next: Option<i64>,
    /// Time at which the store's history begins, in Unix milliseconds; `None` if it is unknown.
    pub history_start_unix_ms: Option<u64>,
}

/// Changes that one user made in quick succession. The revisions of different users' entries can overlap.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeEntry {
    /// Who made the changes.
    pub author: ChangeAuthor,
    /// Revision of the first change. A rollback to the revision before it undoes the entry.
    pub first_revision: i64,
    /// Revision of the last change.
    pub last_revision: i64,
    /// Time of the first change in Unix milliseconds; `None` if it is unknown.
    pub first_unix_ms: Option<u64>,
    /// Time of the last change in Unix milliseconds; `None` if it is unknown.
    pub last_unix_ms: Option<u64>,
    /// Number of keys that existed before and after the entry.
    pub changed: u64,
    /// Number of keys that existed only after it.
    pub added: u64,
    /// Number of keys that did not exist after it.
    pub deleted: u64,
    /// The first three keys, each cut off after 512 bytes.
    pub keys: Vec<ByteString>,
    /// Longest common prefix of all its keys that ends with a slash; empty if there is none.
    pub folder: ByteString,
    /// True if the entry may have earlier changes, which the request did not reach.
    pub is_partial: bool,
}

impl ChangeEntry {
    /// Returns the number of keys.
    #[must_use]
    pub const fn key_count(&self) -> u64 {
        self.changed + self.added + self.deleted
    }

    /// Returns each number of keys that is not zero, with `changed`, `added` or `deleted`.
    pub fn counts(&self) -> impl Iterator<Item = (u64, &'static str)> + use<> {
        let counts = [
            (self.changed, "changed"),
            (self.added, "added"),
            (self.deleted, "deleted"),
        ];
        counts.into_iter().filter(|(keys, _)| *keys > 0)
    }

    /// Names the keys briefly, without the leading `parent`: `a, b, …`, or `folder/…` for many in one subfolder.
    #[must_use]
    pub fn describe_keys(&self, parent: &[u8], escape: impl Fn(&[u8]) -> String) -> String {
        let name = |key: &ByteString| {
            let key = key.bytes();
            let short = key.strip_prefix(parent).filter(|short| !short.is_empty());
            escape(short.unwrap_or(&key))
        };

        let is_complete = self.key_count() == self.keys.len() as u64;
        // A lone slash would say nothing.
        if !is_complete && self.folder.bytes().len() > parent.len().max(1) {
            return name(&self.folder) + "…";
        }

        let mut names: Vec<String> = self.keys.iter().map(name).collect();
        names.extend((!is_complete).then(|| "…".to_owned()));
        names.join(", ")
    }
}

/// Appends the entries of the next page, and joins those that the end of a page has split. A key that was changed on
/// both pages then counts twice.
pub fn append_entries(entries: &mut Vec<ChangeEntry>, older: Vec<ChangeEntry>) {
    for entry in older {
        let is_continued = |newer: &&mut ChangeEntry| {
            let times = newer.first_unix_ms.zip(entry.last_unix_ms);
            newer.is_partial
                && newer.author == entry.author
                && times.is_some_and(|(newer, older)| newer.abs_diff(older) <= ENTRY_GAP_MS)
        };
        let Some(newer) = entries.iter_mut().find(is_continued) else {
            entries.push(entry);
            continue;
        };

        newer.first_revision = entry.first_revision;
        newer.first_unix_ms = entry.first_unix_ms;
        newer.changed += entry.changed;
        newer.added += entry.added;
        newer.deleted += entry.deleted;
        newer.folder = ByteString::new(common_folder(&newer.folder.bytes(), &entry.folder.bytes()));
        newer.is_partial = entry.is_partial;
    }
}

/// Returns the longest common prefix of two keys that ends with a slash; empty if there is none.
#[must_use]
pub fn common_folder<'a>(a: &'a [u8], b: &[u8]) -> &'a [u8] {
    let common = a.iter().zip(b).take_while(|(a, b)| a == b).count();
    let slash = a[..common].iter().rposition(|byte| *byte == b'/');
    &a[..slash.map_or(0, |slash| slash + 1)]
}

/// Key that changes constantly, such as a heartbeat.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ConstantKey {
    /// The key, cut off after 512 bytes.
    pub key: ByteString,
    /// Average time between its latest changes, in milliseconds.
    pub interval_ms: u64,
    /// False if it has stopped changing.
    pub is_ongoing: bool,
    /// Who made the latest change.
    pub author: ChangeAuthor,
}

impl ConstantKey {
    /// Describes the rate, such as `changes every 25 s`.
    #[must_use]
    pub fn describe_rate(&self) -> String {
        let verb = if self.is_ongoing {
            "changes"
        } else {
            "changed"
        };
        match self.interval_ms {
            ..750 => format!("{verb} more than once a second"),
            ms => {
                let rounded_ms = (ms + 500) / 1000 * 1000;
                format!("{verb} every {}", crate::format::duration(rounded_ms))
            }
        }
    }
}

/// Entry with the values before and after it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeDetail {
    /// The entry.
    pub entry: ChangeEntry,
    /// Its first 50 keys, in key order.
    pub diffs: Vec<KeyDiff>,
}

/// Two versions of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyDiff {
    /// The key.
    pub key: ByteString,
    /// The earlier value; `None` if the key does not exist.
    pub before: Option<ValuePreview>,
    /// The later value; `None` if the key does not exist.
    pub after: Option<ValuePreview>,
    /// True if both values are withheld because the key is masked.
    pub is_masked: bool,
    /// For a Kubernetes object, the fields that differ, or its kind and name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decoded: Option<String>,
}

/// Start of a value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ValuePreview {
    /// The value, or its start if it is large.
    pub start: ByteString,
    /// Size of the full value, in bytes.
    pub bytes: u64,
    /// The full value as YAML, if it is a Kubernetes object of moderate size.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yaml: Option<String>,
}

/// Whether keys under a prefix have changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChangeCheck {
    /// Revision up to which the keys were checked. Send it as `after` with the next request.
    pub revision: i64,
    /// True if a key has changed, or if that would take too long to find out.
    pub has_changed: bool,
}
