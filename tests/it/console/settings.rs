//! `kvorum config` on a cluster with its own CA: overrides, secrets, new members, restarts and recovery.

use std::fs;

use kvorum_tests::cli::{run_cli, text, token_of};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::until::until;
use serde_json::Value;

use super::is_stored;

const SECRET: &str = "canary-8f3a";

fn config(member: &Member) -> Value {
    serde_json::from_str(&member.run_ok(&["config", "list", "--json"])).expect("JSON")
}

/// Returns the quota that a member enforces.
fn quota(member: &Member) -> Option<u64> {
    let response = member.admin("GET /admin/v1/overview", None);
    response.body["now"]["store"]["quota_bytes"].as_u64()
}

#[test]
fn settings_reach_new_members_and_survive_recovery() {
    let dir = TestDir::new("cluster-settings");
    let mut a = Member::with_ca(&dir, "a").started();
    a.wait_for_ca();

    let file = dir.path().join("secret.json");
    fs::write(
        &file,
        format!("{{\"unused\": {{\"url\": \"https://{SECRET}.invalid\"}}}}\n"),
    )
    .expect("the directory is writable");
    let from_file = format!("notification-secrets={}", file.display());
    a.run_ok(&[
        "config",
        "set",
        "quota-backend-bytes=64MiB",
        "log-level",
        "debug",
        "--from-file",
        &from_file,
    ]);
    a.wait_log(|line| line.contains("changed log level") && line.contains("DEBUG"));
    assert_eq!(quota(&a), Some(64 << 20));
    assert!(
        !a.run_cli(&["config", "get", "notification-secrets"])
            .status
            .success()
    );

    // The new member inherits the log level, keeps its own quota, and can unseal the secret.
    let mut b = Member::with_ca(&dir, "b").flag("--quota-backend-bytes=32MiB");
    let joined = b.join(token_of(&a.run_ok(&["token", "create"])));
    assert!(joined.status.success(), "{}", text(&joined));
    b.start();
    b.run_ok(&["config", "set", "--from-file", &from_file]);
    b.wait_log(|line| line.contains("changed log level"));
    until(|| {
        let list = a.run_ok(&["member", "list"]);
        let voters = list.lines().filter(|line| line.ends_with("voter"));
        (voters.count() == 2).then_some(()).ok_or(list)
    });

    let output = text(&b.run_cli(&["config", "set", "quota-backend-bytes=128MiB"]));
    let warning = "quota-backend-bytes is locked to \"32MiB\" on b by flag --quota-backend-bytes";
    assert!(output.contains(warning), "{output}");
    until(|| {
        (quota(&a) == Some(128 << 20))
            .then_some(())
            .ok_or("the old quota")
    });
    assert_eq!(quota(&b), Some(32 << 20));

    let listed = config(&b);
    let members = listed["members"].as_array().expect("a list");
    let failures = Vec::from_iter(members.iter().map(|member| &member["report"]["failures"]));
    assert_eq!(failures, [&Value::Array(Vec::new()); 2], "{listed}");

    b.kill();
    a.kill();
    for output in [listed.to_string(), a.log(), b.log()] {
        assert!(!output.contains(SECRET), "{output}");
    }
    assert!(!is_stored(&a.data_dir, SECRET));
    assert!(
        is_stored(&a.data_dir, "128MiB"),
        "other values are readable"
    );

    let recovered = run_cli(&a.data_dir, &["recover", "force-single", "--sole-survivor"]);
    assert!(recovered.status.success(), "{}", text(&recovered));
    a.start();
    assert_eq!(quota(&a), Some(128 << 20));
    assert!(a.run_ok(&["config", "list"]).contains("(secret)"));

    a.run_ok(&["config", "unset", "quota-backend-bytes"]);
    assert_eq!(quota(&a), Some(2 << 30));
    assert_eq!(
        a.run_ok(&["config", "get", "quota-backend-bytes"]),
        "2GiB\n"
    );
}
