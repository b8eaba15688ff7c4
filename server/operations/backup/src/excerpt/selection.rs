//! What an excerpt has, and the files that it is read from.

use serde::{Deserialize, Serialize};

use crate::catalog::RestorePoint;
use crate::format::{BackupFile, DecryptionKeys, Entry, TimelineId};

/// One key, or the keys with a prefix.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySelection {
    pub key: Vec<u8>,
    pub is_prefix: bool,
}

impl KeySelection {
    #[must_use]
    pub fn new(key: &[u8], is_prefix: bool) -> Self {
        Self {
            key: key.to_vec(),
            is_prefix,
        }
    }

    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        key == self.key || self.is_prefix && key.starts_with(&self.key)
    }

    /// Returns `true` if it has all keys of `other`.
    #[must_use]
    pub fn covers(&self, other: &Self) -> bool {
        self.contains(&other.key) && (self.is_prefix || !other.is_prefix)
    }
}

/// The revisions of which an excerpt has every change. They end at its last one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Window {
    /// Those of up to this many change logs that have, or may have, a selected key. Fewer if they are large.
    Files(usize),
    /// Those after this revision.
    After(i64),
}

/// The keys of which an excerpt has the last version before its window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BaseState {
    None,
    /// Those that change in the window.
    Changed,
    /// All that exist.
    All,
    /// Also the recently deleted ones, with their last version and their deletion.
    WithDeleted,
}

/// Content of an excerpt. It is sent between members.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub keys: KeySelection,
    pub window: Window,
    pub base: BaseState,
}

/// The files of an excerpt. Change logs that it does not need may be left out.
#[derive(Clone, Debug)]
pub struct ExcerptPlan {
    pub timeline: TimelineId,
    pub point: RestorePoint,
    /// Last snapshot before the window.
    pub snapshot: Entry,
    /// Change logs after the snapshot, oldest first.
    pub changes: Vec<Entry>,
    /// Number of the last `changes` that form the window.
    pub window_files: usize,
    /// The last change logs before the snapshot, oldest first. They have the deletions that a compaction removed from it.
    pub earlier: Vec<Entry>,
    /// Keys that decrypt the files.
    pub readers: DecryptionKeys,
}

impl ExcerptPlan {
    /// Returns the revision of the snapshot.
    #[must_use]
    pub const fn snapshot_revision(&self) -> i64 {
        self.snapshot.revision
    }

    /// Continues a window that begins at the snapshot with the plan for the changes up to that.
    pub fn extend_back(&mut self, mut earlier: Self) {
        // One change log can have revisions on both sides of the snapshot.
        let is_shared = !self.changes.is_empty() && earlier.changes.last() == self.changes.first();
        if is_shared {
            earlier.changes.pop();
            earlier.window_files = earlier.window_files.saturating_sub(1);
        }

        // All later files are in the window, also one that was added only for its time.
        self.window_files = self.changes.len() + earlier.window_files;
        earlier.changes.append(&mut self.changes);
        self.changes = earlier.changes;
        self.snapshot = earlier.snapshot;
    }

    /// Returns the files in the order in which [`Excerpt::build`](super::Excerpt::build) reads them, until it has all it needs.
    #[must_use]
    pub fn files(&self, base: BaseState) -> Vec<BackupFile> {
        let mut entries: Vec<&Entry> = self.changes.iter().rev().collect();
        if base != BaseState::None {
            entries.push(&self.snapshot);
        }
        if base == BaseState::WithDeleted {
            entries.extend(self.earlier.iter().rev());
        }
        entries.into_iter().map(Entry::content).collect()
    }
}
