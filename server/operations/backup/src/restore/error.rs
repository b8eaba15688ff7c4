//! Errors of a restore.

use std::io;

use kvorum_core::mvcc::time_search::UnknownState;

use crate::backup_target::TargetError;
use crate::catalog::{PlanError, RestorablePoint};
use crate::format::{EncryptionError, Entry, TimelineId};
use crate::offline::OfflineError;
use crate::site::Site;

/// Error restoring from a backup target.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Target(#[from] TargetError),
    #[error(transparent)]
    Offline(#[from] OfflineError),
    #[error("failed to decrypt the snapshot: {0}")]
    Encryption(#[from] EncryptionError),
    #[error("{location}: {cause}")]
    Plan { location: String, cause: PlanError },
    #[error(
        "{cause}\nNothing was restored. Use --timeline {timeline} and --revision instead of --to"
    )]
    UncertainTime {
        timeline: TimelineId,
        cause: UnknownState,
    },
    #[error("{0}: no kvorum backups found; the name of a site's folder must be unchanged")]
    NoBackups(String),
    #[error("{0}: none of the backups was written for this recovery key")]
    WrongKey(String),
    /// `choices` has one `--from` argument per site.
    #[error("{location} contains backups of {} sites; choose one:\n  {}", choices.len(), choices.join("\n  "))]
    MultipleSites {
        location: String,
        choices: Vec<String>,
    },
    /// `locked` is `None` for a branch that is too short to be a timeline.
    #[error(
        "a stolen host was locked out in {}, but not in the newer timeline {newest}, which an old disk has written\n\
         Nothing was restored. Run `kvorum restore` {}with --timeline {newest} and repeat the lockout",
        describe_branch(*locked),
        locked.map(|id| format!("with --timeline {id} to keep it, or ")).unwrap_or_default()
    )]
    LockoutUndone {
        locked: Option<TimelineId>,
        newest: TimelineId,
    },
    /// `last` is the last point that does not need the file.
    #[error(
        "{location}: the file is corrupt, or was altered\nNothing was restored. Move the file away. {}",
        last.map_or("No other backup is complete".to_owned(), RestorablePoint::advice)
    )]
    Altered {
        location: String,
        last: Option<RestorablePoint>,
    },
}

pub(super) fn describe_branch(id: Option<TimelineId>) -> String {
    id.map_or("an abandoned branch".to_owned(), |id| {
        format!("timeline {id}")
    })
}

/// Adds to the error of an altered file what can be restored without it.
pub(super) fn explain(site: &Site, entry: Entry, error: TargetError) -> RestoreError {
    let TargetError::Altered(location) = error else {
        return error.into();
    };

    let mut catalog = site.catalog.clone();
    catalog.remove(entry.content());
    RestoreError::Altered {
        location,
        last: catalog.last_restorable(),
    }
}
