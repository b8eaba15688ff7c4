//! `kvorum member verify` must detect corruption, never write, and fail if the member is running.

use std::fs;
use std::path::Path;

use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use super::{path, run_cli, run_failing, run_ok};
use crate::snapshot::content::{write_many, write_mixed};

/// Exit code for a locked or missing data directory.
const BAD_DATA_DIR: i32 = 3;

/// Returns the largest file in `dir` with this suffix.
fn largest(dir: &Path, suffix: &str) -> std::path::PathBuf {
    let entries = fs::read_dir(dir).expect("a directory").flatten();
    let mut files: Vec<_> = entries
        .map(|entry| entry.path())
        .filter(|path| path.to_string_lossy().ends_with(suffix))
        .collect();
    files.sort_by_key(|path| fs::metadata(path).expect("a file").len());
    files.pop().expect("a matching file")
}

#[tokio::test]
async fn detects_corruption_without_writing() {
    let dir = TestDir::new("verify");
    let mut member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    write_mixed(&rpc).await;
    write_many(&rpc, 2000, 100).await;

    let (code, output) = run_cli(&["member", "verify", "--data-dir", path(&member.data_dir)]);
    assert_eq!(code, BAD_DATA_DIR, "{output}");
    assert!(
        output.contains(&member.process().pid().to_string()),
        "{output}"
    );
    member.stop();

    let output = run_ok(&["member", "verify", "--data-dir", path(&member.data_dir)]);
    assert!(output.contains("no corruption found"), "{output}");
    let state = largest(&member.data_dir, ".redb");
    let intact = fs::read(&state).expect("the state");

    // Corrupt a page with keys, which is covered by a checksum.
    let at = intact.windows(5).position(|bytes| bytes == b"many/");
    let mut bytes = intact.clone();
    bytes[at.expect("the keys are in the file") + 2] ^= 1;
    fs::write(&state, &bytes).expect("the state");

    let output = run_failing(&["member", "verify", "--data-dir", path(&member.data_dir)]);
    assert!(
        output.contains("CORRUPT") && output.contains("state.redb"),
        "{output}"
    );
    assert!(
        fs::read(&state).expect("the state") == bytes,
        "verify modified the file"
    );

    fs::write(&state, &intact).expect("the state");
    run_ok(&["member", "verify", "--data-dir", path(&member.data_dir)]);

    let (code, output) = run_cli(&[
        "member",
        "verify",
        "--data-dir",
        path(&dir.path().join("nowhere")),
    ]);
    assert_eq!(code, BAD_DATA_DIR, "{output}");
}
