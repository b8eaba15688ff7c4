//! Offline commands: snapshot save, status and restore, `verify`, and recovery from the loss of a quorum.
//!
//! This file has the helpers that run them. Start with `restore`.

mod recover;
mod restore;
mod s3;
mod users;
mod verify;

use std::path::Path;
use std::process::Command;

use kvorum_tests::process::kvorum_bin;

/// Exit code of a failed command.
const FAILED: i32 = 7;

/// Runs a `kvorum` command and returns its exit code and its stdout followed by stderr.
fn run_cli(args: &[&str]) -> (i32, String) {
    let output = Command::new(kvorum_bin()).args(args).output();
    let output = output.expect("the binary starts");
    let printed = [output.stdout, output.stderr].concat();
    let code = output.status.code().expect("the process exits normally");
    (code, String::from_utf8_lossy(&printed).into_owned())
}

/// Runs a command that must succeed.
fn run_ok(args: &[&str]) -> String {
    let (code, printed) = run_cli(args);
    assert_eq!(code, 0, "kvorum {args:?}: {printed}");
    printed
}

/// Runs a command that must fail.
fn run_failing(args: &[&str]) -> String {
    let (code, printed) = run_cli(args);
    assert_eq!(code, FAILED, "kvorum {args:?}: {printed}");
    printed
}

fn path(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}
