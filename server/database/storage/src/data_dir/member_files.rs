//! Opens the state store and the log, and gathers the evidence for [`StartEvidence::decide`]. A real member and the
//! simulator both start with this code.

use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::feature_level::{FeatureLevelState, SupportedLevels, Unsupported};
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_core::mvcc::{IndexBuilder, MvccStore};
use kvorum_core::raft_node::{RaftStart, encode_conf_state};
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::start_decision::{FileState, IdentityFile, StartEvidence};
use kvorum_core::state_machine::{restore_digests, restored_compact_revision};

use super::{STATE, StoredIdentity};
use crate::disk::Disk;
use crate::error::StorageError;
use crate::raft_log::{MayLose, RaftLog, RaftLogOptions, RecoveredLog, copy_on_write};
use crate::state_store::{StateStore, StateStoreOptions, catch_panic};

/// Memory limits of the key index and of its values, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct IndexLimits {
    /// Size of the index above which it is not built.
    pub index_bytes_max: usize,
    /// Size of the cache of recent values.
    pub recent_bytes: usize,
}

/// How to open the files of a member.
#[derive(Clone, Copy, Debug)]
pub struct OpenOptions {
    pub state: StateStoreOptions,
    pub index: IndexLimits,
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Random number for the salts of new segments.
    pub seed: u64,
    /// Feature levels of this build.
    pub supported: SupportedLevels,
    /// Reports a panic of redb as corruption. Without this, the caller must be able to unwind.
    pub catches_panics: bool,
}

/// Why the examination of a member's files has ended early.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    #[error(transparent)]
    Storage(#[from] StorageError),
    /// Records of the state store are corrupt. The others can be salvaged.
    #[error(transparent)]
    Records(StorageError),
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

/// Open state store, with its metadata and its key index.
#[derive(Debug)]
pub struct OpenState {
    pub state: Arc<StateStore>,
    pub restored: RecoveredState,
    pub store: MvccStore,
}

/// Open log, with what Raft starts from.
#[derive(Debug)]
pub struct OpenLog {
    pub log: RaftLog,
    pub start: RaftStart,
    /// What the recovery has found. Its entries are in `start`.
    pub recovered: RecoveredLog,
}

/// The files of a member as far as they could be opened. Each needs the ones before it.
#[derive(Debug, Default)]
pub struct MemberFiles {
    /// What the identity, the state store and the log show. The caller adds the rest.
    pub evidence: StartEvidence,
    pub state: Option<OpenState>,
    pub log: Option<OpenLog>,
}

impl MemberFiles {
    /// Opens one file after the other, and repairs the log if necessary.
    ///
    /// # Errors
    /// Returns the error of the first file that cannot be opened. If that is corruption, `evidence` shows which file is
    /// corrupt.
    pub fn examine(
        &mut self,
        identity: Option<&StoredIdentity>,
        state_disk: Arc<dyn Disk>,
        log_disk: Arc<dyn Disk>,
        options: OpenOptions,
    ) -> Result<(), OpenError> {
        let evidence = &mut self.evidence;
        evidence.identity = identity.map_or(IdentityFile::Missing, |known| known.origin.into());
        let segments = log_disk.list();
        if !segments
            .map_err(|e| StorageError::io(log_disk.path(""), "list", e))?
            .is_empty()
        {
            evidence.log = FileState::Present;
        }
        let Some(identity) = identity else {
            return Ok(());
        };

        // Each file counts as corrupt until it is open.
        evidence.state = FileState::Corrupt;
        let path = state_disk.path(STATE);
        let OpenState {
            state, restored, ..
        } = self.state.insert(open_state(state_disk, options)?);
        let is_empty = restored.applied.0 == 0;
        let conf_state = match restored.meta.iter().find(|(key, _)| key == META_CONF_STATE) {
            Some((_, stored)) => stored.clone(),
            None if is_empty => encode_conf_state(&[]),
            None => {
                return Err(
                    StorageError::corrupt_file(path, "the Raft configuration is missing").into(),
                );
            }
        };
        evidence.state = if is_empty {
            FileState::Missing
        } else {
            FileState::Present
        };
        if is_empty && evidence.identity != IdentityFile::Joined {
            return Ok(());
        }

        // Last, because a repair drops the segments that the state store has made obsolete.
        evidence.log = FileState::Corrupt;
        let log_options = RaftLogOptions {
            segment_bytes: options.segment_bytes,
            seed: options.seed,
            applied: Some(restored.applied.0),
            base: state.base()?.map(|(index, term)| (index.0, term.0)),
        };
        let may_lose = if identity.is_alone() {
            MayLose::Vote
        } else {
            MayLose::Entries
        };
        copy_on_write::replace_files(&*log_disk)?;
        let (log, mut recovered) =
            RaftLog::open_or_repair(log_disk, log_options, restored.term.0, may_lose)?;
        let start = RaftStart {
            conf_state,
            hard_state: recovered.hard_state,
            entries: std::mem::take(&mut recovered.entries),
            applied: restored.applied,
            applied_term: restored.term,
            loss: recovered.loss,
        };
        evidence.log = FileState::Present;
        evidence.has_irrecoverable_entries = start.lacks_synced_entries() && identity.is_alone();

        self.log = Some(OpenLog {
            log,
            start,
            recovered,
        });
        Ok(())
    }
}

fn open_state(disk: Arc<dyn Disk>, options: OpenOptions) -> Result<OpenState, OpenError> {
    fn run<T: Send + 'static>(
        disk: &dyn Disk,
        options: OpenOptions,
        work: impl FnOnce() -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        if options.catches_panics {
            catch_panic(&disk.path(STATE), work)
        } else {
            work()
        }
    }

    let opened_disk = disk.clone();
    let (state, restored) = run(&*disk, options, move || {
        StateStore::open(opened_disk, options.state)
    })?;

    // Before the records and the log are read, whose formats may be unknown to this build.
    options
        .supported
        .check(FeatureLevelState::from_meta(&restored.meta).level)?;

    let state = Arc::new(state);
    let opened = run(&*disk, options, move || {
        let store = build_index(&state, &restored, options.index)?;
        Ok(OpenState {
            state,
            restored,
            store,
        })
    });
    opened.map_err(|error| {
        if error.is_corruption() {
            OpenError::Records(error)
        } else {
            error.into()
        }
    })
}

/// Builds the key index from the records of a state store, which verifies each of them.
///
/// # Errors
/// Fails if the disk fails, a record is corrupt, or the index exceeds its limit.
pub fn build_index(
    state: &Arc<StateStore>,
    restored: &RecoveredState,
    limits: IndexLimits,
) -> Result<MvccStore, StorageError> {
    let mut builder = IndexBuilder::with_limit(limits.index_bytes_max);
    let mut corrupt_revision = None;
    state.scan_all(|revision, tombstone, kv| match decode_meta(kv) {
        Some(meta) => builder.add(revision, tombstone, &meta, kv.len()),
        None => corrupt_revision = Some(revision),
    })?;
    if let Some(at) = corrupt_revision {
        return Err(state.corrupt_record(at, "is not a key-value pair"));
    }
    builder
        .check_limit()
        .map_err(|error| StorageError::IndexTooLarge {
            index_mib: error.needed_bytes.div_ceil(1 << 20),
        })?;

    let compact = restored_compact_revision(restored);
    let applied = (restored.applied, restored.term);
    let mut store = builder.finish(state.clone(), limits.recent_bytes, compact, applied);
    restore_digests(&mut store, restored);
    Ok(store)
}
