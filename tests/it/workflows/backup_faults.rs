//! What members report about backups whose target fails.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::{WAIT_TIMEOUT, until, within};
use serde_json::{Value, json};

const MISSING: &str = "the backup folder is missing";
const SAVED: &str = "saved and verified backup snapshot";

/// Starts a single member, and returns it with its target once that has a snapshot.
fn start_with_backups(dir: &TestDir) -> (Member, PathBuf) {
    let target = dir.path().join("disk");
    fs::create_dir(&target).expect("writes");

    let member = Member::plain(dir)
        .flag(format!("--backup-target={}", target.display()))
        .flag(BackupKeys::new(dir).member_flag())
        .started();
    member.wait_log(|line| line.contains(SAVED));
    (member, target)
}

/// Leaves a bare, writable mount point.
fn unmount(target: &Path) {
    fs::rename(target, target.with_extension("unmounted")).expect("exists");
    fs::create_dir(target).expect("writes");
}

fn is_empty(dir: &Path) -> bool {
    fs::read_dir(dir).expect("exists").next().is_none()
}

#[test]
fn swapped_disk_fails_until_the_advice_is_followed() {
    let dir = TestDir::new("swapped-disk");
    let (mut member, target) = start_with_backups(&dir);
    unmount(&target);

    let mut error = String::new();
    for is_restarted in [false, true] {
        if is_restarted {
            member.restart();
        }

        error = until(|| {
            let printed = text(&member.run_cli(&["backup", "now"]));
            printed
                .contains(MISSING)
                .then(|| printed.clone())
                .ok_or(printed)
        });
        let tested = succeeded(&member.run_cli(&["backup", "test"])).expect_err("fails too");
        assert!(tested.contains(MISSING), "{tested}");
        assert!(is_empty(&target));
    }

    let advice = error.split('`').nth(1).expect("names a command");
    succeeded(&output(Command::new("sh").args(["-c", advice]))).expect("creates the folder");
    member.run_ok(&["backup", "test"]);
    until(|| succeeded(&member.run_cli(&["backup", "now"])));

    let status = text(&member.run_cli(&["status"]));
    assert!(!status.contains("Last error"), "{status}");
}

#[test]
fn host_that_has_never_seen_the_folder_reports_it_as_missing() {
    let dir = TestDir::new("swapped-host");
    let (mut member, target) = start_with_backups(&dir);
    member.stop();

    // Like a new host, it has only the replicated state, and a bare mount point.
    unmount(&target);
    fs::remove_dir_all(member.data_dir.join("backup")).expect("exists");
    member.start();

    wait_for_output(&member, &["status"], MISSING);
    assert!(is_empty(&target));
}

fn wait_for_output(member: &Member, args: &[&str], expected: &str) {
    until(|| {
        let printed = text(&member.run_cli(args));
        printed.contains(expected).then_some(()).ok_or(printed)
    });
}

/// Returns the files whose names contain `part`, oldest first.
fn files(target: &Path, part: &str) -> Vec<PathBuf> {
    let folder = fs::read_dir(target).expect("exists").flatten().next();
    let entries = fs::read_dir(folder.expect("has a site").path()).expect("exists");

    let mut files: Vec<_> = entries.flatten().map(|entry| entry.path()).collect();
    files.retain(|file| file.to_string_lossy().contains(part));
    files.sort();
    files
}

/// Returns the first and last revision of each period in a field of `backup list`.
fn periods(member: &Member, field: &str) -> Result<Value, String> {
    let listed = succeeded(&member.run_cli(&["backup", "list", "--json"]))?;
    let listed: Value = serde_json::from_str(&listed).expect("is JSON");
    let periods = listed[field].as_array().into_iter().flatten();
    Ok(periods
        .map(|period| json!([period["from_revision"], period["to_revision"]]))
        .collect())
}

fn has_periods(member: &Member, ranges: &Value, lost: &Value) -> Result<(), String> {
    let found = [periods(member, "ranges")?, periods(member, "lost")?];
    let is_expected = found[0] == *ranges && found[1] == *lost;
    is_expected.then_some(()).ok_or(format!("{found:?}"))
}

#[test]
#[ignore = "slow tier: long"]
fn old_file_is_missed_after_a_start_until_it_is_back() {
    let dir = TestDir::new("old-file");
    let (mut member, target) = start_with_backups(&dir);

    // Only the first revision of each pair lacks a snapshot of its own.
    for _ in 0..3 {
        member.run_ok(&["put", "key", "first"]);
        member.run_ok(&["put", "key", "second"]);
        member.run_ok(&["backup", "now"]);
    }
    member.stop();
    let (file, moved) = (&files(&target, "-changes-4-")[0], dir.path().join("moved"));
    fs::rename(file, &moved).expect("exists");

    member.start();
    until(|| has_periods(&member, &json!([[5, 7], [1, 3]]), &json!([[4, 4]])));
    wait_for_output(&member, &["status"], "Gap in the backups");
    wait_for_output(
        &member,
        &["events"],
        "(revisions 4 to 4) cannot be restored",
    );

    fs::rename(&moved, file).expect("exists");
    member.run_ok(&["backup", "now"]);
    until(|| has_periods(&member, &json!([[1, 7]]), &json!([])));
    until(|| succeeded(&member.run_cli(&["status"])));
}

#[test]
#[ignore = "slow tier"]
fn missing_snapshot_is_noticed_and_replaced() {
    let dir = TestDir::new("missing-snapshot");
    let (member, target) = start_with_backups(&dir);
    member.run_ok(&["put", "key", "value"]);
    until(|| has_periods(&member, &json!([[1, 2]]), &json!([])));

    fs::remove_file(&files(&target, ".db.gz.age")[0]).expect("exists");
    let is_replaced = || has_periods(&member, &json!([[2, 2]]), &json!([[1, 1]]));
    within(2 * WAIT_TIMEOUT, WAIT_TIMEOUT / 60, is_replaced).expect("is noticed within a minute");
    wait_for_output(&member, &["status"], "Gap in the backups");
}

#[test]
#[ignore = "slow tier: long"]
fn spool_is_deleted_once_the_file_has_no_target() {
    let dir = TestDir::new("unused-spool");
    let (mut member, target) = start_with_backups(&dir);
    let spool = member.data_dir.join("backup");
    let has_spooled = |expected: bool| {
        let found = spool.exists() && !is_empty(&spool) && !files(&spool, ".delta").is_empty();
        (found == expected).then_some(()).ok_or(found)
    };

    unmount(&target);
    member.run_ok(&["put", "key", "first"]);
    member.run_ok(&["put", "key", "second"]);
    member.run_ok(&["ctl", "compaction", "3"]);
    until(|| has_spooled(true));

    member.unset_flag("--backup-target");
    member.restart();
    until(|| has_spooled(false));
}
