//! Disk faults of a member, injected by `strace`, which is attached to the process or starts it.

use kvorum_tests::process::send_signal;
use kvorum_tests::skip::{NOT_PERMITTED, program_or_skip, skip};
use rustix::process::Signal;
use std::{
    ffi::OsStr,
    io::{BufRead as _, BufReader},
    path::Path,
    process::{Child, ChildStderr, Command, Stdio},
};

/// The system calls that persist data in kvorum (which opens its log for synchronous writes) and in etcd.
pub(super) const SYNCS: &str = "fdatasync,fsync,pwrite64,pwritev2,msync";

/// Returns the strace arguments for a fault such as `error=EIO:when=3`.
fn inject_args(fault: &str) -> [String; 4] {
    [
        "-e".to_owned(),
        format!("trace={SYNCS}"),
        "-e".to_owned(),
        format!("inject={SYNCS}:{fault}"),
    ]
}

/// Returns the command that starts a member with a fault from its first system call on, or `None` if `strace` is not
/// installed.
pub(super) fn wrapper(fault: &str) -> Option<Vec<String>> {
    let program = program_or_skip("strace")?;
    let mut all = vec![program.display().to_string()];
    all.extend(["-f", "-qq", "-o", "/dev/null"].map(str::to_owned));
    all.extend(inject_args(fault));
    Some(all)
}

/// An `strace` that is attached to a process until it is dropped.
#[derive(Debug)]
pub(crate) struct StraceGuard {
    child: Child,
    /// Kept open, because strace exits if it cannot write to stderr.
    _stderr: BufReader<ChildStderr>,
}

impl StraceGuard {
    /// Returns once strace has attached, or `None`, after reporting a skip, if it is not installed or not permitted.
    pub(super) fn attach(pid: u32, fault: &str) -> Option<Self> {
        Self::attach_with(pid, fault, &[])
    }

    /// Like [`attach`](Self::attach), but the fault affects only one file.
    pub(crate) fn attach_to_file(pid: u32, fault: &str, file: &Path) -> Option<Self> {
        Self::attach_with(pid, fault, &["-P".as_ref(), file.as_os_str()])
    }

    fn attach_with(pid: u32, fault: &str, options: &[&OsStr]) -> Option<Self> {
        let mut command = Command::new(program_or_skip("strace")?);
        command
            .args(["-f", "-o", "/dev/null", "-p", &pid.to_string()])
            .args(options);
        command.args(inject_args(fault)).stderr(Stdio::piped());
        let mut child = command.spawn().expect("strace starts");
        let mut stderr = BufReader::new(child.stderr.take().expect("piped"));
        let mut line = String::new();
        loop {
            line.clear();
            match stderr.read_line(&mut line) {
                Ok(1..) if line.contains(" attached") => {
                    return Some(Self {
                        child,
                        _stderr: stderr,
                    });
                }
                Ok(1..) => {}
                Ok(0) | Err(_) => {
                    let _ = child.wait();
                    skip("attaching strace", NOT_PERMITTED);
                    return None;
                }
            }
        }
    }
}

impl Drop for StraceGuard {
    fn drop(&mut self) {
        // On SIGINT, strace detaches and leaves the process running.
        let _ = send_signal(self.child.id(), Signal::INT);
        let _ = self.child.wait();
    }
}
