//! Process exit codes.

use std::net::IpAddr;
use std::process::ExitCode;

use tracing::error;

/// Exit status. The codes are documented in `kvorum serve --help`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcessExit {
    /// A command succeeded, or the member shut down on request.
    Success,
    /// The disk failed while the member was running.
    DiskFailed,
    /// The start has failed for lack of disk space. `serve` waits for some instead of exiting.
    DiskFull,
    /// Invalid flag, environment variable or configuration file.
    InvalidConfig,
    /// The data directory cannot be opened.
    DataDirError,
    /// An address cannot be bound.
    BindFailed,
    /// This host lacks the address of a listener. Under systemd, `serve` waits for it instead of exiting.
    AddressMissing(IpAddr),
    /// The members of the cluster to join do not respond.
    PeersUnreachable,
    /// Failed to create a thread, runtime or signal handler.
    SystemError,
    /// The cluster has removed this member.
    Removed,
    /// A subcommand (snapshot, recover, verify, token, …) failed or found corruption.
    CommandFailed,
    /// `doctor` or `status` found a problem, or an `etcdutl` command failed.
    CheckFailed,
}

impl ProcessExit {
    /// Ends the process without running exit handlers, because threads of a member may still be running. After the handler
    /// of AWS-LC, a thread's first request for random bytes aborts the process under glibc.
    pub fn exit_process(self) -> ! {
        crate::logging::flush();
        signal_hook::low_level::exit(self.code().into())
    }

    /// Returns the exit code. Failed checks return 1, as monitoring tools expect.
    pub(crate) fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::DiskFailed | Self::DiskFull | Self::PeersUnreachable | Self::CheckFailed => 1,
            Self::InvalidConfig => 2,
            Self::DataDirError => 3,
            Self::BindFailed | Self::AddressMissing(_) => 4,
            Self::SystemError => 5,
            Self::Removed => 6,
            Self::CommandFailed => 7,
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
