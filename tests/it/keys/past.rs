//! The past continues in the backups: with the answers of a store that was never compacted, and with its gaps.

use std::collections::BTreeMap;
use std::fs;

use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::backup::BackupKeys;
use kvorum_tests::cli::{Host, output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{delete, op, put, txn};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until;
use serde_json::Value;

use super::doubts::run;

const PREFIXES: [&str; 4] = ["", "/shop/", "/shop/orders/", "/shop2"];
const KEYS: [&str; 8] = [
    "/shop/a",
    "/shop/b",
    "/shop/orders/1",
    "/shop/orders/2",
    "/shop/orders/new/3",
    "/shop/secret",
    "/shop2/a",
    "/other",
];

/// Starts a member whose backups begin with the empty store.
fn start(dir: &TestDir) -> Member {
    let target = dir.path().join("backups");
    fs::create_dir(&target).expect("writes");
    let member = Member::with_ca(dir, "a")
        .flag(format!("--backup-target={}", target.display()))
        .flag(BackupKeys::new(dir).member_flag())
        .started();
    back_up(&member);
    member
}

fn back_up(member: &Member) {
    until(|| succeeded(&member.run_cli(&["backup", "now"])));
}

fn get(member: &Member, path: &str) -> Value {
    let response = member.admin(&format!("GET /admin/v1/{path}"), None);
    assert_eq!(response.status, 200, "{path}: {}", response.text);
    response.body
}

fn revision(member: &Member) -> i64 {
    get(member, "keys")["revision"].as_i64().expect("a number")
}

/// Compacts all changes so far, with one more that stays.
fn compact(member: &Member) {
    member.run_ok(&["put", "last", "x"]);
    member.run_ok(&["compaction", &revision(member).to_string()]);
}

fn json(member: &Member, line: &str) -> Value {
    let printed = run(member, &format!("{line} --json")).expect(line);
    serde_json::from_str(&printed).expect("JSON")
}

async fn write_at_random(users: &[Rpc], rng: &mut Rng) {
    let mut keys = KEYS.to_vec();
    rng.shuffle(&mut keys);
    let count = rng.usize(1..4);
    let writes = keys[..count].iter().map(|key| match rng.u8(..4) {
        0 => op(delete(key)),
        value => op(put(key, &format!(r#"{{"value": {value}}}"#))),
    });
    let request = txn(writes.collect());

    let user = &users[rng.usize(..users.len())];
    user.call(request).await.expect("is permitted");
}

/// Returns what the member says about the revisions up to `last`.
fn reports(member: &Member, last: i64, revisions: &[i64]) -> Vec<(String, Value)> {
    let mut reports = Vec::new();
    let before = last + 1;
    for key in KEYS {
        let (mut versions, mut next) = (BTreeMap::new(), Some(before));
        while let Some(before) = next {
            let page = get(member, &format!("key/history?key={key}&before={before}"));
            for version in page["versions"].as_array().expect("a list") {
                versions.insert(version["revision"].as_i64(), version.clone());
            }
            next = page["next"].as_i64();
        }
        reports.push((key.to_owned(), versions.into_values().collect()));
    }

    let mut paths = Vec::new();
    for prefix in PREFIXES {
        let list = get(
            member,
            &format!("keys/changes?prefix={prefix}&before={before}"),
        );
        for row in list["entries"].as_array().expect("a list") {
            let (first, last) = (&row["first_revision"], &row["last_revision"]);
            paths.push(format!(
                "keys/changes/entry?prefix={prefix}&revision={last}&revisions={first}-{last}"
            ));
        }
        reports.push((format!("changes of {prefix}"), list["entries"].clone()));
    }
    for (at, prefix) in revisions.iter().zip(PREFIXES.iter().cycle()) {
        paths.extend([
            format!("keys?prefix={prefix}&delimiter=/&revision={at}"),
            format!("keys/outline?prefix={prefix}&revision={at}"),
            format!("keys/search?prefix={prefix}&text=2&values=true&revision={at}"),
            format!("key?key={}&revision={at}", KEYS[*at as usize % KEYS.len()]),
        ]);
    }
    reports.extend(
        paths
            .into_iter()
            .map(|path| (path.clone(), get(member, &path))),
    );
    reports
}

#[tokio::test]
#[ignore = "slow tier"]
async fn backups_give_the_answers_of_a_store_that_was_never_compacted() {
    let (dir, rng) = (TestDir::new("past-model"), &mut seeded_rng());
    let member = start(&dir);
    member.run_ok(&["config", "set", r#"masked-prefixes=["/shop/secret"]"#]);

    let mut users = Vec::new();
    for user in ["ada", "bob"] {
        let files = member.issue(&dir.path().join(user), user, &["--all-keys"]);
        users.push(files.connect(member.address()).await.expect("connects"));
    }
    // No key is written often enough to count as constantly changing, which depends on the current time.
    for _ in 0..3 {
        for _ in 0..12 {
            write_at_random(&users, rng).await;
        }
        back_up(&member);
    }
    write_at_random(&users, rng).await;

    let last = revision(&member);
    member.run_ok(&["put", "last", "x"]);
    let revisions = Vec::from_iter((0..scaled(8)).map(|_| rng.i64(2..=last)));
    let expected = reports(&member, last, &revisions);

    member.run_ok(&["compaction", &(last + 1).to_string()]);
    let compacted = member.run_cli(&["get", "/other", "--rev", &last.to_string()]);
    assert!(text(&compacted).contains("compacted"));

    let actual = reports(&member, last, &revisions);
    assert_eq!(actual.len(), expected.len());
    for ((name, actual), (_, expected)) in actual.iter().zip(&expected) {
        assert_eq!(actual, expected, "{name}");
    }
}

#[test]
fn commands_continue_in_the_backups() {
    let dir = TestDir::new("past-commands");
    let member = start(&dir);
    member.run_ok(&["put", "/shop/mode", r#"{"mode": "safe"}"#]);
    member.run_ok(&["put", "/shop/kept", "1"]);
    back_up(&member);
    member.run_ok(&["put", "/shop/mode", "fast"]);
    member.run_ok(&["del", "/shop/kept"]);
    compact(&member);
    back_up(&member);

    let history = run(&member, "keys history /shop/kept").expect("is backed up");
    assert!(
        history.contains("deleted") && history.contains("created"),
        "{history}"
    );
    let version = run(&member, "keys history /shop/mode --revision 2");
    assert_eq!(version.expect("is backed up").trim(), "mode: safe");

    let changes = run(&member, "keys changes /shop/").expect("is backed up");
    assert!(changes.contains("2-5"), "{changes}");
    let earlier = json(&member, "keys changes /shop/ --until 1h");
    assert_eq!(earlier["entries"], Value::Array(Vec::new()));

    run(&member, "keys rollback --prefix /shop/ --undo 4-5 --yes").expect("is backed up");
    let values = member.run_ok(&["get", "--prefix", "/shop/", "--print-value-only"]);
    assert_eq!(values, "1\n{\"mode\": \"safe\"}\n");
    assert!(
        run(&member, "events")
            .expect("lists")
            .contains("backup opened")
    );

    // An application reads only the store's history.
    let files = member.issue(&dir.path().join("app"), "app", &["--prefix", "/shop/"]);
    let as_app = |args: &[&str]| {
        let mut command = Host::LOCAL.kvorum(args);
        command.arg(format!("--endpoints={}", member.url()));
        text(&output(command.args(files.flags())))
    };
    let denied = as_app(&["keys", "changes", "/shop/"]);
    assert!(
        denied.contains("An administrator may find") && !denied.contains("2-5"),
        "{denied}"
    );
    let denied = as_app(&["keys", "history", "/shop/mode", "--revision", "2"]);
    assert!(denied.contains("compacted"), "{denied}");
}

#[test]
fn concurrent_rollbacks_from_the_backups_all_succeed() {
    let member = start(&TestDir::new("past-concurrent"));
    for number in 0..6 {
        member.run_ok(&["put", &format!("/{number}/key"), "old"]);
    }
    member.run_ok(&["del", "--prefix", "/"]);
    compact(&member);
    back_up(&member);

    std::thread::scope(|scope| {
        for number in 0..6 {
            let member = &member;
            let line = format!(
                "keys rollback --prefix /{number}/ --revision {} --yes",
                number + 2
            );
            scope.spawn(move || run(member, &line).expect(&line));
        }
    });
    let values = member.run_ok(&["get", "--prefix", "/", "--print-value-only"]);
    assert_eq!(values, "old\n".repeat(6));
}

#[test]
#[ignore = "slow tier"]
fn missing_file_is_a_gap_and_older_changes_follow_it() {
    let dir = TestDir::new("past-gap");
    let mut member = start(&dir);
    for key in ["/shop/first", "/shop/lost", "/shop/third"] {
        member.run_ok(&["put", key, "x"]);
        back_up(&member);
    }
    compact(&member);
    back_up(&member);

    let state = get(&member, "backups/overview")["state"].clone();
    let folder = state["report"]["folder"].as_str().expect("a path");
    let mut files = fs::read_dir(folder).expect("exists").flatten();
    let lost = files.find(|file| file.file_name().to_string_lossy().contains("-changes-3-3-"));
    fs::remove_file(lost.expect("was saved").path()).expect("exists");

    // Until the member has noticed the loss, the search ends with an error.
    let changes = run(&member, "keys changes /shop/lost").expect("lists");
    assert!(
        changes.contains("could not be read") || changes.contains("are missing"),
        "{changes}"
    );

    member.restart();
    let changes = until(|| {
        let changes = run(&member, "keys changes /shop/")?;
        let has_gap = changes.contains("(revisions 3 to 3) are missing from the backups");
        has_gap.then(|| changes.clone()).ok_or(changes)
    });
    assert!(
        changes.contains("first") && changes.contains("third"),
        "{changes}"
    );
}

#[test]
fn without_backups_the_list_says_what_they_would_add() {
    let member = Member::plain(&TestDir::new("past-no-backups")).started();
    member.run_ok(&["put", "/shop/a", "1"]);
    compact(&member);

    let changes = run(&member, "keys changes /shop/").expect("lists");
    assert!(
        changes.contains("With backups") && changes.contains("backup setup"),
        "{changes}"
    );
}
