//! What the admin API reports about a full store, a large deletion and a forced recovery.

use std::fs;
use std::io::Read as _;
use std::net::TcpStream;
use std::process::Stdio;

use base64::{Engine as _, engine::general_purpose::STANDARD};
use kvorum_tests::cluster::Cluster;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::{http, until::until};
use serde_json::{Value, json};

fn get(member: &Member, path: &str) -> Value {
    member.admin(&format!("GET /admin/v1/{path}"), None).body
}

/// Imports `count` keys with values of `size` bytes.
fn fill(member: &Member, prefix: &str, count: usize, size: usize) {
    let file = member.dir().path().join("fill.yaml");
    let lines: Vec<_> = (0..count)
        .map(|number| format!("'{prefix}{number:04}': '{}'", "x".repeat(size)))
        .collect();
    fs::write(&file, lines.join("\n")).expect("the directory is writable");
    member.run_ok(&["keys", "import", &file.to_string_lossy()]);
}

/// Waits for `count` events of a type, and returns them, oldest first.
fn events(member: &Member, kind: &str, count: usize) -> Vec<Value> {
    until(|| {
        let output = member.run_ok(&["events", "--json", "--type", kind]);
        let events: Vec<Value> = serde_json::from_str(&output).expect("a JSON array");
        (events.len() == count).then_some(events).ok_or(output)
    })
}

#[test]
fn usage_is_exact_with_few_large_values() {
    const EMPTY_STORE_BYTES: u64 = 20_480;
    let dir = TestDir::new("incident-usage");
    let mut member = Member::plain(&dir).started();
    fill(&member, "/app/rows/", 1500, 5);
    // Some records are then on disk, and some only in memory.
    member.restart();
    fill(&member, "/app/uploads/", 2, 300_000);
    fill(&member, "/other", 2, 1);
    member.run_ok(&["del", "/app/uploads/0001"]);

    let usage = get(&member, "disk/prefixes");
    let folders = usage["folders"].as_array().expect("a list");
    let sum: u64 = folders
        .iter()
        .filter_map(|folder| folder["bytes"].as_u64())
        .sum();
    assert_eq!(usage["bytes"], sum);
    assert_eq!(
        get(&member, "overview")["now"]["store"]["db_size_in_use"],
        sum + EMPTY_STORE_BYTES
    );
    assert_eq!(folders[0]["prefix"]["text"], "/app/");
    assert_eq!(folders[0]["keys"], 1501);
    assert_eq!(
        usage["largest_keys"][0]["prefix"]["text"],
        "/app/uploads/0001"
    );
    assert_eq!(usage["largest_keys"][0]["keys"], 0);
}

#[test]
fn large_deletions_are_events_that_can_be_undone() {
    let dir = TestDir::new("incident-deletions");
    let mut member = Member::plain(&dir).started();
    fill(&member, "at-once/", 100, 1);
    fill(&member, "in-turn/", 120, 1);
    let before = member.run_ok(&["keys", "export"]);

    member.run_ok(&["del", "--prefix", "at-once/"]);
    for numbers in [0..60, 60..120] {
        let delete = |number| json!({"request_delete_range": {"key": STANDARD.encode(format!("in-turn/{number:04}"))}});
        let txn = json!({"success": numbers.map(delete).collect::<Vec<_>>()});
        let stream = TcpStream::connect(member.address()).expect("the member listens");
        let response = http::request(
            stream,
            "POST /v3/kv/txn",
            &["Content-Type: application/json"],
            &txn.to_string(),
        );
        assert_eq!(response.expect("a response").status, 200);
    }
    events(&member, "deletion", 2);
    member.restart();

    for (event, prefix) in events(&member, "deletion", 2)
        .iter()
        .zip(["at-once/", "in-turn/"])
    {
        let deletion = &event["deletion"];
        assert_eq!(deletion["prefix"]["text"], prefix);

        // The earlier name of `rollback` still works.
        member.run_ok(&["keys", "rollback", prefix, "--prefix", "--yes"]);
    }
    assert_eq!(member.run_ok(&["keys", "export"]), before);
    assert_eq!(get(&member, "keys/deletions"), json!([]));
}

#[test]
#[ignore = "slow tier: long"]
fn deletion_through_all_members_is_one_event_that_can_be_undone() {
    let cluster = Cluster::start("incident-spread-deletion", 3);
    let first = &cluster.members[0];
    fill(first, "app/", 150, 1);
    let before = first.run_ok(&["keys", "export"]);

    std::thread::scope(|scope| {
        for (member, start) in cluster.members.iter().zip([0, 50, 100]) {
            let delete = |number| json!({"request_delete_range": {"key": STANDARD.encode(format!("app/{number:04}"))}});
            let txn = json!({"success": Vec::from_iter((start..start + 50).map(delete))});
            let stream = TcpStream::connect(member.address()).expect("the member listens");
            scope.spawn(move || {
                let headers = ["Content-Type: application/json"];
                let response = http::request(stream, "POST /v3/kv/txn", &headers, &txn.to_string());
                assert_eq!(response.expect("a response").status, 200);
            });
        }
    });

    let event = events(first, "deletion", 1).remove(0).to_string();
    assert!(event.contains("150 keys"), "{event}");
    first.run_ok(&["keys", "rollback", "app/", "--prefix", "--yes"]);
    assert_eq!(first.run_ok(&["keys", "export"]), before);
}

#[test]
fn event_of_an_acknowledged_large_deletion_survives_a_crash() {
    let dir = TestDir::new("incident-deletion-crash");
    let mut member = Member::plain(&dir).started();
    let delete = json!({"key": STANDARD.encode("a/"), "range_end": STANDARD.encode("a0")});

    for count in 1..=3 {
        fill(&member, "a/", 100, 1);
        let stream = TcpStream::connect(member.address()).expect("the member listens");
        let headers = ["Content-Type: application/json"];
        let response = http::request(
            stream,
            "POST /v3/kv/deleterange",
            &headers,
            &delete.to_string(),
        );
        member.kill();
        assert_eq!(response.expect("a response").status, 200);

        member.start();
        events(&member, "deletion", count);
    }
}

#[test]
fn edited_export_overwrites_only_on_request() {
    let dir = TestDir::new("incident-import");
    let member = Member::plain(&dir).started();
    member.run_ok(&["put", "app/limit", "10"]);
    let original = member.run_ok(&["keys", "export", "--json"]);
    let edited = member
        .run_ok(&["keys", "export", "app/"])
        .replace("10", "20");

    let file = dir.path().join("app.yaml").display().to_string();
    for (contents, value) in [(edited, 20), (original, 10)] {
        fs::write(&file, contents).expect("the directory is writable");
        assert!(!member.run_cli(&["keys", "import", &file]).status.success());
        assert!(
            member
                .run_ok(&["keys", "import", &file, "--dry-run"])
                .contains("+++ app/limit")
        );

        let imported = member.run_ok(&["keys", "import", &file, "--overwrite"]);
        assert!(
            imported.starts_with("Imported: 0 new, 1 changed, 0 unchanged, 0 skipped\n"),
            "{imported}"
        );
        assert_eq!(
            member.run_ok(&["keys", "export"]),
            format!("# kvorum export\n'app/limit': '{value}'\n# end of the export\n")
        );
    }

    // Only --prune deletes, and it says how to take that back.
    let run = |line: &str| member.run_ok(&line.split(' ').collect::<Vec<_>>());
    let from_etcdctl = run("get app/ --prefix -w json");
    fs::write(&file, from_etcdctl).expect("the directory is writable");
    run("put app/extra 1");
    run(&format!("keys import {file} --overwrite"));
    assert_eq!(
        run("keys export"),
        "# kvorum export\n'app/extra': '1'\n'app/limit': '10'\n# end of the export\n"
    );

    // A key that is left out needs no --overwrite, and a script's log gets no values.
    run("put app/limit 30");
    run(&format!("keys import {file} --exclude app/limit"));
    let printed = run("keys rollback app/ --prefix --revision 2 --overwrite --yes");
    assert!(
        printed.contains("Rolled back: 0 created, 1 overwritten."),
        "{printed}"
    );
    assert!(!printed.contains("DIFFERENCE"), "{printed}");
    assert_eq!(
        run("keys export"),
        "# kvorum export\n'app/extra': '1'\n'app/limit': '10'\n# end of the export\n"
    );

    let prune = format!("keys import {file} --prefix app/ --prune");
    assert!(
        !member
            .run_cli(&prune.split(' ').collect::<Vec<_>>())
            .status
            .success()
    );
    let pruned = run(&format!("{prune} --yes"));
    assert_eq!(
        run("keys export"),
        "# kvorum export\n'app/limit': '10'\n# end of the export\n"
    );

    let too_early = member.run_cli(&[
        "keys", "rollback", "app/", "--prefix", "--at", "1d", "--prune", "--yes",
    ]);
    assert!(!too_early.status.success(), "{too_early:?}");
    let (_, advice) = pruned.trim_end().rsplit_once("kvorum ").expect(&pruned);
    run(&format!("{advice} --yes"));
    let (_, revisions) = advice.split_once("--undo ").expect(advice);
    let first = revisions.split(['-', ' ']).next().expect(advice);
    let revision = first.parse::<i64>().expect(advice) - 1;
    let earlier = run(&format!("keys export --revision {revision}"));
    assert_eq!(run("keys export"), earlier);
}

#[test]
fn interrupted_export_cannot_be_imported() {
    let dir = TestDir::new("incident-export");
    let mut member = Member::plain(&dir).started();
    fill(&member, "app/", 400, 10_000);

    // The export cannot finish while its output is not read.
    let mut export = member
        .cli(&["keys", "export"])
        .stdout(Stdio::piped())
        .spawn()
        .expect("starts");
    let mut output = export.stdout.take().expect("a pipe");
    let mut exported = vec![0];
    output.read_exact(&mut exported).expect("the export begins");
    member.kill();
    output.read_to_end(&mut exported).expect("the export ends");
    assert!(!export.wait().expect("the export ends").success());
    assert!(exported.ends_with(b"the export failed here\n"));

    member.start();
    let file = dir.path().join("app.yaml").display().to_string();
    fs::write(&file, exported).expect("the directory is writable");
    let import = member.run_cli(&["keys", "import", &file, "--prefix=app/", "--prune", "--yes"]);
    assert!(!import.status.success(), "{import:?}");
    assert_eq!(
        member.run_ok(&["keys", "export"]).matches("'app/").count(),
        400
    );
}

#[test]
fn forced_recovery_warns_until_dismissed() {
    let dir = TestDir::new("incident-recovery");
    let mut member = Member::plain(&dir).started();
    member.run_ok(&[
        "ctl",
        "member",
        "add",
        "lost",
        "--peer-urls=http://127.0.0.1:1",
    ]);
    member.kill();
    member.run_ok(&["recover", "force-single", "--sole-survivor"]);
    member.start();

    let warns = || {
        get(&member, "status")
            .to_string()
            .contains("1 of its former 2 voters")
    };
    until(|| warns().then_some(()).ok_or("no warning".to_owned()));
    assert_eq!(
        events(&member, "recovery", 1)[0]["title"],
        "cluster recovered"
    );
    assert_eq!(get(&member, "leader-changes")[0]["cause"], "recovered");

    let dismissal = json!({"name": "forced-recovery", "is_dismissed": true});
    member.admin("POST /admin/v1/health/dismiss", Some(&dismissal));
    until(|| (!warns()).then_some(()).ok_or("still a warning".to_owned()));
}

#[test]
fn full_store_leaves_events_without_a_notification_channel() {
    let dir = TestDir::new("incident-alarm");
    let member = Member::plain(&dir)
        .flag("--quota-backend-bytes=1MiB")
        .started();
    let wait_for = |title: &str| {
        until(|| {
            let events = member.run_ok(&["events", "--type", "alert"]);
            (events.matches(title).count() == 1)
                .then_some(())
                .ok_or(events)
        });
    };

    let value = "x".repeat(100_000);
    let put = |number| member.run_cli(&["put", &format!("large/{number}"), &value]);
    assert!((0..20).any(|number| !put(number).status.success()));
    wait_for("alarm raised");

    member.run_ok(&["del", "--prefix", "large/"]);
    wait_for("alarm cleared");
}
