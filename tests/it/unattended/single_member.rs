//! A single-member cluster whose files are corrupt or missing.

use std::fs;
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;

use super::site::NetworkedCluster;

#[test]
fn missing_state_store_fails_startup() {
    let Some(mut site) = NetworkedCluster::with_members("no-state", 1) else {
        return;
    };

    site.power_off(&[1]);
    fs::remove_file(site.member(1).data_dir.join("state.redb")).expect("exists");

    site.start(&[1]);

    let exit = site.member_mut(1).wait_exit();
    assert_eq!(exit.code(), Some(3));
}

#[test]
fn deleted_state_file_is_reported_while_a_snapshot_can_save_the_data() {
    let dir = TestDir::new("deleted-state");
    let mut member = Member::with_ca(&dir, "only").started();
    member.wait_for_ca();
    member.run_ok(&["put", "k", "saved"]);
    until(|| succeeded(&member.run_cli(&["status"])));

    // Only the inode shows that this is not the file that the member writes to.
    let state = member.data_dir.join("state.redb");
    fs::rename(&state, dir.path().join("moved.redb")).expect("exists");
    fs::write(&state, "another file").expect("writes");
    until(|| {
        let status = text(&member.run_cli(&["status"]));
        status
            .contains("has lost state.redb")
            .then_some(())
            .ok_or(status)
    });
    let verdict = text(&member.run_cli(&["member", "can-restart", "--allow-downtime"]));
    assert!(verdict.contains("must not be restarted"), "{verdict}");

    let file = dir.path().join("saved.db").display().to_string();
    member.run_ok(&["snapshot", "save", &file]);
    member.stop();
    let pki = format!("--pki-dir={}", member.data_dir.join("pki").display());
    let restore = ["restore", "--from", &file, "--replace-files", &pki];
    succeeded(&output(&mut member.cli_with_settings(&restore))).expect("restores");
    member.start();
    assert!(member.run_ok(&["get", "k"]).contains("saved"));
}

#[test]
fn dry_run_finds_a_corrupt_snapshot_in_the_backups() {
    let dir = TestDir::new("corrupt-backup");
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("creates");
    let keys = BackupKeys::new(&dir);
    let mut member = Member::with_ca(&dir, "only")
        .flag(format!("--backup-target={}", target.display()))
        .flag(keys.member_flag())
        .started();
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    member.stop();

    let key = keys.recovery_flag();
    let dry_run = || {
        succeeded(&output(&mut member.cli_with_settings(&[
            "restore",
            "--dry-run",
            &key,
        ])))
    };
    dry_run().expect("the backups are intact");

    let list = |dir| {
        fs::read_dir(dir)
            .expect("lists")
            .map(|entry| entry.expect("lists").path())
    };
    for file in list(target).filter(|site| site.is_dir()).flat_map(list) {
        let name = file.file_name().expect("has a name").to_string_lossy();
        if name.contains("snapshot") && name.ends_with(".age") {
            fs::write(&file, "corrupt").expect("writes");
        }
    }
    let error = dry_run().expect_err("the snapshot is corrupt");
    assert!(error.contains("corrupt, or was altered"), "{error}");
}

#[test]
fn corrupt_member_prints_the_command_that_restores_it() {
    let dir = TestDir::new("corrupt-single");
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("creates");
    let keys = BackupKeys::new(&dir);
    let mut member = Member::with_ca(&dir, "only")
        .flag(format!("--backup-target={}", target.display()))
        .flag(keys.member_flag())
        .started();
    member.run_ok(&["put", "k", "saved"]);
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    member.stop();
    fs::write(member.data_dir.join("state.redb"), "corrupt").expect("writes");

    let (exit, log) = member.start_failing();
    assert_eq!(exit.code(), Some(3));
    let command = log
        .split('`')
        .find(|quoted| quoted.contains(" restore --replace-files"))
        .unwrap_or_else(|| panic!("no command in {log}"))
        .replace("--recovery-key RECOVERY_KEY_FILE", &keys.recovery_flag());
    succeeded(&output(Command::new("sh").args(["-c", &command]))).expect("restores");

    member.start();
    assert!(member.run_ok(&["get", "k"]).contains("saved"));
    let events = member.run_ok(&["events"]);
    assert!(
        events.contains("to revision 2 from the backups"),
        "{events}"
    );
    let kept = member.data_dir.join("replaced/kept-1/state.redb");
    assert_eq!(fs::read(kept).expect("is kept"), b"corrupt");
}
