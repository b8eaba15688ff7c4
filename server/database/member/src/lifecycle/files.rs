//! Opens the files of a member, and carries out the decisions of [`StartEvidence::decide`] that change them.

use std::path::Path;

use kvorum_core::raft_node::RaftStart;
use kvorum_core::start_decision::{
    Certificates, Declaration, FileState, IdentityFile, Refusal, StartDecision, StartEvidence,
};
use kvorum_peer::{Peers, supported_levels};
use kvorum_pki::secret_files;
use kvorum_storage::data_dir::{
    IDENTITY, LOG, Marker, MemberFiles, OpenError, OpenLog, OpenOptions, OpenState, PKI, STATE,
    may_exist,
};
use kvorum_storage::{
    DataDir, DataDirError, StateStoreOptions, StorageError, StoredIdentity, StoredMember,
};
use kvorum_types::Timestamp;

use crate::cluster::bootstrap::verify_existing_member;
use crate::cluster::known_peers::has_peers;
use crate::cluster::{data_loss, fence, initial_state};
use crate::identity::MemberIdentity;
use crate::options::{ClusterState, MemberOptions};
use crate::random::random;
use crate::runtime::free_space;
use crate::start_error::StartError;
use crate::state::store::recovery;

/// A member's open files and recovered state.
pub struct OpenedStorage {
    pub(crate) dir: DataDir,
    pub(crate) identity: MemberIdentity,
    pub(crate) state: OpenState,
    pub(crate) log: OpenLog,
    /// Members as listed in the data directory.
    pub(crate) members: Vec<StoredMember>,
    /// When the previous run last wrote to the Raft log, by the file system.
    pub(crate) last_log_write: Option<Timestamp>,
}

/// Returns what the names of the files in a data directory show, and its identity if that is intact.
///
/// # Errors
/// Fails if the directory or its identity cannot be read, or has another format.
pub fn inspect(data_dir: &Path) -> Result<(StartEvidence, Option<StoredIdentity>), DataDirError> {
    let (evidence, identity) = DataDir::inspect(data_dir)?;

    let pki = data_dir.join(PKI);
    let certificates = if !may_exist(&pki) {
        Certificates::Missing
    } else if pki.join(secret_files::JOINING_KEY).exists() {
        Certificates::Joining
    } else if !may_exist(&pki.join(secret_files::DOMAIN)) {
        Certificates::Requested
    } else if pki.join(secret_files::PENDING_CA).exists() {
        Certificates::Pending
    } else {
        Certificates::Cluster
    };
    Ok((
        StartEvidence {
            certificates,
            ..evidence
        },
        identity,
    ))
}

/// Opens the data directory, after creating the member if necessary.
pub(crate) fn open(options: &MemberOptions, peers: &Peers) -> Result<OpenedStorage, StartError> {
    let (found, _) = inspect(&options.data_dir)?;
    let declaration = options.declaration();
    if found.is_fenced {
        return Err(StartError::Recovery(
            Marker::Fenced
                .describe(&options.data_dir)
                .unwrap_or_else(|| "this data directory is fenced".to_owned()),
        ));
    }

    // Read first, because opening the log writes to it.
    let last_log_write = last_modified(&options.data_dir.join(LOG));

    let mut locked = None;
    loop {
        let mut files = MemberFiles::default();
        let corruption = match examine(&mut locked, &mut files, options) {
            Err(error) if error.is_corruption() => Some(error),
            Err(StartError::Bootstrap(_)) if declaration == Declaration::Listed => {
                return Err(StartError::OtherHost);
            }
            examined => examined.map(|()| None)?,
        };

        let identity = locked.as_ref().and_then(DataDir::identity);
        let evidence = StartEvidence {
            certificates: found.certificates,
            declaration,
            has_peers: has_peers(options, peers, identity),
            is_join_requested: options.cluster_state == ClusterState::Existing,
            ..files.evidence
        };
        let corruption = corruption.unwrap_or_else(|| missing_file_error(options, &evidence));

        let decision = evidence.decide();
        locked = match (decision, locked, files.state, files.log) {
            (StartDecision::Bootstrap, Some(mut dir), ..) => {
                initial_state::bootstrap(&mut dir, options, peers)?;
                Some(dir)
            }
            (StartDecision::WriteInitialState, Some(dir), Some(opened), _) => {
                initial_state::write(&dir, &opened.state, options)?;
                Some(dir)
            }
            (StartDecision::Run, Some(dir), Some(state), Some(log)) => {
                return finish(dir, state, log, last_log_write, options);
            }
            (StartDecision::Replace, ..) => {
                return Err(StartError::NeedsReplacement(corruption.to_string()));
            }
            (StartDecision::SeekReadmission, ..) => {
                return Err(StartError::Unusable(corruption.to_string()));
            }
            (StartDecision::Refuse(Refusal::Corrupt), ..) => return Err(corruption),
            (StartDecision::Refuse(Refusal::OnlyCertificates), ..) => {
                return Err(only_certificates_error(options));
            }
            (StartDecision::WaitForHosts | StartDecision::Refuse(Refusal::InterruptedJoin), ..) => {
                return Err(StartError::Recovery(
                    "this host has not completed its join".to_owned(),
                ));
            }
            (StartDecision::Refuse(Refusal::LostEntries), Some(dir), _, Some(log)) => {
                return Err(lost_entries_error(&dir, &log.start).into());
            }
            _ => unreachable!("{decision:?} needs a file that is not open: {evidence:?}"),
        };
    }
}

/// Locks the directory unless it is `locked`, and opens its `files`. An error has the advice that fits them.
fn examine(
    locked: &mut Option<DataDir>,
    files: &mut MemberFiles,
    options: &MemberOptions,
) -> Result<(), StartError> {
    files.evidence.identity = IdentityFile::Corrupt;
    let dir = locked.take().map_or_else(|| open_dir(options), Ok)?;
    let dir = locked.insert(dir);
    let identity = dir.identity();
    if let Some(identity) = identity {
        verify_existing_member(identity, options)?;
        dir.check_feature_level(supported_levels())?;
    }

    let open_options = OpenOptions {
        state: StateStoreOptions {
            cache_bytes: options.page_cache_bytes,
        },
        index: recovery::index_limits(options),
        segment_bytes: free_space::segment_bytes(&options.data_dir, options.log_segment_bytes),
        seed: random()?,
        supported: supported_levels(),
        catches_panics: true,
    };
    let examined = files.examine(identity, dir.state_disk(), dir.log_disk(), open_options);

    let is_alone = identity.is_none_or(|stored| stored.is_alone());
    if let Some(log) = &files.log {
        report_recovery(dir, log, is_alone);
    }
    examined.map_err(|error| match error {
        OpenError::Unsupported(error) => error.into(),
        OpenError::Records(mut error) => {
            if let StorageError::Corrupt { action, .. } = &mut error {
                let command = data_loss::accept_command(dir.path());
                *action = format!("{action}. As a last resort, `{command}` keeps what is readable")
                    .into();
            }
            error.into()
        }
        OpenError::Storage(mut error) => {
            if let StorageError::Corrupt { action, .. } = &mut error
                && files.evidence.log == FileState::Corrupt
                && is_alone
            {
                *action = lost_entries_advice(dir).into();
            }
            error.into()
        }
    })
}

fn finish(
    mut dir: DataDir,
    state: OpenState,
    log: OpenLog,
    last_log_write: Option<Timestamp>,
    options: &MemberOptions,
) -> Result<OpenedStorage, StartError> {
    let stored = initial_state::mark_bootstrapped(&mut dir)?;
    state.state.clear_base(state.restored.applied)?;

    Ok(OpenedStorage {
        dir,
        identity: MemberIdentity {
            cluster_id: stored.cluster_id,
            member_id: stored.member_id,
            name: options.name.clone(),
        },
        state,
        log,
        members: stored.members,
        last_log_write,
    })
}

/// Returns the latest modification time of the files in a directory, unless it is empty or unreadable.
fn last_modified(dir: &Path) -> Option<Timestamp> {
    let entries = std::fs::read_dir(dir).ok()?.flatten();
    let times = entries.filter_map(|entry| entry.metadata().ok()?.modified().ok());
    times.max().map(Timestamp::from)
}

fn open_dir(options: &MemberOptions) -> Result<DataDir, StartError> {
    let dir = DataDir::open(&options.data_dir)?;
    for warning in dir.warnings() {
        tracing::warn!("{warning}");
    }
    Ok(dir)
}

/// Logs what the recovery of the log has found, and reports a loss that no peer can settle.
fn report_recovery(
    dir: &DataDir,
    OpenLog {
        start, recovered, ..
    }: &OpenLog,
    is_alone: bool,
) {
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
        entries = start.entries.len(),
        applied = start.applied.0,
        sync_method = ?recovered.sync_method,
        "recovered the log"
    );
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
         Otherwise restore a backup with `kvorum restore --replace-files`",
        options.data_dir.display(),
        fence::join_again(&options.name, options)
    ))
}
