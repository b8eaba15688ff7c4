//! Process settings: panic handler, file descriptor limit, core dumps, and restarts.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::{CString, OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStringExt as _;
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::{Result, bail};
use kvorum_core::formation::ReadmissionCause;
use kvorum_member::{can_be_replaced, panic_as_corruption};
use kvorum_trust::replacement;
use nix::unistd::execve;
use rustix::process::{
    DumpableBehavior, Resource, Rlimit, getrlimit, set_dumpable_behavior, setrlimit,
};
use tracing::{error, warn};

use crate::exit::ProcessExit;
use crate::logging;

/// Environment of a process.
type Variables = BTreeMap<OsString, OsString>;

/// Set once the data directory is open. From then on, corruption means that the disk failed under a running member.
static OPENED: AtomicBool = AtomicBool::new(false);

/// Path of the data directory, for a restart.
static DATA_DIR: OnceLock<PathBuf> = OnceLock::new();

/// Set for a process that replaced an earlier one and inherited its arguments.
const RESTARTED_VARIABLE: &str = "_KVORUM_RESTARTED";

/// Passes to the restarted process why its files are unusable. Unlike a marker file, a variable does not outlive its
/// cause: the next start of the service examines the files again.
const READMISSION_VARIABLE: &str = "_KVORUM_REJOIN";

/// Accompanies [`READMISSION_VARIABLE`] with the name of the cause.
const READMISSION_CAUSE_VARIABLE: &str = "_KVORUM_REJOIN_CAUSE";

/// Returns the reason that [`restart_for_readmission`] was given.
pub(crate) fn readmission_reason() -> Option<String> {
    std::env::var(READMISSION_VARIABLE).ok()
}

/// Returns the cause that [`restart_for_readmission`] was given. Without one, this start has found the files unusable.
pub(crate) fn readmission_cause() -> ReadmissionCause {
    let name = std::env::var(READMISSION_CAUSE_VARIABLE).ok();
    [ReadmissionCause::Rejected, ReadmissionCause::Outvoted]
        .into_iter()
        .find(|cause| name == Some(format!("{cause:?}")))
        .unwrap_or(ReadmissionCause::Corrupt)
}

/// Restarts this process to be readmitted to its cluster, because its files are unusable. Returns only if that fails.
pub(crate) fn restart_for_readmission(cause: ReadmissionCause, reason: &str) {
    warn!(
        reason,
        "the files of this member are unusable; restarting to join the cluster again"
    );

    let mut variables = restart_variables();
    variables.insert(READMISSION_VARIABLE.into(), reason.replace('\0', "").into());
    variables.insert(
        READMISSION_CAUSE_VARIABLE.into(),
        format!("{cause:?}").into(),
    );
    exec_current(variables);
}

/// Returns `true` if this process restarted itself, so one-time flags have already been applied.
pub(crate) fn has_restarted() -> bool {
    std::env::var_os(RESTARTED_VARIABLE).is_some()
}

/// Records that the data directory is open.
pub(crate) fn opened(data_dir: &Path) {
    // A process opens one directory.
    let _ = DATA_DIR.set(data_dir.to_path_buf());
    OPENED.store(true, Ordering::SeqCst);
}

/// Installs a panic hook that logs one line and aborts, because a panic could leave the member partly working. A redb
/// panic caused by a corrupt file is handled as corruption instead.
pub(crate) fn abort_on_panic() {
    std::panic::set_hook(Box::new(|panic: &PanicHookInfo<'_>| {
        let location = panic
            .location()
            .map(ToString::to_string)
            .unwrap_or_default();
        let current = std::thread::current();
        let thread = current.name().unwrap_or("unnamed");
        let message = panic
            .payload_as_str()
            .unwrap_or("no message")
            .replace('\n', " ");
        let code = location
            .rsplit_once("/src/")
            .map_or(&*location, |(_, code)| code);
        if let Some(corruption) = panic_as_corruption(&format!("{message}, {code}")) {
            exit_for_corruption(&corruption).exit_process();
        }

        error!(location, thread, "panic, this is a bug: {message}");
        logging::flush();
        std::process::abort();
    }));
}

/// Handles a corrupt state store that was detected by a panic, and returns the exit code.
fn exit_for_corruption(corruption: &dyn std::fmt::Display) -> ProcessExit {
    if OPENED.load(Ordering::SeqCst) && can_be_replaced() {
        restart_for_replacement(&corruption.to_string())
    } else if OPENED.load(Ordering::SeqCst) {
        error!(
            reason = %corruption,
            "disk failure; stopping"
        );
        ProcessExit::DiskFailed
    } else {
        error!(error = %corruption, "failed to open the data directory");
        ProcessExit::DataDirError
    }
}

/// Disables core dumps and access by other processes of the same user, as the memory contains keys and passwords.
pub(crate) fn disable_core_dumps() {
    let none = Rlimit {
        current: Some(0),
        maximum: Some(0),
    };
    if let Err(error) = setrlimit(Resource::Core, none) {
        warn!(%error, "failed to disable core dumps");
    }

    // The tests' proxy must find the member that owns a socket in `/proc`, also if they do not run as root.
    if cfg!(debug_assertions) && std::env::var_os("KVORUM_TEST_INSPECTABLE").is_some() {
        return;
    }

    if let Err(error) = set_dumpable_behavior(DumpableBehavior::NotDumpable) {
        warn!(%error, "failed to protect process memory from other processes of this user");
    }
}

/// Raises the soft limit of open files, which is usually 1024, as each connection needs a file descriptor.
pub(crate) fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: limit.maximum,
        maximum: limit.maximum,
    };
    if limit.current != limit.maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        warn!(current = ?limit.current, %error, "failed to raise the open file limit");
    }
}

/// File descriptors reserved for the Raft log, the state store, the console and libraries. etcd reserves the same
/// number.
const RESERVED_FILES: u64 = 150;

/// File descriptors of an I/O thread's runtime: two for epoll, and one each for wakeups and signals.
const FILES_PER_IO_THREAD: u64 = 4;

/// Returns the maximum number of client connections that the open file limit allows.
pub(crate) fn connections_max(io_threads: usize) -> Result<usize> {
    let Some(files) = getrlimit(Resource::Nofile).current else {
        return Ok(usize::MAX);
    };

    let reserved = RESERVED_FILES + FILES_PER_IO_THREAD * io_threads as u64;
    match files.checked_sub(reserved) {
        Some(left) if left > 0 => Ok(usize::try_from(left).unwrap_or(usize::MAX)),
        _ => bail!(
            "the open file limit is {files}; raise it well above {reserved} (ulimit -n, LimitNOFILE)"
        ),
    }
}

/// Restarts this process to replace its member. Returns only if that fails.
pub(crate) fn restart_for_replacement(reason: &str) -> ProcessExit {
    error!(reason, "local state is unreliable; replacing this member");

    let data_dir = DATA_DIR
        .get()
        .map(PathBuf::as_path)
        .unwrap_or(Path::new(""));
    if let Err(error) = replacement::write_marker(data_dir, reason) {
        error!(%error, "failed to mark the data directory for a replacement; stopping");
        return ProcessExit::DiskFailed;
    }

    restart()
}

/// Restarts this process. Returns only if that fails.
pub(crate) fn restart() -> ProcessExit {
    exec_current(restart_variables());
    ProcessExit::DiskFailed
}

/// Repeats a start that has failed. Unlike [`restart`], this keeps one-time flags and a pending readmission. Returns only if
/// that fails.
pub(crate) fn repeat_start() -> ProcessExit {
    exec_current(std::env::vars_os().collect());
    ProcessExit::DiskFailed
}

/// Replaces this process with the binary at `path`, or with the running binary if that fails. The PID and the
/// environment stay the same, so systemd keeps accepting its notifications.
pub(crate) fn restart_into(path: &Path) -> ProcessExit {
    let Err(error) = exec(path, restart_variables());
    error!(%error, path = %path.display(), "failed to execute the installed binary; restarting the running one");
    restart()
}

/// Returns the environment for a restarted process.
fn restart_variables() -> Variables {
    let mut variables: Variables = std::env::vars_os().collect();
    variables.insert(RESTARTED_VARIABLE.into(), "1".into());
    variables.remove(OsStr::new(READMISSION_VARIABLE));
    variables.remove(OsStr::new(READMISSION_CAUSE_VARIABLE));
    variables
}

/// Replaces this process with the running binary. Returns only if that fails.
fn exec_current(variables: Variables) {
    // After an upgrade, the running binary's file no longer exists.
    let program = std::env::current_exe()
        .ok()
        .filter(|path| path.exists())
        .unwrap_or_else(|| "/proc/self/exe".into());

    let Err(error) = exec(&program, variables);
    error!(%error, "failed to restart this process; stopping");
}

/// Replaces this process with `program`, which gets its arguments. The first of them selects etcd mode.
///
/// The standard library's `exec` first stops ignoring SIGPIPE. Another thread that then writes to a closed connection ends the
/// process, and systemd takes that signal for a clean exit.
fn exec(program: &Path, variables: Variables) -> io::Result<Infallible> {
    let c_string = |text: OsString| CString::new(text.into_vec());
    let assignment = |(mut name, value): (OsString, OsString)| {
        name.push("=");
        name.push(value);
        c_string(name)
    };
    let args: Result<Vec<_>, _> = std::env::args_os().map(c_string).collect();
    let variables: Result<Vec<_>, _> = variables.into_iter().map(assignment).collect();

    // Queued log lines would be lost by the exec.
    logging::flush();
    Ok(execve(&c_string(program.into())?, &args?, &variables?)?)
}
