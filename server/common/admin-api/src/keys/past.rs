//! How far a search of the past has come. It begins in the store's history, and continues in the backups.

use serde::{Deserialize, Serialize};

use crate::format;

/// Progress of a list of changes, or of the history of a key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(default)]
pub struct PastSearch {
    /// True if the next page is read from the backups, which can take seconds.
    pub is_in_backups: bool,
    /// Time back to which the search has come, in Unix milliseconds; `None` if it is unknown.
    pub searched_unix_ms: Option<u64>,
    /// Interruptions that the search has passed, newest first.
    pub gaps: Vec<PastGap>,
    /// Why the search ends with this page; `None` if there is a next one.
    pub end: Option<PastEnd>,
    /// Why the backups could not be read. Repeat the request to try again.
    pub error: Option<String>,
}

impl PastSearch {
    /// Continues with the next page.
    pub fn append(&mut self, older: Self) {
        let mut gaps = std::mem::take(&mut self.gaps);
        gaps.extend(&older.gaps);
        gaps.dedup();

        *self = Self {
            gaps,
            searched_unix_ms: older.searched_unix_ms.or(self.searched_unix_ms),
            ..older
        };
    }

    /// Says why no older changes are listed, unless there are none or the search can continue.
    #[must_use]
    pub fn describe_end(&self) -> Option<String> {
        let text = match self.end? {
            PastEnd::Complete => return None,
            PastEnd::NoBackups => {
                "Older changes have been compacted. With backups, this list would continue for as long as they are kept, \
                 by default 30 days."
            }
            PastEnd::NotPermitted => {
                "Older changes have been compacted. An administrator may find them in the backups."
            }
            PastEnd::BackupsStart => "The backups have no older changes.",
            PastEnd::Failed => {
                let error = self.error.as_deref().unwrap_or_default();
                return Some(format!("Older changes could not be read: {error}"));
            }
        };
        Some(text.to_owned())
    }
}

/// Reason why a search of the past ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PastEnd {
    /// It has reached the first revision of the cluster.
    Complete,
    /// It has reached the last compaction, and no backups are set up.
    NoBackups,
    /// It has reached the last compaction, and only root may read the backups.
    NotPermitted,
    /// It has reached the oldest backup.
    BackupsStart,
    /// The backups could not be read.
    Failed,
}

/// Interruption of the past. The entries before it have revisions up to `after_revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct PastGap {
    /// What has happened.
    pub kind: PastGapKind,
    /// Last revision before the gap.
    pub after_revision: i64,
    /// Last revision whose changes are not known.
    pub to_revision: i64,
    /// Start of the gap, in Unix milliseconds; `None` if it is unknown.
    pub from_unix_ms: Option<i64>,
    /// End of the gap, in Unix milliseconds; `None` if it is unknown.
    pub to_unix_ms: Option<i64>,
}

/// Cause of a [`PastGap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum PastGapKind {
    /// The files of these revisions are missing or corrupt, or were never saved.
    Lost,
    /// The changes have been compacted, and have not reached the backup target yet.
    Unsaved,
    /// The cluster was restored or recovered, and has continued in another timeline.
    Restore,
}

impl PastGap {
    /// Describes the gap in one sentence. `moment` formats a time in Unix milliseconds.
    #[must_use]
    pub fn describe(&self, moment: impl Fn(i64) -> String) -> String {
        let time = |word: &str, unix_ms: Option<i64>| {
            unix_ms.map_or_else(String::new, |unix_ms| {
                format!(" {word} {}", moment(unix_ms))
            })
        };
        let changes = format!(
            "The changes{}{} (revisions {} to {})",
            time("from", self.from_unix_ms),
            time("until", self.to_unix_ms),
            format::signed(self.after_revision + 1),
            format::signed(self.to_revision)
        );

        match self.kind {
            PastGapKind::Lost => format!("{changes} are missing from the backups."),
            PastGapKind::Unsaved => format!("{changes} have not reached the backups yet."),
            PastGapKind::Restore => format!(
                "The cluster was restored{}. Older changes are from its previous timeline, up to revision {}.",
                time("before", self.to_unix_ms),
                format::signed(self.after_revision)
            ),
        }
    }
}
