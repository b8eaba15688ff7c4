//! Kills two of three members and runs the commands that `kvorum recover plan` prints.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{text, token_of};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, send_signal};
use kvorum_tests::until::until;
use rustix::process::Signal;

/// Kills the member that the printed commands start in the background, whose PID is in this file.
struct Background(PathBuf);

impl Drop for Background {
    fn drop(&mut self) {
        if let Ok(Ok(pid)) = std::fs::read_to_string(&self.0).map(|pid| pid.trim().parse()) {
            let _ = send_signal(pid, Signal::KILL);
        }
    }
}

/// Waits for a plan that contains `part`.
fn plan_with(member: &Member, part: &str) -> String {
    until(|| {
        let plan = member.run_ok(&["recover", "plan"]);
        if plan.contains(part) {
            Ok(plan)
        } else {
            Err(plan)
        }
    })
}

/// Returns the commands of one option as a script that saves the PID of a background process.
fn script(plan: &str, title: &str, pid_file: &Path) -> String {
    let option = plan.split("\n== ").find(|option| option.starts_with(title));
    let lines = option
        .unwrap_or_else(|| panic!("no {title}: {plan}"))
        .lines();
    let mut script = String::new();
    for command in lines.filter_map(|line| line.strip_prefix("      ")) {
        script += &format!("{command}\n");
        if command.ends_with('&') {
            script += &format!("echo $! > '{}'\n", pid_file.display());
        }
    }
    script
}

/// Follows the option with this title. `last_plan` is part of the plan once a second host has joined.
fn follow_plan(title: &str, last_plan: &str) {
    let dir = TestDir::new("recovery-plan");
    let backups = dir.path().join("my backups");
    std::fs::create_dir(&backups).expect("a directory");
    let keys = BackupKeys::new(&dir);
    let flags = [
        "--backup-target",
        backups.to_str().expect("UTF-8"),
        &keys.member_flag(),
    ];
    let mut members = Cluster::with_ca(&dir, 3, &flags).members;

    members[0].run_ok(&["put", "greeting", "hello"]);
    plan_with(&members[0], "Nothing needs recovery");
    plan_with(&members[0], "Backup: Revision 2,");
    members[1].kill();
    members[2].kill();

    let survivor = &mut members[0];
    let plan = plan_with(survivor, "== Restore");
    for part in [
        "Quorum lost: 1 of 3",
        "== Wait for b and c (recommended)",
        "Split brain",
    ] {
        assert!(plan.contains(part), "{part}: {plan}");
    }

    // A data directory may be a mount point, which cannot be renamed.
    let inode = |member: &Member| std::fs::metadata(&member.data_dir).expect("exists").ino();
    let original = inode(survivor);

    let background = Background(dir.path().join("pid"));
    let script = script(&plan, title, &background.0);
    let output = std::thread::scope(|scope| {
        // The script waits until the process is gone, which requires its parent to reap it.
        scope.spawn(|| survivor.wait_exit());
        let output = Command::new("timeout")
            .args(["60", "sh", "-ec", &script])
            .env("RECOVERY_KEY", &keys.recovery_key)
            .output();
        output.expect("the shell starts")
    });
    assert!(output.status.success(), "{script}\n{}", text(&output));
    assert_eq!(inode(survivor), original);
    assert!(survivor.run_ok(&["get", "greeting"]).contains("hello"));

    // The plan's manual step for a lost host.
    let printed = text(&output);
    let line = printed
        .lines()
        .find(|line| line.starts_with("kvorum join "));
    let token = token_of(line.expect("a join command"));
    let joined = members[1]
        .cli_with_settings(&["join", token, "--replace-files"])
        .output()
        .expect("starts");
    assert!(joined.status.success(), "{}", text(&joined));
    let rejoined = &mut members[1];
    rejoined.start();
    plan_with(rejoined, last_plan);
    assert!(rejoined.run_ok(&["get", "greeting"]).contains("hello"));
}

#[test]
#[ignore = "slow tier: long"]
fn printed_commands_recover_from_survivor() {
    follow_plan("Recover from a", "the cluster has 2 of its former 3 voters");
}

#[test]
#[ignore = "slow tier: long"]
fn printed_commands_restore_backup() {
    follow_plan(
        "Restore the newest backup",
        "The cluster has a leader, with 2 of 2 voters online",
    );
}
