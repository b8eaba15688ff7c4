//! Rollbacks whose source is compacted.

use std::fs;

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::succeeded;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::Value;

fn revision(member: &Member) -> i64 {
    let response = member.run_ok(&["get", "none", "-w", "json"]);
    let response: Value = serde_json::from_str(&response).expect("JSON");
    response["header"]["revision"].as_i64().expect("a number")
}

/// Gives `count` keys the same value, and returns the revision after that.
fn import(member: &Member, count: usize, value: &str) -> i64 {
    let file = member.dir().path().join("keys.yaml");
    let lines = (0..count).map(|number| format!("/shop/{number}: {value}\n"));
    fs::write(&file, Vec::from_iter(lines).concat()).expect("writes");

    let file = file.to_str().expect("UTF-8");
    member.run_ok(&["keys", "import", file, "--overwrite", "--yes"]);
    revision(member)
}

fn count_values(member: &Member, value: &str) -> usize {
    let values = member.run_ok(&["get", "--prefix", "/shop/", "--print-value-only"]);
    values.lines().filter(|line| *line == value).count()
}

#[test]
#[ignore = "slow tier: long"]
fn rollback_that_has_begun_outlasts_a_compaction() {
    const KEYS: usize = 3000;
    // Together, the values are too large to be kept in memory.
    let good = "good".repeat(50);
    let mut member = Member::plain(&TestDir::new("compacted-rollback")).started();
    let point = import(&member, KEYS, &good).to_string();
    let last = import(&member, KEYS, "bad");

    member.set_flags(["--max-txn-ops=1"]);
    member.restart();
    std::thread::scope(|scope| {
        let mut rollback = member.cli(&["keys", "rollback", "--prefix", "/shop/"]);
        rollback.args(["--revision", &point, "--prune", "--yes"]);
        let rollback = scope.spawn(move || rollback.output().expect("starts"));

        until(|| (revision(&member) > last).then_some(()).ok_or("no write"));
        member.run_ok(&["compaction", &(last + 1).to_string()]);
        assert!(revision(&member) < last + KEYS as i64, "compacted too late");

        succeeded(&rollback.join().expect("ends")).expect("rolls back");
    });
    assert_eq!(count_values(&member, &good), KEYS);
}

#[test]
fn undo_of_a_compacted_entry_reads_the_backups() {
    let dir = TestDir::new("compacted-undo");
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("writes");
    let member = Member::with_ca(&dir, "a")
        .flag(format!("--backup-target={}", target.display()))
        .flag(BackupKeys::new(&dir).member_flag())
        .started();

    import(&member, 2, "good");
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
    let undone = import(&member, 3, "bad").to_string();
    member.run_ok(&["compaction", &undone]);

    let undo = ["keys", "rollback", "--prefix", "/shop/", "--undo", &undone];
    member.run_ok(&[&undo[..], &["--yes"]].concat());

    assert_eq!(count_values(&member, "good"), 2);
    assert_eq!(count_values(&member, "bad"), 0);
}
