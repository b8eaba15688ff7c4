//! Who changed what under a prefix.

use serde::{Deserialize, Serialize};

use super::ChangeAuthor;
use super::display::{self, escaped};
use super::past::PastSearch;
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
    /// Up to 200 of the keys that are written constantly, and whose changes are not all in the entries.
    pub constant_keys: Vec<ConstantKey>,
    /// Number of such keys that were found.
    pub constant_count: u64,
    /// `before` for the next page; `None` at the start of the history.
    pub next: Option<i64>,
    /// Time at which the store's history begins, in Unix milliseconds; `None` if it is unknown.
    pub history_start_unix_ms: Option<u64>,
    /// How far the search has come.
    #[serde(default)]
    pub past: PastSearch,
}

impl ChangeList {
    /// Appends the next page.
    pub fn append(&mut self, older: Self) {
        append_entries(&mut self.entries, older.entries);
        self.next = older.next;
        self.past.append(older.past);

        for row in older.constant_keys {
            match self
                .constant_keys
                .iter_mut()
                .find(|known| known.key == row.key)
            {
                Some(known) => {
                    known.unexamined_until = known.unexamined_until.or(row.unexamined_until);
                    known.is_rewritten &= row.is_rewritten;
                }
                None => self.constant_keys.push(row),
            }
        }
        self.constant_count = self
            .constant_count
            .max(older.constant_count)
            .max(self.constant_keys.len() as u64);
    }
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
    /// Set if the entry has the changes of one Kubernetes object.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectChange>,
}

/// Changes of one Kubernetes object. They are an entry of their own, because the API server is the author of all.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ObjectChange {
    /// Its kind. If the value is masked or encrypted, it is the name of its resource, or `Secret`.
    pub kind: String,
    /// Its name, after the namespace if it has one.
    pub name: String,
    /// The managers that `managedFields` names for the changes, earliest first. A deletion has none.
    pub managers: Vec<String>,
    /// The revisions of the changes, in ascending order. Those in between belong to other entries.
    pub revisions: Vec<RevisionRange>,
}

impl ChangeEntry {
    /// Returns the revisions that select exactly this entry, in ascending order.
    #[must_use]
    pub fn revisions(&self) -> Vec<RevisionRange> {
        let all = RevisionRange {
            first: self.first_revision,
            last: self.last_revision,
        };
        let object = self.object.as_ref();
        object.map_or_else(|| vec![all], |object| object.revisions.clone())
    }

    /// Names the managers of a Kubernetes object that made the changes, if they are known.
    #[must_use]
    pub fn describe_managers(&self) -> Option<String> {
        let managers = &self.object.as_ref()?.managers;
        (!managers.is_empty()).then(|| escaped(managers.join(", ").as_bytes()))
    }

    /// Names the author, with the managers of a Kubernetes object.
    #[must_use]
    pub fn describe_author(&self) -> String {
        match self.describe_managers() {
            Some(managers) => format!("{} ({managers})", self.author),
            None => self.author.to_string(),
        }
    }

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

    /// Names the keys briefly, without the leading `parent`: `a, b, …`, or `folder/…` for many in one subfolder. A
    /// Kubernetes object has its kind and name instead.
    #[must_use]
    pub fn describe_keys(&self, parent: &[u8], escape: impl Fn(&[u8]) -> String) -> String {
        if let Some(ObjectChange { kind, name, .. }) = &self.object {
            return escape(format!("{kind} {name}").as_bytes());
        }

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

/// Consecutive revisions, including both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevisionRange {
    /// The earliest revision.
    pub first: i64,
    /// The latest revision.
    pub last: i64,
}

impl RevisionRange {
    /// Returns `true` if one of the ascending `ranges` contains `revision`. An empty list selects every revision.
    #[must_use]
    pub fn select(ranges: &[Self], revision: i64) -> bool {
        let position = ranges.partition_point(|range| range.last < revision);
        let found = ranges.get(position);
        ranges.is_empty() || found.is_some_and(|range| range.first <= revision)
    }

    /// Parses ranges that are separated by commas, such as `12-15,17`. The result is never empty.
    ///
    /// # Errors
    /// Fails if a range is invalid, or they are not in ascending order.
    pub fn parse_list(text: &str) -> Result<Vec<Self>, &'static str> {
        let ranges: Vec<Self> = text.split(',').map(str::parse).collect::<Result<_, _>>()?;
        if ranges.is_sorted_by(|earlier, later| earlier.last < later.first) {
            Ok(ranges)
        } else {
            Err("list the revisions in ascending order")
        }
    }

    /// Formats ranges for [`Self::parse_list`].
    #[must_use]
    pub fn format_list(ranges: &[Self]) -> String {
        Vec::from_iter(ranges.iter().map(ToString::to_string)).join(",")
    }
}

impl std::str::FromStr for RevisionRange {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (first, last) = text.split_once('-').unwrap_or((text, text));
        let range = first.parse().ok().zip(last.parse().ok());
        // Revision 1 is the empty store.
        range
            .filter(|(first, last)| (2..=*last).contains(first))
            .map(|(first, last)| Self { first, last })
            .ok_or("expected revisions, such as 12, 12-15 or 12-15,17")
    }
}

impl std::fmt::Display for RevisionRange {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        if self.first == self.last {
            write!(f, "{}", self.first)
        } else {
            write!(f, "{}-{}", self.first, self.last)
        }
    }
}

/// Appends the entries of the next page, and joins those that the end of a page has split. A key that was changed on
/// both pages then counts twice.
pub fn append_entries(entries: &mut Vec<ChangeEntry>, older: Vec<ChangeEntry>) {
    for entry in older {
        // A newer entry must not grow across this one, or its revisions would include the object's.
        if entry.object.is_some() {
            let own = entries
                .iter_mut()
                .filter(|newer| newer.author == entry.author);
            own.for_each(|newer| newer.is_partial = false);
        }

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
    /// The key.
    pub key: ByteString,
    /// Average time between its latest changes, in milliseconds.
    pub interval_ms: u64,
    /// False if it has stopped changing.
    pub is_ongoing: bool,
    /// Who usually writes it.
    pub author: ChangeAuthor,
    /// If set, its changes up to this revision were not examined, so the page may lack any of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unexamined_until: Option<i64>,
    /// True if it is usually written with the same value. Its other changes are then in the entries.
    #[serde(default)]
    pub is_rewritten: bool,
}

impl ConstantKey {
    /// Says which of its changes only the key's history has.
    #[must_use]
    pub fn describe_omitted(&self) -> String {
        let folded = (!self.is_rewritten).then(|| "its regular updates are not listed".to_owned());
        let unexamined = self
            .unexamined_until
            .map(|revision| format!("its changes up to revision {revision} were not examined"));
        folded
            .into_iter()
            .chain(unexamined)
            .collect::<Vec<_>>()
            .join(", and ")
    }

    /// Describes the rate, such as `changes every 25 s`.
    #[must_use]
    pub fn describe_rate(&self) -> String {
        let verb = match (self.is_rewritten, self.is_ongoing) {
            (true, true) => "is rewritten",
            (true, false) => "was rewritten",
            (false, true) => "changes",
            (false, false) => "changed",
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
    /// Its first 50 keys in key order, or fewer if they are very long.
    pub diffs: Vec<KeyDiff>,
    /// Set if the entry's transactions also wrote outside the prefix.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub outside: Option<OutsideWrites>,
}

impl ChangeDetail {
    /// Says that the entry's transactions also wrote outside the prefix, if they did.
    #[must_use]
    pub fn describe_outside(&self) -> Option<String> {
        let keys = self.outside.as_ref()?.keys.iter();
        let names: Vec<_> = keys.map(|key| escaped(&key.bytes())).collect();
        let which = if names.is_empty() {
            "which you may not read".to_owned()
        } else {
            format!("such as {}", names.join(", "))
        };
        Some(format!(
            "the same transactions also changed keys outside this folder, {which}"
        ))
    }

    /// Returns the reason why the entry cannot be undone within its prefix, and what to do instead.
    #[must_use]
    pub fn undo_obstacle(&self) -> Option<String> {
        let entry = &self.entry;
        if entry.is_partial {
            return Some("this entry has too many changes to roll back by itself; roll the folder back to a time or a revision".to_owned());
        }

        // After a rename, the written keys are the only ones that have the values.
        let may_lose_values = entry.added == entry.key_count()
            || entry.added + entry.changed > 0 && self.outside.as_ref()?.has_deletions;
        let outside = self.describe_outside().filter(|_| may_lose_values)?;
        Some(format!(
            "{outside}, so rolling back only this part could lose values; roll it back in a folder that contains all of them"
        ))
    }
}

/// What the transactions of an entry wrote outside the requested prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct OutsideWrites {
    /// Up to three of those keys that the user may read.
    pub keys: Vec<ByteString>,
    /// True if they deleted keys there, as a rename does.
    pub has_deletions: bool,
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
    /// If both values exist and one is cut off, the parts in which the whole values differ. Empty if they are equal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hunks: Option<Vec<Hunk>>,
    /// True if the values have more differences than `hunks` shows.
    #[serde(default)]
    pub is_shortened: bool,
}

impl KeyDiff {
    /// Describes the versions in one line, such as `timeout_s: 4 → 45` with that `arrow`.
    #[must_use]
    pub fn describe(&self, arrow: &str) -> String {
        if self.is_masked {
            return "(masked)".to_owned();
        }
        if let Some(decoded) = &self.decoded {
            return escaped(decoded.as_bytes());
        }

        match (&self.before, &self.after, self.hunks.as_deref()) {
            (_, _, Some([])) => display::SAME_VALUE.to_owned(),
            (_, _, Some([first, rest @ ..])) => {
                let text = display::difference_from(
                    first.line,
                    &first.before.bytes(),
                    &first.after.bytes(),
                    arrow,
                );
                if rest.is_empty() && !self.is_shortened {
                    text
                } else {
                    text + ", and more"
                }
            }
            (Some(before), Some(after), None) => {
                display::difference(&before.start.bytes(), &after.start.bytes(), arrow)
            }
            (Some(only), None, None) | (None, Some(only), None) => {
                display::excerpt(&only.start.bytes())
            }
            (None, None, None) => String::new(),
        }
    }
}

/// A part in which two values differ, with some of the unchanged text around it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Hunk {
    /// Number of its first line in the earlier value, starting at 1.
    pub line: u64,
    /// The part of the earlier value.
    pub before: ByteString,
    /// The part of the later value.
    pub after: ByteString,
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

impl ValuePreview {
    /// Returns `true` if `start` is not the whole value.
    #[must_use]
    pub fn is_cut(&self) -> bool {
        self.bytes > self.start.bytes().len() as u64
    }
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
