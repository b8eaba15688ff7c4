//! The time and the user of each change are the same wherever the change is read from.

use std::time::{SystemTime, UNIX_EPOCH};

use kvorum_tests::cli::{output, succeeded};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::{Value, json};

fn versions(member: &Member, key: &str) -> Vec<Value> {
    let history = member.run_ok(&["keys", "history", key, "--json"]);
    let history: Value = serde_json::from_str(&history).expect("JSON");
    let mut versions = history["versions"].as_array().expect("a list").clone();
    // It needs the previous version, which a compaction removes.
    for version in &mut versions {
        version["difference"] = Value::Null;
    }
    versions
}

fn now_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    u64::try_from(now.expect("the clock is set").as_millis()).expect("fits")
}

#[test]
#[ignore = "slow tier: long"]
fn times_and_users_survive_restart_compaction_and_restore() {
    let dir = TestDir::new("key-history");
    let mut cluster = Cluster::with_ca(&dir, 2, &[]);
    let [first, second] = &mut cluster.members[..] else {
        panic!("two members");
    };

    let start_ms = now_ms();
    let mut put = second.cli(&["put", "app/mode", "old"]);
    succeeded(&output(put.env("SUDO_USER", "bob"))).expect("the member accepts it");
    let administrator = second.issue(dir.path(), "ada", &["--admin"]);
    second.etcdctl(&administrator, &["put", "other", "v"]);
    let author = &versions(second, "other")[0]["author"];
    assert_eq!(*author, json!({ "client": { "user": "ada" } }));

    let files = second.issue(dir.path(), "deployer", &["--prefix", "app/"]);
    let written = second.etcdctl(&files, &["put", "app/mode", "new"]);
    assert!(written.status.success(), "{written:?}");
    let lease = second.run_ok(&["ctl", "lease", "grant", "4"]);
    let lease = lease.split_whitespace().nth(1).expect("an ID");
    second.run_ok(&["put", "app/lock", "held", "--lease", lease]);

    let lock = until(|| {
        let lock = versions(first, "app/lock");
        if lock.len() == 2 { Ok(lock) } else { Err(lock) }
    });
    assert_eq!(lock[0]["author"], json!("lease_expired"));
    let mode = versions(first, "app/mode");
    assert_eq!(
        mode[0]["author"],
        json!({ "client": { "user": "deployer" } })
    );
    assert_eq!(
        mode[1]["author"],
        json!({ "client": { "user": "bob on b" } })
    );
    let written_ms = mode[0]["unix_ms"].as_u64().expect("a time");
    // The offset between the wall clock and the monotonic one is rounded.
    assert!((start_ms - 2..now_ms()).contains(&written_ms), "{mode:?}");

    let table = first.run_ok(&["keys", "history", "app/lock"]);
    assert!(
        table.contains("(lease expired)") && table.contains("held"),
        "{table}"
    );

    let revision = lock[0]["revision"].to_string();
    second.run_ok(&["ctl", "compaction", "--physical", &revision]);
    second.restart();
    assert_eq!(versions(second, "app/mode"), mode[..1]);

    let file = dir.path().join("saved.db").display().to_string();
    second.run_ok(&["snapshot", "save", &file]);
    let restored = Member::plain(&dir).in_dir(dir.path().join("restored"));
    restored.run_ok(&["restore", "--from", &file, "--bump-revision", "0"]);
    let restored = restored.started();
    let mode_restored = until(|| {
        let restored = versions(&restored, "app/mode");
        if restored.len() == 1 {
            Ok(restored)
        } else {
            Err(restored)
        }
    });
    assert_eq!(mode_restored, mode[..1]);
    assert_eq!(versions(&restored, "app/lock"), lock[..1]);
}
