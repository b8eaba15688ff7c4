//! Opens the files of a member: gathers the evidence for [`StartEvidence::decide`], and carries out its decisions.

use std::path::Path;
use std::sync::Arc;

use kvorum_core::backend::RecoveredState;
use kvorum_core::feature_level::FeatureLevelState;
use kvorum_core::mvcc::MvccStore;
use kvorum_core::raft_node::RaftStart;
use kvorum_core::start_decision::{FileState, IdentityFile, Refusal, StartDecision, StartEvidence};
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::{IDENTITY, LOG, Marker, PKI, STATE};
use kvorum_storage::{
    DataDir, MayLose, MemberOrigin, RaftLog, RaftLogOptions, RecoveredLog, StateStore,
    StateStoreOptions, StorageError, StoredMember, catch_panic,
};

use crate::cluster::bootstrap::verify_existing_member;
use crate::cluster::identity::MemberIdentity;
use crate::cluster::{data_loss, fence, initial_state};
use crate::options::{ClusterState, MemberOptions};
use crate::peer::Peers;
use crate::random::random;
use crate::runtime::store_recovery;
use crate::self_replacement;
use crate::start_error::StartError;
use crate::version::supported_levels;

/// A member's open files and recovered state.
pub(crate) struct OpenedStorage {
    pub(crate) dir: DataDir,
    pub(crate) identity: MemberIdentity,
    pub(crate) state: Arc<StateStore>,
    pub(crate) restored: RecoveredState,
    pub(crate) store: MvccStore,
    pub(crate) log: RaftLog,
    pub(crate) start: RaftStart,
    /// Members as listed in the data directory.
    pub(crate) members: Vec<StoredMember>,
}

/// The files as far as they could be opened. Each needs the ones before it.
#[derive(Default)]
struct FoundFiles {
    evidence: StartEvidence,
    dir: Option<DataDir>,
    state: Option<(Arc<StateStore>, RecoveredState, MvccStore)>,
    log: Option<(RaftLog, RaftStart)>,
}

/// Opens the data directory, after creating or rebuilding the member if necessary.
pub(crate) fn open(options: &MemberOptions, peers: &Peers) -> Result<OpenedStorage, StartError> {
    if let Some(reason) = Marker::Fenced.describe(&options.data_dir) {
        return Err(StartError::Recovery(reason));
    }
    let is_reexamined = self_replacement::may_be_obsolete(&options.data_dir);
    if !is_reexamined {
        self_replacement::resume_rebuild(options, peers)?;
    }

    let mut files = FoundFiles::default();
    loop {
        let corruption = match files.examine(options) {
            Err(error) if error.is_corruption() => Some(error),
            examined => examined.map(|()| None)?,
        };

        let identity = files.dir.as_ref().and_then(DataDir::identity);
        let evidence = StartEvidence {
            has_cluster_certificates: has_cluster_certificates(&options.data_dir),
            has_peers: self_replacement::has_peers(options, peers, identity),
            is_join_requested: options.cluster_state == ClusterState::Existing,
            ..files.evidence
        };
        let corruption = corruption.unwrap_or_else(|| missing_file_error(options, &evidence));

        let decision = evidence.decide();
        let FoundFiles {
            dir, state, log, ..
        } = std::mem::take(&mut files);
        files.dir = match (decision, dir, state, log) {
            (StartDecision::Bootstrap, Some(mut dir), ..) => {
                initial_state::bootstrap(&mut dir, options, peers)?;
                Some(dir)
            }
            (StartDecision::WriteInitialState, Some(dir), Some((state, ..)), _) => {
                initial_state::write(&dir, &state, options)?;
                Some(dir)
            }
            (StartDecision::Run, Some(dir), Some(state), Some(log)) => {
                if is_reexamined {
                    self_replacement::remove_marker(dir.path())?;
                }
                return finish(dir, state, log, options);
            }
            (StartDecision::Rebuild, dir, state, log) => {
                drop((log, state, dir));
                self_replacement::rebuild(options, peers, &corruption.to_string())?;
                None
            }
            (StartDecision::Refuse(Refusal::Corrupt), ..) => return Err(corruption),
            (StartDecision::Refuse(Refusal::OnlyCertificates), ..) => {
                return Err(only_certificates_error(options));
            }
            (StartDecision::Refuse(Refusal::LostEntries), Some(dir), _, Some((_, start))) => {
                return Err(lost_entries_error(&dir, &start).into());
            }
            _ => unreachable!("{decision:?} needs a file that is not open: {evidence:?}"),
        };
    }
}

impl FoundFiles {
    /// Opens one file after the other. Each counts as corrupt until it is open, so that an error can end the search.
    fn examine(&mut self, options: &MemberOptions) -> Result<(), StartError> {
        let evidence = &mut self.evidence;
        evidence.identity = IdentityFile::Corrupt;
        let dir = self.dir.take().map_or_else(|| open_dir(options), Ok)?;
        let dir = self.dir.insert(dir);
        if dir.has_log()? {
            evidence.log = FileState::Present;
        }

        let Some(identity) = dir.identity() else {
            evidence.identity = IdentityFile::Missing;
            return Ok(());
        };
        verify_existing_member(identity, options)?;
        evidence.identity = match identity.origin {
            MemberOrigin::Bootstrapping => IdentityFile::Creating,
            MemberOrigin::Bootstrapped => IdentityFile::Created,
            MemberOrigin::Joined => IdentityFile::Joined,
        };

        evidence.state = FileState::Corrupt;
        let (state, restored, _) = self.state.insert(open_state(dir, options)?);
        let conf_state = initial_state::conf_state(dir, restored)?;
        evidence.state = FileState::Present;
        if restored.applied.0 == 0 {
            evidence.state = FileState::Missing;
            if evidence.identity != IdentityFile::Joined {
                return Ok(());
            }
        }

        // Last, because a repair drops the segments that the state store has made obsolete.
        evidence.log = FileState::Corrupt;
        let (log, recovered) = open_log(dir, state, restored, options)?;
        let start = RaftStart {
            conf_state,
            hard_state: recovered.hard_state,
            entries: recovered.entries,
            applied: restored.applied,
            applied_term: restored.term,
            loss: recovered.loss,
        };
        evidence.log = FileState::Present;
        evidence.has_irrecoverable_entries = start.lacks_synced_entries() && identity.is_alone();
        self.log = Some((log, start));
        Ok(())
    }
}

fn finish(
    mut dir: DataDir,
    (state, restored, store): (Arc<StateStore>, RecoveredState, MvccStore),
    (log, start): (RaftLog, RaftStart),
    options: &MemberOptions,
) -> Result<OpenedStorage, StartError> {
    let stored = initial_state::mark_bootstrapped(&mut dir)?;
    state.clear_base(restored.applied)?;

    Ok(OpenedStorage {
        dir,
        identity: MemberIdentity {
            cluster_id: stored.cluster_id,
            member_id: stored.member_id,
            name: options.name.clone(),
        },
        state,
        restored,
        store,
        log,
        start,
        members: stored.members,
    })
}

/// A CA that no cluster has replicated yet does not count: it is the request to create that cluster.
fn has_cluster_certificates(data_dir: &Path) -> bool {
    let has = |name| data_dir.join(PKI).join(name).exists();
    has(secret_files::DOMAIN) && !has(secret_files::PENDING_CA)
}

fn open_dir(options: &MemberOptions) -> Result<DataDir, StartError> {
    let dir = DataDir::open(&options.data_dir)?;
    for warning in dir.warnings() {
        tracing::warn!("{warning}");
    }
    Ok(dir)
}

/// Opens the state store, and builds the key index, which verifies every record.
fn open_state(
    dir: &DataDir,
    options: &MemberOptions,
) -> Result<(Arc<StateStore>, RecoveredState, MvccStore), StartError> {
    let cache = StateStoreOptions {
        cache_bytes: options.value_cache_bytes / 4,
    };
    let disk = dir.state_disk();
    let path = dir.path().join(STATE);
    let (state, restored) = catch_panic(&path, move || StateStore::open(disk, cache))?;

    // Check before reading the records and the log, whose formats may be unknown to this build.
    supported_levels().check(FeatureLevelState::from_meta(&restored.meta).level)?;

    let (state, options) = (Arc::new(state), options.clone());
    let mut opened = catch_panic(&path, move || {
        let store = store_recovery::store(&state, &restored, &options)?;
        Ok((state, restored, store))
    });

    // Only records are corrupt, so the rest can be salvaged.
    if let Err(StorageError::Corrupt { action, .. }) = &mut opened {
        let command = data_loss::accept_command(dir.path());
        *action = format!("{action}. As a last resort, `{command}` keeps what is readable").into();
    }
    Ok(opened?)
}

/// Opens the log, and repairs it if necessary.
fn open_log(
    dir: &DataDir,
    state: &StateStore,
    restored: &RecoveredState,
    options: &MemberOptions,
) -> Result<(RaftLog, RecoveredLog), StartError> {
    let options = RaftLogOptions {
        segment_bytes: options.log_segment_bytes,
        seed: random()?,
        applied: Some(restored.applied.0),
        base: state.base()?.map(|(index, term)| (index.0, term.0)),
    };
    let is_alone = dir.identity().is_none_or(|stored| stored.is_alone());
    let may_lose = if is_alone {
        MayLose::Vote
    } else {
        MayLose::Entries
    };
    let mut opened = RaftLog::open_or_repair(dir.log_disk(), options, restored.term.0, may_lose);
    if let Err(StorageError::Corrupt { action, .. }) = &mut opened
        && is_alone
    {
        *action = lost_entries_advice(dir).into();
    }
    let (log, recovered) = opened?;

    if let Some(StorageError::Corrupt {
        file,
        offset,
        reason,
        ..
    }) = &recovered.repaired
    {
        let loss = recovered.loss;
        tracing::warn!(file = %file.display(), offset, reason, ?loss, "repaired a corrupt log");
        if is_alone && loss.is_some() {
            data_loss::report_unknown_end(dir.path());
        }
    }
    if let Some(torn) = &recovered.torn {
        tracing::warn!(
            ?torn,
            "truncated an incomplete write at the end of the log; it was interrupted by a crash before it was \
             acknowledged, unless the disk has corrupted it since"
        );
    }

    tracing::info!(
        entries = recovered.entries.len(),
        applied = restored.applied.0,
        sync_method = ?recovered.sync_method,
        "recovered the log"
    );
    Ok((log, recovered))
}

/// Returns the error of a sole voter that has lost synced entries. Continuing would reuse their revisions.
fn lost_entries_error(dir: &DataDir, start: &RaftStart) -> StorageError {
    let first_lost = start.last_index() + 1;
    let last_lost = start.loss.map_or(0, |loss| loss.synced_index);
    StorageError::Corrupt {
        file: dir.path().join(LOG),
        offset: None,
        first_missing: None,
        reason: format!(
            "the log is corrupt: entries {first_lost} to at least {last_lost} are missing, and no other member has them"
        ),
        action: lost_entries_advice(dir).into(),
    }
}

fn lost_entries_advice(dir: &DataDir) -> String {
    format!(
        "acknowledged writes are lost: restore a backup, or continue without them with `{}`",
        data_loss::accept_command(dir.path())
    )
}

/// Returns the error for a directory in which no file is corrupt, but one is missing.
fn missing_file_error(options: &MemberOptions, evidence: &StartEvidence) -> StartError {
    let name = match evidence.identity {
        IdentityFile::Missing => IDENTITY,
        _ => STATE,
    };
    let file = options.data_dir.join(name);
    StorageError::corrupt_file(file, "the file was missing or empty").into()
}

fn only_certificates_error(options: &MemberOptions) -> StartError {
    StartError::Recovery(format!(
        "{} contains the certificates of a member, but not its data. If the cluster has other members, {}. \
         Otherwise move it aside and restore a backup with `kvorum restore`",
        options.data_dir.display(),
        fence::join_again(&options.name, options)
    ))
}
