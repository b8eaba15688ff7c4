//! Process exit codes.

use std::process::ExitCode;

use tracing::error;

/// Exit status. The codes are documented in `kvorum serve --help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessExit {
    /// A command succeeded, or the member shut down on request.
    Success = 0,
    /// The disk failed while the member was running.
    DiskFailed = 1,
    /// Invalid flag, environment variable or configuration file.
    InvalidConfig = 2,
    /// The data directory cannot be opened.
    DataDirError = 3,
    /// An address cannot be bound.
    BindFailed = 4,
    /// Failed to create a thread, runtime or signal handler.
    SystemError = 5,
    /// The cluster has removed this member.
    Removed = 6,
    /// A subcommand (snapshot, recover, verify, token, …) failed or found corruption.
    CommandFailed = 7,
    /// `doctor` or `status` found a problem, or an `etcdutl` command failed.
    CheckFailed,
}

impl ProcessExit {
    /// Returns the exit code. Failed checks return 1, as monitoring tools expect.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::CheckFailed => 1,
            other => other as u8,
        }
    }
}

impl From<ProcessExit> for ExitCode {
    fn from(exit: ProcessExit) -> Self {
        Self::from(exit.code())
    }
}

/// Logs a fatal error in acquiring an OS resource. `action` completes the message "failed to …".
pub(crate) fn system_error(action: &str, error: &dyn std::fmt::Display) -> ProcessExit {
    error!(%error, "failed to {action}");
    ProcessExit::SystemError
}
