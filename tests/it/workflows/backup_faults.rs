//! What members report about backups whose target fails.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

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
fn host_that_has_never_seen_the_folder_creates_it() {
    let dir = TestDir::new("swapped-host");
    let (mut member, target) = start_with_backups(&dir);
    member.stop();

    // Like a new host, it has only the replicated state, and an empty disk.
    unmount(&target);
    fs::remove_dir_all(member.data_dir.join("backup")).expect("exists");
    member.start();

    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    assert!(!is_empty(&target));
}
