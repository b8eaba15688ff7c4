//! Offline commands: snapshot save, status and restore, `verify`, and recovery from the loss of a quorum.
//!
//! This file has the helpers that run them. Start with `restore`.

mod recover;
mod restore;
mod s3;
mod targets;
mod users;
mod verify;

use std::path::Path;

use kvorum_tests::cli::{Host, etcdutl, output, text};

/// Exit code of a failed command.
const FAILED: i32 = 7;

/// Runs a `kvorum` command and returns its exit code and its stdout followed by stderr.
fn run_cli(args: &[&str]) -> (i32, String) {
    let output = output(&mut Host::LOCAL.kvorum(args));
    let code = output.status.code().expect("the process exits normally");
    (code, text(&output))
}

/// Runs the binary as `etcdutl`, expects this exit code, and returns the output.
fn run_etcdutl(code: i32, args: &[&str]) -> String {
    let output = etcdutl(args);
    assert_eq!(
        output.status.code(),
        Some(code),
        "etcdutl {args:?}: {}",
        text(&output)
    );
    text(&output)
}

/// Returns the arguments that restore a snapshot with its revision and history.
fn restore_args<'a>(file: &'a Path, data_dir: &'a Path) -> [&'a str; 6] {
    [
        "restore",
        "--from",
        path(file),
        "--bump-revision=0",
        "--data-dir",
        path(data_dir),
    ]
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
