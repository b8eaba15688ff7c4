//! Decides whether a member can start, based on which files exist, before a port is bound or a file is changed.

use kvorum_core::start_decision::{Declaration, Refusal, StartDecision, StartEvidence};
use kvorum_member::ClusterState;
use kvorum_storage::DataDirError;
use kvorum_storage::data_dir::{Marker, PKI};
use kvorum_trust::replacement;
use sd_notify::NotifyState;
use tracing::error;

use super::failure;
use crate::config::HostSettings;
use crate::data_dir::files::interrupted_restore;
use crate::exit::ProcessExit;
use crate::host::{process, systemd};

/// How a start continues.
pub(super) enum Next {
    /// Open the files, and decide again based on their content.
    Open,
    /// Wait for the other declared hosts, without data.
    WaitForHosts,
    /// Wait for the other declared hosts, with files that are unusable for this reason.
    SeekReadmission(String),
}

/// Returns the next phase, or logs why there is none.
pub(super) fn run(settings: &HostSettings, requires_existing: bool) -> Result<Next, ProcessExit> {
    let dir = &settings.data_dir;
    let evidence = gather(settings, requires_existing)
        .map_err(|error| failure::inaccessible(settings, &error, error.is_permission_denied()))?;

    let (error, message) = match evidence.decide() {
        StartDecision::WaitForHosts => return Ok(Next::WaitForHosts),
        StartDecision::SeekReadmission => {
            let reason = Marker::Fenced
                .describe(dir)
                .or_else(|| replacement::reason(dir))
                .or_else(process::readmission_reason);
            return Ok(Next::SeekReadmission(
                reason.unwrap_or_else(|| "a file is missing or corrupt".to_owned()),
            ));
        }
        StartDecision::Refuse(Refusal::Uninitialized) => {
            let advice = "this host is not a cluster member yet. To create a cluster, run `kvorum init`. To join one, run \
                          `kvorum token create` on a member and then run the printed command here";
            error!(data_dir = %dir.display(), "{advice}");
            systemd::notify(&[NotifyState::Status(advice)]);
            return Err(ProcessExit::DataDirError);
        }
        StartDecision::Refuse(Refusal::Fenced) => (
            Marker::Fenced.describe(dir).unwrap_or_default(),
            "failed to open the data directory",
        ),
        StartDecision::Refuse(Refusal::InterruptedRestore) => (
            interrupted_restore(dir),
            "failed to prepare the data directory",
        ),
        StartDecision::Refuse(Refusal::InterruptedJoin) => (
            format!(
                "`kvorum join` was interrupted on this host; repeat `kvorum join` with the same token, or delete {} to \
                 start over",
                dir.join(PKI).display()
            ),
            "failed to load this member's keys",
        ),
        // The other decisions, and their advice, need the content of the files.
        _ => return Ok(Next::Open),
    };
    error!(data_dir = %dir.display(), error, "{message}");
    Err(ProcessExit::DataDirError)
}

/// Returns `true` if this host would wait for the other declared hosts, because it has no trace of a member.
pub fn must_wait(settings: &HostSettings) -> bool {
    gather(settings, false).is_ok_and(|evidence| {
        let without_restore = StartEvidence {
            is_restoring: false,
            ..evidence
        };
        without_restore.decide() == StartDecision::WaitForHosts
    })
}

fn gather(settings: &HostSettings, requires_existing: bool) -> Result<StartEvidence, DataDirError> {
    let (found, _) = kvorum_member::inspect_data_dir(&settings.data_dir)?;
    let is_rejected =
        process::readmission_reason().is_some() && settings.declaration() == Declaration::Listed;

    Ok(StartEvidence {
        declaration: settings.declaration(),
        is_marked_unusable: found.is_marked_unusable || is_rejected,
        requires_existing: requires_existing && settings.cluster.initial.is_empty(),
        is_join_requested: settings.cluster.state == ClusterState::Existing,
        // Whether this member has peers is not known until its files are opened, so assume that it does.
        has_peers: true,
        ..found
    })
}
