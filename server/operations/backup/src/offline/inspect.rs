//! Opens a stopped member's files and summarizes its log position and membership.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::raft_log::{Entry, HardState, LogLoss, LogPosition};
use kvorum_core::raft_node::decode_conf_state;
use kvorum_core::replica::META_CONF_STATE;
use kvorum_core::state_machine::restored_compact_revision;
use kvorum_core::{ClusterId, MemberId};
use kvorum_member::MemberOptions;
use kvorum_storage::data_dir::IDENTITY;
use kvorum_storage::{
    DataDir, MayLose, RaftLog, RaftLogOptions, StateStore, StateStoreOptions, StoredIdentity,
};

use super::{OfflineError, random, rejected};

/// Summary of a member's files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberFilesSummary {
    pub data_dir: PathBuf,
    pub member_id: MemberId,
    pub name: String,
    pub cluster_id: ClusterId,
    /// Last log entry.
    pub last: LogPosition,
    /// Highest index known to be committed.
    pub commit: u64,
    /// Applied index of the state store.
    pub applied: u64,
    /// Revision of the state store, excluding unapplied log entries.
    pub revision: i64,
    pub voters: Vec<MemberId>,
}

impl fmt::Display for MemberFilesSummary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters: Vec<String> = self.voters.iter().map(|id| id.to_string()).collect();
        write!(
            f,
            "member={:x} cluster={:x} last={} commit={} applied={} revision={} voters={} name={:?}",
            self.member_id.0,
            self.cluster_id.0,
            self.last,
            self.commit,
            self.applied,
            self.revision,
            voters.join(","),
            self.name
        )
    }
}

/// Opened and locked files of a stopped member.
pub(crate) struct OfflineMember {
    pub(crate) dir: DataDir,
    pub(crate) identity: StoredIdentity,
    pub(crate) state: Arc<StateStore>,
    pub(crate) restored: RecoveredState,
    pub(crate) log: RaftLog,
    pub(crate) loss: Option<LogLoss>,
    pub(crate) hard_state: HardState,
    /// Log entries that are not in the state store.
    pub(crate) entries: Vec<Entry>,
    pub(crate) voters: Vec<MemberId>,
    pub(crate) learners: Vec<MemberId>,
}

impl OfflineMember {
    /// Opens the data directory of a stopped member.
    ///
    /// # Errors
    /// Fails if it holds no member, the member is running, or its files are corrupt.
    pub(crate) fn open(data_dir: &Path) -> Result<Self, OfflineError> {
        let files = Self::open_damaged(data_dir, MayLose::Vote)?;
        match files.loss.filter(LogLoss::is_certain) {
            None => Ok(files),
            Some(loss) => Err(rejected(format!(
                "the log is corrupt, and entries up to {} are lost; use another member, or accept the loss with \
                 `kvorum recover force-single`",
                loss.synced_index
            ))),
        }
    }

    /// Like [`open`](Self::open), but accepts a log that has lost entries.
    pub(crate) fn open_damaged(data_dir: &Path, may_lose: MayLose) -> Result<Self, OfflineError> {
        // Checked first, as opening would create the directory.
        if !data_dir.join(IDENTITY).exists() {
            return Err(rejected(format!(
                "--data-dir {} does not contain a cluster member",
                data_dir.display()
            )));
        }

        let dir = DataDir::open(data_dir)?;
        let identity = dir
            .identity()
            .cloned()
            .ok_or_else(|| rejected("the data directory has no identity"))?;
        dir.check_feature_level(kvorum_peer::supported_levels())?;

        let (state, restored) = StateStore::open(dir.state_disk(), StateStoreOptions::default())?;
        let base = state.base()?;
        let log_options = RaftLogOptions {
            segment_bytes: MemberOptions::default().log_segment_bytes,
            seed: random()?,
            applied: Some(restored.applied.0),
            base: base.map(|(index, term)| (index.0, term.0)),
        };
        let (log, recovered) =
            RaftLog::open_or_repair(dir.log_disk(), log_options, restored.term.0, may_lose)?;

        let applied = restored.applied.0;
        let mut entries = recovered.entries;
        entries.retain(|entry| entry.index > applied);
        if let Some(first) = entries.first().filter(|first| first.index != applied + 1) {
            return Err(rejected(format!(
                "the log starts at entry {}, but the state store ends at entry {applied}: restore this member",
                first.index
            )));
        }

        let stored = restored.meta.iter().find(|(key, _)| key == META_CONF_STATE);
        let (_, stored) = stored.ok_or(OfflineError::NeverStarted)?;
        let conf_state = decode_conf_state(stored).map_err(|error| rejected(error.to_string()))?;
        let members = |ids: &[u64]| ids.iter().map(|id| MemberId(*id)).collect();
        Ok(Self {
            voters: members(&conf_state.voters),
            learners: members(&conf_state.learners),
            identity,
            state: Arc::new(state),
            log,
            loss: recovered.loss,
            hard_state: recovered.hard_state,
            entries,
            restored,
            dir,
        })
    }

    /// Returns the last log entry, or the last applied entry if the log has none after it.
    pub(crate) fn last(&self) -> LogPosition {
        let state = LogPosition {
            term: self.restored.term.0,
            index: self.restored.applied.0,
        };
        self.entries.last().map_or(state, |entry| LogPosition {
            term: entry.term,
            index: entry.index,
        })
    }
}

/// Returns a summary of a stopped member's files.
///
/// # Errors
/// Fails if the directory holds no member, the member is running, or its files are corrupt.
pub fn inspect(data_dir: &Path) -> Result<MemberFilesSummary, OfflineError> {
    let files = OfflineMember::open_damaged(data_dir, MayLose::Entries)?;
    let compact = restored_compact_revision(&files.restored).unwrap_or(0);
    let mut revision = compact.max(1);

    // Scan everything to detect corruption before this member is chosen for recovery.
    files
        .state
        .scan_all(|record_revision, _, _| revision = revision.max(record_revision.main))?;

    Ok(MemberFilesSummary {
        data_dir: data_dir.to_path_buf(),
        member_id: files.identity.member_id,
        name: files.identity.name.clone(),
        cluster_id: files.identity.cluster_id,
        last: files.last(),
        commit: files.hard_state.commit,
        applied: files.restored.applied.0,
        revision,
        voters: files.voters.clone(),
    })
}
