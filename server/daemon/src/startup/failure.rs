//! Handles a member that cannot start or has stopped on its own. If its files are unusable, a declared host restarts to
//! be readmitted to its cluster, and any other host exits.

use std::error::Error;
use std::fmt::Display;

use kvorum_core::formation::ReadmissionCause;
use kvorum_core::start_decision::Declaration;
use kvorum_member::{BootstrapError, ExitReason, StartError};
use kvorum_trust::replacement::ReplacementError;
use sd_notify::NotifyState;
use tracing::error;

use super::{launch, shortage};
use crate::config::HostSettings;
use crate::data_dir::owner;
use crate::exit::{ProcessExit, system_error};
use crate::host::{process, systemd};

/// etcd's log message, which scripts wait for.
const REMOVED: &str = "the member has been permanently removed from the cluster";

/// On a declared host, restarts the process to be readmitted to its cluster. Returns on any other.
pub(super) fn seek_readmission_if_listed(
    settings: &HostSettings,
    cause: ReadmissionCause,
    reason: &dyn Display,
) {
    if settings.declaration() == Declaration::Listed {
        process::restart_for_readmission(cause, &reason.to_string());
    }
}

/// Returns the exit status after a failed operation in the data directory.
pub(super) fn exit_for(error: &(dyn Error + 'static), settings: &HostSettings) -> ProcessExit {
    if shortage::is_disk_full(error, &settings.data_dir) {
        ProcessExit::DiskFull
    } else {
        ProcessExit::DataDirError
    }
}

/// Logs why the directory cannot be opened. For an ownership problem, gives advice that covers all of it instead.
pub(super) fn inaccessible(
    settings: &HostSettings,
    error: &(dyn Error + 'static),
    is_denied: bool,
) -> ProcessExit {
    let advice = is_denied
        .then(|| owner::advice(&settings.data_dir))
        .flatten();
    let text = advice.unwrap_or_else(|| error.to_string());
    error!(data_dir = %settings.data_dir.display(), error = text, "failed to open the data directory");
    exit_for(error, settings)
}

/// Handles a member that cannot start.
pub(super) fn not_started(error: &ReplacementError, settings: &HostSettings) -> ProcessExit {
    let error = match error {
        ReplacementError::RestartRequired => return process::restart(),
        ReplacementError::Certificate(error) => return inaccessible(settings, error, false),
        ReplacementError::Start(error) => error,
    };
    if error.is_corruption() || matches!(error, StartError::Unusable(_)) {
        seek_readmission_if_listed(settings, ReadmissionCause::Corrupt, error);
    } else if matches!(error, StartError::OtherHost) {
        seek_readmission_if_listed(settings, ReadmissionCause::Rejected, error);
    }

    match error {
        StartError::System { .. } if !shortage::is_disk_full(error, &settings.data_dir) => {
            system_error("start the member", error)
        }
        StartError::Bootstrap(BootstrapError::Unreachable) => {
            error!(%error, "failed to join the cluster");
            ProcessExit::PeersUnreachable
        }
        StartError::Bootstrap(BootstrapError::InvalidConfig(reason)) => {
            error!(reason, "invalid bootstrap configuration");
            ProcessExit::InvalidConfig
        }
        StartError::Bootstrap(BootstrapError::Removed(reason)) => {
            error!(reason, "{REMOVED}");
            removed(settings)
        }
        StartError::Bootstrap(BootstrapError::AlreadyStarted(reason)) => {
            error!(reason, "member has already been bootstrapped");
            ProcessExit::DataDirError
        }
        _ if error.is_corruption() => {
            let advice = restore_advice(settings);
            error!(data_dir = %settings.data_dir.display(), %error, advice, "failed to open the data directory");
            systemd::notify(&[NotifyState::Status(&format!("{error}. {advice}"))]);
            ProcessExit::DataDirError
        }
        _ => {
            let is_denied =
                matches!(error, StartError::Directory(error) if error.is_permission_denied());
            inaccessible(settings, error, is_denied)
        }
    }
}

/// Handles a member that has stopped on its own.
pub(crate) fn stopped(reason: ExitReason, settings: &HostSettings) -> ProcessExit {
    match reason {
        ExitReason::StateCorrupt(reason) => {
            error!(
                reason,
                advice = restore_advice(settings),
                "disk failure; stopping"
            );
            ProcessExit::DiskFailed
        }
        ExitReason::DiskFailed(reason) => {
            error!(reason, "disk failure; stopping");
            ProcessExit::DiskFailed
        }
        ExitReason::Removed => {
            seek_readmission_if_listed(
                settings,
                ReadmissionCause::Rejected,
                &"the cluster has removed their member",
            );
            let data_dir = settings.data_dir.display();
            error!(
                %data_dir,
                "{REMOVED}; run `kvorum recover set-aside` before this host joins a cluster again"
            );
            removed(settings)
        }
        ExitReason::Fenced(reason) => {
            seek_readmission_if_listed(settings, ReadmissionCause::Rejected, &reason);
            error!(reason, "peers rejected this data directory; stopping");
            systemd::notify(&[NotifyState::Status(&reason)]);
            ProcessExit::DataDirError
        }
        ExitReason::Outvoted => {
            let reason = "a majority of the declared hosts serve a cluster with another CA";
            seek_readmission_if_listed(settings, ReadmissionCause::Outvoted, &reason);
            error!(reason, "peers rejected this data directory; stopping");
            systemd::notify(&[NotifyState::Status(reason)]);
            ProcessExit::DataDirError
        }
        ExitReason::LogCorrupt(reason) => {
            error!(reason, "the log is corrupt; restarting to repair it");
            process::restart()
        }
        ExitReason::Unsupported(reason) => {
            error!(%reason, "this version is incompatible with the cluster; stopping");
            ProcessExit::DataDirError
        }
        ExitReason::ReplacementRequired(reason) => process::restart_for_replacement(&reason),
    }
}

/// Returns the exit status of a removed member. etcd exits with 0, so its units do not restart such a member.
fn removed(settings: &HostSettings) -> ProcessExit {
    if settings.etcd.is_some() {
        ProcessExit::Success
    } else {
        ProcessExit::Removed
    }
}

/// Returns the command with which a member without peers gets its data back.
fn restore_advice(settings: &HostSettings) -> String {
    if settings.etcd.is_some() {
        return "If the cluster has no other member, restore a snapshot into a new data directory with `etcdutl snapshot \
                restore`".to_owned();
    }

    let from = if settings.backup.target.is_some() {
        ""
    } else {
        " --from BACKUP_TARGET"
    };
    let arguments = format!(
        "restore --replace-files --original-is-gone --recovery-key RECOVERY_KEY_FILE{from}"
    );
    format!(
        "If the cluster has no other member, restore its backup with `{}`",
        launch::command_line(settings, &arguments)
    )
}
