//! Random work of several users, checked against the four invariants of `kvorum-keys`. The model is every state that the
//! store has had, as read through etcd's API, and the real time of some of them.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Output;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::cli::{output, succeeded, text};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{delete, range};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::skip::{can_unshare_or_skip, program_or_skip};
use kvorum_tests::tls::Files;
use kvorum_tests::until::until;
use kvorum_types::Timestamp;
use serde_json::Value;

use crate::support::faketime::EXEC_UNDER_FAKETIME;

const FOLDER: &str = "/shop/";
const ORDERS: &str = "/shop/orders/";
const MASKED: &str = "/shop/secrets/default/token";
/// Part of every value of [`MASKED`].
const SECRET: &str = "classified";
/// Each key, and how it is printed.
const KEYS: [(&str, &str); 8] = [
    ("/shop/a", "/shop/a"),
    ("/shop/a ", "/shop/a␣"),
    ("/shop/a\n", "/shop/a\\n"),
    ("/shop/a\\n", "/shop/a\\\\n"),
    ("/shop/large", "/shop/large"),
    ("/shop/orders/1", "/shop/orders/1"),
    (MASKED, MASKED),
    ("/shop2/a", "/shop2/a"),
];
/// The default of `max-request-bytes`, less what a transaction adds.
const VALUE_BYTES_MAX: usize = 1536 * 1024 - 200;

type State = BTreeMap<String, Bytes>;

/// A state, and a time at which the store had it.
struct Mark {
    time: Timestamp,
    revision: i64,
    state: State,
}

struct EditedMember {
    member: Member,
    users: [Files; 2],
    rng: Rng,
}

impl EditedMember {
    async fn start() -> Self {
        let dir = TestDir::new("keys-model");
        let allowed = format!("--backup-allowed-paths={}", dir.path().display());
        let member = Member::with_ca(&dir, "a").flag(allowed).started();
        let users =
            ["ada", "bob"].map(|user| member.issue(&dir.path().join(user), user, &["--all-keys"]));
        member.run_ok(&["put", "/shop/orders/0", "paid"]);

        let [target, key] =
            ["backups", "recovery.key"].map(|name| dir.path().join(name).display().to_string());
        member.run_ok(&["backup", "setup", &target, "--recovery-key", &key]);

        let mut site = Self {
            member,
            users,
            rng: seeded_rng(),
        };
        site.back_up();
        site.work().await;
        site
    }

    fn back_up(&self) {
        until(|| succeeded(&self.member.run_cli(&["backup", "now"])));
    }

    async fn read(&self) -> (i64, State) {
        let rpc = self.users[0].connect(self.member.address()).await;
        let response = rpc
            .expect("connects")
            .call(range("/", "0"))
            .await
            .expect("the range succeeds");
        let pairs = response
            .kvs
            .into_iter()
            .map(|kv| (String::from_utf8_lossy(&kv.key).into_owned(), kv.value));
        (response.header.expect("a header").revision, pairs.collect())
    }

    /// `--at` counts whole seconds, so this waits for the start of one.
    async fn mark(&self) -> Mark {
        let (revision, state) = self.read().await;
        let time = Timestamp::from_unix_s((Timestamp::now().unix_ms() + 1200) / 1000);
        until(|| {
            (Timestamp::now().unix_ms() > time.unix_ms() + 200)
                .then_some(())
                .ok_or("too early")
        });
        Mark {
            time,
            revision,
            state,
        }
    }

    /// Returns one of a key's values, which differ in one byte or in white space.
    fn value(&mut self, key: &str) -> Bytes {
        let bytes = match key {
            MASKED => return format!("{SECRET}{}", self.rng.u8(..3)).into(),
            "/shop/large" => VALUE_BYTES_MAX,
            "/shop/a" => 13_000,
            _ => 11,
        };

        let mut value = b"port: 8080\n".repeat(bytes / 11);
        let position = value.len() - 1 - self.rng.usize(..value.len().min(2000));
        value[position] = b" \t\r\n1"[self.rng.usize(..5)];
        value.into()
    }

    /// Makes random changes, and checks that the list of changes has them, but no put that changed nothing.
    async fn work(&mut self) {
        let (start, mut state) = self.read().await;
        let mut changes = Vec::new();

        for _ in 0..10 {
            let user = &self.users[self.rng.usize(..2)];
            let rpc = user.connect(self.member.address()).await.expect("connects");
            let (key, _) = KEYS[self.rng.usize(..KEYS.len())];
            let repeats = if key == "/shop/large" || self.rng.u8(..3) > 0 {
                1
            } else {
                25
            };

            let kind = self.rng.u8(..5);
            for _ in 0..repeats {
                let value = match kind {
                    0 => None,
                    1 => state.get(key).cloned(),
                    _ => Some(self.value(key)),
                };
                let revision = write(&rpc, key, value.clone()).await;

                let is_change =
                    state.get(key) != value.as_ref() || key == MASKED && value.is_some();
                changes.extend((is_change && key.starts_with(FOLDER)).then_some((
                    key,
                    revision,
                    value.is_none(),
                )));
                state.remove(key);
                state.extend(value.map(|value| (key.to_owned(), value)));
            }
        }
        self.check_changes(start, &changes);
    }

    fn check_changes(&self, start: i64, changes: &[(&str, i64, bool)]) {
        let list = self
            .member
            .run_ok(&["keys", "changes", FOLDER, "--json", "--limit=1000"]);
        let list: Value = serde_json::from_str(&list).expect("JSON");
        let items = |value: &Value| value.as_array().expect("a list").clone();

        let mut listed: BTreeSet<&_> = BTreeSet::new();
        for entry in items(&list["entries"]) {
            let last = entry["last_revision"].as_i64().expect("a number");
            if last <= start {
                continue;
            }
            assert!(
                changes.iter().any(|(_, revision, _)| *revision == last),
                "no change: {entry}"
            );

            let path = format!("GET /admin/v1/keys/changes/entry?prefix={FOLDER}&revision={last}");
            let detail = self.member.admin(&path, None);
            assert!(!detail.text.contains(SECRET));
            let first = detail.body["entry"]["first_revision"]
                .as_i64()
                .expect("a number");
            let diffs = items(&detail.body["diffs"]);
            listed.extend(changes.iter().filter(|(key, revision, _)| {
                (first..=last).contains(revision)
                    && diffs.iter().any(|diff| diff["key"]["text"] == *key)
            }));
        }

        for change @ (key, revision, is_deletion) in changes {
            let is_in_row = items(&list["constant_keys"]).iter().any(|row| {
                let is_folded = !is_deletion && row["is_rewritten"] == false;
                row["key"]["text"] == *key
                    && (is_folded || row["unexamined_until"].as_i64() >= Some(*revision))
            });
            assert!(
                listed.contains(change) || is_in_row,
                "{change:?} is hidden: {list}"
            );
        }
    }

    /// Rolls back to a mark. That gives exactly its state, or fails without a write. Returns the command's output.
    async fn roll_back(&mut self, mark: &Mark, by_time: bool) -> Output {
        let point = if by_time {
            format!("--at={}", mark.time)
        } else {
            format!("--revision={}", mark.revision)
        };
        let mut args = vec![
            "keys", "rollback", "--prefix", FOLDER, &point, "--prune", "--yes",
        ];
        let keeps_orders = self.rng.bool();
        if keeps_orders {
            args.extend(["--exclude", ORDERS]);
        }

        let (start, before) = self.read().await;
        let output = self.member.run_cli(&args);
        let (end, after) = self.read().await;
        let printed = text(&output);
        assert!(!printed.contains(SECRET), "{printed}");
        if !output.status.success() {
            assert_eq!(start, end, "a failed rollback has written: {printed}");
            assert!(printed.contains("revision"), "no advice: {printed}");
            return output;
        }

        assert!(
            printed.contains(&format!("From revision {} of the", mark.revision)),
            "{printed}"
        );
        for (key, name) in KEYS {
            let is_requested =
                key.starts_with(FOLDER) && !(keeps_orders && key.starts_with(ORDERS));
            let expected = if is_requested { &mark.state } else { &before };
            assert!(
                after.get(key) == expected.get(key),
                "{key:?} is wrong: {printed}"
            );
            if key != MASKED {
                check_row(&printed, name, before.get(key), after.get(key));
            }
        }
        output
    }

    async fn must_roll_back(&mut self, mark: &Mark, by_time: bool) -> String {
        succeeded(&self.roll_back(mark, by_time).await).expect("nothing is in doubt")
    }
}

async fn write(rpc: &Rpc, key: &str, value: Option<Bytes>) -> i64 {
    let header = match value {
        Some(value) => {
            rpc.call(pb::PutRequest::new(key, value))
                .await
                .expect("puts")
                .header
        }
        None => rpc.call(delete(key)).await.expect("deletes").header,
    };
    header.expect("a header").revision
}

/// Checks that the preview has one row for a key if it differs, and that the row shows two different texts.
fn check_row(preview: &str, name: &str, before: Option<&Bytes>, after: Option<&Bytes>) {
    let rows: Vec<_> = preview
        .lines()
        .filter(|row| row.split_whitespace().nth(1) == Some(name))
        .collect();
    assert_eq!(
        rows.len(),
        usize::from(before != after),
        "{name}: {preview}"
    );

    if let Some(row) = rows.first().filter(|_| before.and(after).is_some()) {
        let (old, new) = row
            .trim_end_matches(", and more")
            .split_once(" -> ")
            .expect(row);
        assert!(
            !old.trim_end().ends_with(&format!("  {}", new.trim())),
            "{row}"
        );
    }
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn rollback_is_exact_before_and_after_a_compaction() {
    let mut site = EditedMember::start().await;

    for round in 0..scaled(4) {
        let mark = site.mark().await;
        site.work().await;

        let (revision, _) = site.read().await;
        let is_compacted = round % 4 >= 2 && revision > mark.revision;
        if is_compacted {
            site.back_up();
            site.member.run_ok(&["compaction", &revision.to_string()]);
        }

        let preview = site.must_roll_back(&mark, round % 2 == 0).await;
        assert_eq!(
            preview.contains("of the backups"),
            is_compacted,
            "{preview}"
        );
        assert!(preview.contains(", written 2"), "{preview}");
        site.work().await;
    }
}

#[tokio::test]
#[ignore = "slow tier"]
async fn time_resolves_only_in_the_timeline_of_a_restored_cluster() {
    let mut site = EditedMember::start().await;
    let good = site.mark().await;
    site.member.run_ok(&["del", "--prefix", FOLDER]);
    let ruined = site.mark().await;
    site.work().await;
    site.back_up();
    site.member.stop();

    let dir = site.member.dir().path().to_owned();
    site.member.data_dir = dir.join("restored");
    let revision = format!("--revision={}", good.revision);
    let mut restore = site.member.cli_with_settings(&[
        "restore",
        "--from=backups",
        "--original-is-gone",
        "--recovery-key=recovery.key",
        &revision,
    ]);
    succeeded(&output(restore.current_dir(dir))).expect("restores");
    site.member.start();

    // The new timeline may not have a snapshot yet.
    let early = site.mark().await;
    site.back_up();
    let restored = site.mark().await;
    site.work().await;

    site.must_roll_back(&restored, true).await;
    site.roll_back(&early, true).await;
    assert!(!site.roll_back(&ruined, true).await.status.success());
    site.must_roll_back(&good, false).await;
}

#[tokio::test]
#[ignore = "slow tier"]
async fn time_after_a_corrected_clock_is_not_guessed() {
    if program_or_skip("faketime").is_none() || !can_unshare_or_skip("mount namespaces", "-rm") {
        return;
    }
    let mut site = EditedMember::start().await;

    let ahead = [
        "unshare",
        "-rm",
        "sh",
        "-c",
        EXEC_UNDER_FAKETIME,
        "sh",
        "FAKETIME=+2h",
        "FAKETIME_DONT_FAKE_MONOTONIC=1",
    ];
    site.member.wrapper = ahead.map(str::to_owned).into();
    site.member.restart();
    site.work().await;
    site.member.wrapper.clear();
    site.member.restart();

    let mut marks = Vec::new();
    for _ in 0..2 {
        marks.push(site.mark().await);
        site.work().await;
    }
    for mark in &marks {
        let error = succeeded(&site.roll_back(mark, true).await).expect_err("the time is in doubt");
        assert!(
            error.contains(&format!(" {}", mark.revision)),
            "not a candidate: {error}"
        );
    }

    site.back_up();
    site.member
        .run_ok(&["compaction", &site.read().await.0.to_string()]);
    for mark in &marks {
        site.roll_back(mark, true).await;
        site.must_roll_back(mark, false).await;
    }
}
