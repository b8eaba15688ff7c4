//! Reads the users, the CA and the settings from the files of a host's members, without changing them.

use std::fs::DirBuilder;
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::console::ConsoleStore;
use kvorum_core::state_machine::restored_compact_revision;
use kvorum_host::durable;
use kvorum_member::{SITE_RECORD, SiteState};
use kvorum_storage::RealDisk;
use kvorum_storage::data_dir::{BACKUP_SPOOL, LOG, STATE, replaced_directories};
use kvorum_storage::verify::{read_entries, read_tables};

use super::replay::Replay;
use super::{OfflineError, rejected};
use crate::access::{Later, Source, WAY_BACK_RECORD, is_same_site, may_be_same_site};
use crate::format::encode_rows;

/// Default distance by which a restore raises the revision. It also compacts there.
const REVISION_BUMP: i64 = 1_000_000_000;

/// Returns the number of restores that have led to these tables.
fn count_restores(tables: &RecoveredState) -> i64 {
    restored_compact_revision(tables).unwrap_or(0) / REVISION_BUMP
}

/// The last state in the files of a member.
#[derive(Debug)]
pub(crate) struct OldFiles {
    pub(crate) dir: PathBuf,
    /// Its CA is in the form that a backup has.
    pub(crate) state: SiteState,
    /// Whether a restore has followed that did not raise the auth revision, as in 0.5.0. These users are then the earlier ones,
    /// however high their revision is.
    is_superseded: bool,
    restores: i64,
}

impl OldFiles {
    /// Returns the readable ones of the directories in `replaced`, and of `data_dir` itself, that belong to the site of
    /// `state`, oldest first. Adds a warning for each directory that cannot be read.
    ///
    /// If `state` is that of `data_dir`, pass its `own` tables. That directory is then left out.
    pub(crate) fn of_site(
        data_dir: &Path,
        own: Option<&RecoveredState>,
        state: &SiteState,
        warnings: &mut Vec<String>,
    ) -> Vec<Self> {
        let mut dirs = replaced_directories(data_dir);
        dirs.extend(own.is_none().then(|| data_dir.to_owned()));

        let mut found: Vec<Self> = Vec::new();
        for dir in dirs.iter().filter(|dir| dir.join(STATE).exists()) {
            match Self::read(dir) {
                Ok(files) if is_same_site(state, &files.state) => found.push(files),
                Ok(files) if files.may_have_ended_access_of(state) => warnings.push(format!(
                    "the users in {} differ, and nothing shows that they are this site's, so their changes are not applied. \
                     If they are, repeat the password changes and deletions that were made there",
                    dir.display()
                )),
                Ok(_) => {}
                Err(error) => {
                    let error = error.to_string();
                    warnings.push(format!(
                        "the revocations in {} are unknown: {}",
                        dir.display(),
                        error.lines().next().unwrap_or_default()
                    ));
                }
            }
        }

        let all = found.iter().map(|files| (&files.state, files.restores));
        let all = all.chain(own.map(|tables| (state, count_restores(tables))));
        let unordered = all.filter(|(state, _)| WAY_BACK_RECORD.stored(&state.console).is_none());
        let last_unordered = unordered.map(|(_, restores)| restores).max();
        for files in &mut found {
            files.is_superseded = Some(files.restores) < last_unordered;
        }

        found.sort_by_key(|files| files.state.auth.revision());
        found
    }

    fn may_have_ended_access_of(&self, state: &SiteState) -> bool {
        may_be_same_site(state, &self.state) && self.state.auth.revision() > state.auth.revision()
    }

    /// Returns these files as a source of [`reconcile`](crate::access::reconcile).
    pub(crate) fn to_later(&self) -> Later {
        Later {
            state: self.state.clone(),
            source: Source::OldFiles {
                is_superseded: self.is_superseded,
            },
        }
    }

    /// Reads the state store, and the log up to its first defect.
    fn read(dir: &Path) -> Result<Self, OfflineError> {
        let tables = read_tables(Arc::new(RealDisk::new(dir)))?;
        let entries = read_entries(&RealDisk::new(dir.join(LOG)), tables.applied.0);

        let mut replay = Replay::without_keys(&tables)?;
        for (entry, index) in entries.iter().zip(tables.applied.0 + 1..) {
            if entry.index != index || replay.apply(entry).is_err() {
                break;
            }
        }

        let machine = replay.machine;
        let mut state = SiteState::of(machine.auth(), machine.ca(), machine.console());
        state.ca = state.ca.for_restored_cluster();
        state.members = machine.members().clone();
        Ok(Self {
            dir: dir.to_owned(),
            state,
            is_superseded: false,
            restores: count_restores(&tables),
        })
    }

    /// Leaves this state for the member in `data_dir`, which withholds what has ended in it as soon as it has a quorum.
    pub(crate) fn leave_for_next_start(&self, data_dir: &Path) -> Result<(), OfflineError> {
        let SiteState {
            auth, ca, console, ..
        } = &self.state;
        let records = [SITE_RECORD.stored(console), WAY_BACK_RECORD.stored(console)];
        let records = records.into_iter().flatten();

        let mut writes = ca.to_metadata_writes();
        writes.extend(auth.to_metadata_writes());
        writes.extend(self.state.members.to_metadata_writes());
        writes.extend(ConsoleStore::initial_writes(std::iter::empty(), records));

        let path = left_state_path(data_dir);
        let write = || -> io::Result<()> {
            let mut dir = DirBuilder::new();
            dir.recursive(true).mode(0o700);
            dir.create(data_dir.join(BACKUP_SPOOL))?;
            durable::write(&path, &encode_rows(SiteState::rows_of(writes)))
        };
        write().map_err(|error| rejected(format!("failed to write {}: {error}", path.display())))
    }
}

/// Returns the file that [`OldFiles::leave_for_next_start`] writes.
pub(crate) fn left_state_path(data_dir: &Path) -> PathBuf {
    data_dir.join(BACKUP_SPOOL).join("ended-access")
}

/// Makes the member in `data_dir` withhold the access that has ended in `displaced`, the files that it has taken the place of.
/// Its state is replicated, so it does that once it has a quorum.
///
/// # Errors
/// Fails if `displaced` cannot be read, or `data_dir` cannot be written.
pub fn keep_ended_access(data_dir: &Path, displaced: &Path) -> Result<(), OfflineError> {
    if !displaced.join(STATE).exists() {
        return Ok(());
    }
    OldFiles::read(displaced)?.leave_for_next_start(data_dir)
}
