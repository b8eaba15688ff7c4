//! Runs the command of a lock, such that neither it nor its descendants can outlive the lock.
//!
//! A process that gets SIGKILL cannot clean up, and a process group of its own would take the terminal from the command.
//! So a second process, the guard, stands between `lock` and the command. Both adopt orphaned descendants, and each kills
//! them all if the other dies. If both are killed, the kernel kills the command itself.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};
use std::{fs, io, process};

use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, getppid, kill_process, set_child_subreaper,
    set_parent_process_death_signal, wait, waitpid,
};
use tokio::signal::unix::{SignalKind, signal};

use crate::failure::{ERROR, Failure};
use crate::signals::Signals;

/// First argument of the guard.
const GUARD: &str = "--internal-lock-guard";
/// First argument of the process that becomes the command.
const EXEC: &str = "--internal-lock-exec";

/// Runs a command, and returns its exit code as a shell does. Dropping the future kills the command and its descendants.
pub(crate) async fn run(command: &[OsString], variables: [(&str, &OsStr); 2]) -> io::Result<u8> {
    let status = supervise(stage(GUARD, command).envs(variables)).await?;
    if status.signal().is_some() {
        kill_descendants();
    }
    Ok(exit_code(status))
}

/// Runs this process as a stage between `lock` and its command. Returns `None` if `args` do not request that.
pub(crate) fn run_stage(args: &[OsString]) -> Option<Result<u8, Failure>> {
    let [_, name, parent, command @ ..] = args else {
        return None;
    };

    match name.to_str()? {
        GUARD => Some(guard(parent, command).map_err(Failure::error)),
        EXEC => {
            let (program, args) = command.split_first()?;
            let error = match follow_parent(parent, Signal::KILL) {
                Ok(()) => Command::new(program).args(args).exec(),
                Err(error) => error,
            };
            Some(Err(Failure::error(format!(
                "{}: {error}",
                program.display()
            ))))
        }
        _ => None,
    }
}

fn guard(parent: &OsStr, command: &[OsString]) -> io::Result<u8> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(async {
        // The terminal and systemd send these to all processes, and the command decides whether it ends.
        let _ignored = Signals::listen()?;
        for kind in [SignalKind::hangup(), SignalKind::quit()] {
            // A handler lasts as long as the process. It would undo `nohup` for the command.
            if !is_ignored(kind)? {
                drop(signal(kind)?);
            }
        }

        let mut orphaned = signal(SignalKind::alarm())?;
        follow_parent(parent, Signal::ALARM)?;

        let running = async {
            let status = supervise(&mut stage(EXEC, command)).await?;
            // A signal ends a wrapper script immediately, while the process that it has started may still be shutting down.
            if status.signal().is_some() {
                wait_for_descendants().await?;
            }
            Ok(exit_code(status))
        };
        tokio::select! {
            code = running => code,
            _ = orphaned.recv() => {
                kill_descendants();
                Ok(ERROR)
            }
        }
    })
}

fn is_ignored(kind: SignalKind) -> io::Result<bool> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mask = status
        .lines()
        .find_map(|line| line.strip_prefix("SigIgn:"))
        .and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok());
    Ok(mask.is_some_and(|mask| mask >> (kind.as_raw_value() - 1) & 1 == 1))
}

async fn wait_for_descendants() -> io::Result<()> {
    let mut exited = signal(SignalKind::child())?;
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some(_)) => {}
            Ok(None) => drop(exited.recv().await),
            Err(Errno::CHILD) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns the command line of this binary as the next stage.
fn stage(name: &str, command: &[OsString]) -> Command {
    // Unlike the binary's path, this is valid after an upgrade.
    let mut stage = Command::new("/proc/self/exe");
    stage
        .arg0("etcdctl")
        .arg(name)
        .arg(process::id().to_string())
        .args(command);
    stage
}

/// Requests a signal when the parent dies. Fails if that has already happened.
fn follow_parent(parent: &OsStr, signal: Signal) -> io::Result<()> {
    set_parent_process_death_signal(Some(signal))?;
    if *parent == *Pid::as_raw(getppid()).to_string() {
        Ok(())
    } else {
        Err(io::Error::other("the lock is no longer held"))
    }
}

/// Starts a child and waits for it. Dropping the future kills all descendants of this process.
async fn supervise(command: &mut Command) -> io::Result<ExitStatus> {
    struct KillOnDrop;
    impl Drop for KillOnDrop {
        fn drop(&mut self) {
            kill_descendants();
        }
    }

    set_child_subreaper(Some(getpid()))?;
    let mut exited = signal(SignalKind::child())?;
    let child = Pid::from_child(&command.spawn()?);
    let descendants = KillOnDrop;

    // Adopted processes must be reaped too.
    loop {
        match wait(WaitOptions::NOHANG)? {
            Some((pid, status)) if pid == child => {
                // As with etcdctl, a command may leave a daemon behind.
                std::mem::forget(descendants);
                return Ok(ExitStatus::from_raw(status.as_raw()));
            }
            Some(_) => {}
            None => drop(exited.recv().await),
        }
    }
}

/// Kills the children, and then their children as this process adopts them.
fn kill_descendants() {
    loop {
        // A child that runs as another user, as under sudo, cannot be killed.
        let killed: Vec<Pid> = children()
            .filter(|child| kill_process(*child, Signal::KILL).is_ok())
            .collect();
        if killed.is_empty() {
            return;
        }
        for child in killed {
            // The next round finds it again if this fails.
            let _ = waitpid(Some(child), WaitOptions::empty());
        }
    }
}

fn children() -> impl Iterator<Item = Pid> {
    let own = format!("\nPPid:\t{}\n", process::id());
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries.filter_map(move |entry| {
        let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
        let status = fs::read(entry.path().join("status")).ok()?;
        String::from_utf8_lossy(&status)
            .contains(&own)
            .then_some(pid)
    })
}

fn exit_code(status: ExitStatus) -> u8 {
    let code = status.code().or(status.signal().map(|signal| 128 + signal));
    code.and_then(|code| u8::try_from(code).ok())
        .unwrap_or(ERROR)
}
