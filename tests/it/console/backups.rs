//! Backups that are set up at runtime, and the restore of keys through a member that cannot see the directory.

use std::fs;
use std::process::{Command, Output};

use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::text;
use kvorum_tests::member::Member;
use kvorum_tests::process::{TestDir, kvorum_bin};
use kvorum_tests::until::until;
use serde_json::{Value, json};

use super::cluster::{sign_up, start};
use super::{Browser, is_stored};

const OVERVIEW: &str = "/admin/v1/backups/overview";

fn cli(member: &Member, args: &[&str]) -> Output {
    let mut command = Command::new(kvorum_bin());
    command.args(args).env("KVORUM_DATA_DIR", &member.data_dir);
    command.output().expect("starts")
}

fn cli_ok(member: &Member, args: &[&str]) -> String {
    let output = cli(member, args);
    assert!(output.status.success(), "{args:?}: {}", text(&output));
    text(&output)
}

fn post_ok(browser: &mut Browser, path: &str, body: &Value) -> Value {
    let response = browser.post(&format!("/admin/v1/{path}"), body);
    assert_eq!(response.status, 200, "{path}: {}", response.text);
    response.body
}

fn bytes(text: &str) -> Value {
    json!({"base64": base64::Engine::encode(&base64::prelude::BASE64_STANDARD, text), "text": text})
}

/// Writes a key and returns its revision.
fn put(browser: &mut Browser, key: &str, value: &str, seen: &Value) -> Value {
    let [key, value] = [key, value].map(bytes);
    let request = json!({"key": key, "value": value, "expected_revision": seen});
    post_ok(browser, "key", &request)["revision"].clone()
}

fn finished(browser: &mut Browser) -> Value {
    until(|| {
        let change = browser.get("/admin/v1/keys/bulk").body;
        (change["state"] != "running")
            .then(|| change.clone())
            .ok_or(change)
    })
}

/// Sets up encrypted backups in a directory that only `m0` may use.
fn set_up(dir: &TestDir, member: &Member, browser: &mut Browser) {
    let key_file = dir.path().join("recovery.key").display().to_string();
    let target = dir.path().join("m0-backups/a").display().to_string();

    let changes = json!({"changes": {"backup-target": target}});
    let results = until(|| {
        let response = browser.post("/admin/v1/backups/test", &changes);
        (response.status == 200)
            .then_some(response.body)
            .ok_or(response.text)
    });
    assert_eq!(results[0]["error"], Value::Null, "{results}");
    assert!(
        results[1].to_string().contains("backup-allowed-paths"),
        "{results}"
    );
    assert_eq!(fs::read_dir(&target).expect("was created").count(), 0);

    let setup = ["backup", "setup", &target, "--recovery-key", &key_file];
    let rejected = text(&cli(member, &setup));
    assert!(rejected.contains("backup-allowed-paths"), "{rejected}");

    cli_ok(member, &[&setup[..], &["--member", "m0"]].concat());
    let masked = r#"masked-prefixes=["app/secret"]"#;
    cli_ok(member, &["config", "set", masked]);
    until(|| {
        let overview = browser.get(OVERVIEW).body;
        let is_verified = overview["state"]["inventory"]["snapshots"][0].is_object();
        is_verified.then_some(()).ok_or(overview)
    });
}

#[test]
fn restores_deleted_prefix_after_compaction() {
    let dir = TestDir::new("console-backups");
    let key = BackupKeys::new(&dir).member_flag();
    let members = start(&dir, [key.as_str(); 3]);
    let member = &members[1];
    let mut browser = sign_up(member);
    set_up(&dir, member, &mut browser);

    let keys = ["app/a", "app/b", "app/c", "app/secret"];
    let [.., written] = keys.map(|key| put(&mut browser, key, &format!("old {key}"), &json!(0)));
    let prefix = bytes("app/");
    post_ok(
        &mut browser,
        "keys/delete",
        &json!({"prefix": prefix, "revision": written}),
    );
    finished(&mut browser);
    put(&mut browser, "app/a", "new", &json!(0));
    let latest = put(&mut browser, "app/b", "new", &json!(0));
    post_ok(
        &mut browser,
        "compactions",
        &json!({"revision": latest, "clear_alarm": false}),
    );
    cli_ok(member, &["backup", "now"]);

    let listed = cli_ok(member, &["backup", "browse", "app/"]);
    assert!(
        crate::support::single_spaced(&listed).contains("app/c (deleted)"),
        "{listed}"
    );

    let request = json!({"revision": written});
    let view = post_ok(&mut browser, "backups/view", &request)["view"].clone();
    put(&mut browser, "app/newer", "new", &json!(0));
    let request = json!({"source": {"backup": view}, "key": prefix, "is_prefix": true, "overwrite": true, "prune": true});
    let preview = until(|| {
        let response = browser.post("/admin/v1/keys/plan", &request);
        (response.status == 200)
            .then_some(response.body)
            .ok_or(response.text)
    });
    assert_eq!(
        (
            &preview["create"],
            &preview["overwrite"],
            &preview["delete"]
        ),
        (&json!(2), &json!(2), &json!(1))
    );
    let shown = preview.to_string();
    assert!(
        shown.contains("old app/c") && !shown.contains("old app/secret"),
        "{shown}"
    );

    // One key is changed and another is created after the preview.
    put(&mut browser, "app/b", "later", &latest);
    put(&mut browser, "app/c", "later", &json!(0));
    let mut request = json!({"plan": request, "expected_revision": preview["expected_revision"]});
    post_ok(&mut browser, "keys/apply", &request);
    let modified = json!(["app/b", "app/c"].map(bytes));
    assert_eq!(finished(&mut browser)["keys"], modified);
    request["exclude"] = modified;
    post_ok(&mut browser, "keys/apply", &request);
    assert_eq!(finished(&mut browser)["deleted"], 1);

    let export = browser.get("/admin/v1/keys?prefix=app/").text;
    assert_eq!(export.matches("\"later\"").count(), 2, "{export}");
    assert!(
        export.contains("old app/a") && export.contains("app/secret"),
        "{export}"
    );
    assert!(
        browser
            .get("/admin/v1/audit/export")
            .text
            .contains("keys restored from backup")
    );

    cli_ok(member, &["config", "unset", "backup-target"]);
    until(|| {
        let overview = browser.get(OVERVIEW).body;
        overview["state"].is_null().then_some(()).ok_or(overview)
    });
}

#[test]
fn setup_seals_the_backup_key_or_generates_none() {
    let dir = TestDir::new("backup-setup");
    let file = dir.path().join("recovery.key");
    let setup = [
        "backup",
        "setup",
        "--recovery-key",
        &file.display().to_string(),
    ];

    let plain = Member::plain(&dir).started();
    let rejected = text(&plain.run_cli(&setup));
    assert!(rejected.contains("--backup-key-file"), "{rejected}");
    assert!(!file.exists());

    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();
    let printed = member.run_cli(&["backup", "setup", "--recovery-key", "-"]);
    assert!(printed.status.success(), "{}", text(&printed));
    std::fs::write(&file, printed.stdout).expect("writes");
    assert!(member.run_ok(&setup).contains("nothing changed"));
    assert!(!is_stored(&member.data_dir, "kvorum-backup-key:"));
    assert!(!member.log().contains("kvorum-backup-key:"));
}

#[test]
fn stored_secret_key_is_not_used_with_another_endpoint() {
    let dir = TestDir::new("backup-endpoint");
    let member = Member::with_ca(&dir, "a").started();
    member.wait_for_ca();

    let file = dir.path().join("secret");
    fs::write(&file, "secret").expect("writes");
    let secret = &format!("--from-file=backup-s3-secret-key={}", file.display());
    let moved = "backup-s3-endpoint=http://127.0.0.1:2";
    member.run_ok(&[
        "config",
        "set",
        "backup-s3-endpoint=http://127.0.0.1:1",
        secret,
    ]);

    for args in [
        ["config", "set", moved],
        ["config", "unset", "backup-s3-endpoint"],
    ] {
        let output = text(&member.run_cli(&args));
        assert!(output.contains("enter it again"), "{output}");
    }
    member.run_ok(&["config", "set", moved, secret]);
}
