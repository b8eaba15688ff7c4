//! Rollback and rename. The truth that they are checked against is read through etcd's API.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use kvorum_admin_api::changes::{ChangeDetail, ChangeList};
use kvorum_admin_api::plan::{KeyPlan, Obstacle};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, ErrorCode, KeyHistory, base64};
use kvorum_member::{AuthInfo, MemberOptions};
use kvorum_proto::authpb::{Permission, permission};
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{RoleGrant, auth_op};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::requests::{op, put, txn};
use prost::Message as _;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::TestResponse;
use super::bulk_changes::finished;
use super::harness::{PASSWORD, TestConsole, TestMember, member_options};
use super::login::{Browser, assert_error};

const PLAN: &str = "/admin/v1/keys/plan";
/// So small that some of the random plans need several transactions.
const TXN_OPS_MAX: usize = 4;
const LEASE: i64 = 1;
/// Part of every masked value, and of every key that `eve` may not read. Its length is a multiple of three, so that the
/// base64 of a value that starts with it starts with its base64.
const CONFIDENTIAL: &str = "classified12";

/// All keys of the store.
type Keys = BTreeMap<String, KeyValue>;

/// Starts a console on which `eve` may read and write only `/app/`.
async fn console() -> TestConsole {
    let options = MemberOptions {
        max_txn_ops: TXN_OPS_MAX,
        ..member_options()
    };
    let member = TestMember::start(options).await;
    member.add_user("eve", "/app/").await;
    member.enable_auth().await;
    member.grant_lease(LEASE, 3600).await;
    TestConsole::with_login(member)
}

async fn eve(console: &TestConsole) -> Browser<'_> {
    let mut browser = console.browser();
    browser.sign_in("eve", PASSWORD).await;
    browser
}

/// Returns the revision and the keys.
async fn read_all(member: &TestMember) -> (i64, Keys) {
    let request = pb::RangeRequest {
        key: vec![0].into(),
        range_end: vec![0].into(),
        ..Default::default()
    };
    let response = member
        .handle
        .range(&AuthInfo::internal(), request)
        .await
        .expect("the range succeeds");

    let pairs = response
        .kvs
        .iter()
        .map(|kv| KeyValue::decode(kv.clone()).expect("a pair"))
        .map(|kv| (String::from_utf8(kv.key.to_vec()).expect("text"), kv));
    (response.revision, pairs.collect())
}

fn name(key: &str) -> ByteString {
    ByteString::new(key.as_bytes())
}

fn rollback(folder: &str, revision: i64) -> Value {
    json!({"key": name(folder), "is_prefix": true, "source": {"revision": revision}, "overwrite": true, "prune": true})
}

/// Parses a successful response, which must disclose nothing.
fn discreet<T: DeserializeOwned>(response: &TestResponse) -> T {
    let text = String::from_utf8_lossy(&response.body);
    assert_eq!(response.status, StatusCode::OK, "{text}");
    let encoded = base64::encode(CONFIDENTIAL.as_bytes());
    assert!(
        !text.contains(CONFIDENTIAL) && !text.contains(&encoded),
        "{text}"
    );
    response.json()
}

async fn apply(
    browser: &mut Browser<'_>,
    request: &Value,
    plan: &KeyPlan,
    exclude: &[ByteString],
) -> BulkChange {
    let request =
        json!({"plan": request, "expected_revision": plan.expected_revision, "exclude": exclude});
    let _: BulkChange = discreet(&browser.post("/admin/v1/keys/apply", request).await);
    finished(browser).await
}

/// Makes up to `count` random changes in and around a folder. Returns the keys that have changed.
async fn change_randomly(
    member: &TestMember,
    random: &mut Rng,
    folder: &str,
    count: u64,
) -> BTreeSet<String> {
    let mut changed = BTreeSet::new();
    for _ in 0..count {
        let (mut value, number) = (random.u64(..3).to_string(), random.u64(..3));
        let key = match random.u64(..8) {
            0 => format!("/private/{CONFIDENTIAL}/{number}"),
            // The keys just before and after the folder's range.
            1 => folder.trim_end_matches('/').to_owned() + ["", ".", "0"][number as usize],
            2 => {
                value.insert_str(0, CONFIDENTIAL);
                format!("{folder}secrets/default/{number}")
            }
            other => format!(
                "{folder}{}{number}",
                ["", "sub/", "\u{7f}"][other as usize % 3]
            ),
        };

        let before = member.handle.store().look_up(|index| index.current());
        match random.u64(..10) {
            0 => member.put_with_lease(&key, value.as_bytes(), LEASE).await,
            1..=3 => member.delete(&key).await,
            _ => member.put(&key, value.as_bytes()).await,
        }
        changed.extend(
            (member.handle.store().look_up(|index| index.current()) > before).then_some(key),
        );
    }
    changed
}

/// Returns the keys in all entries under a folder.
async fn listed_keys(browser: &Browser<'_>, folder: &str) -> BTreeSet<String> {
    let mut keys = Vec::new();
    let mut before = Some(i64::MAX);
    while let Some(revision) = before {
        let path = format!("/admin/v1/keys/changes?prefix={folder}&limit=1&before={revision}");
        let page: ChangeList = discreet(&browser.get(&path).await);
        keys.extend(page.constant_keys.into_iter().map(|constant| constant.key));
        before = page.next;

        for entry in page.entries {
            let path = format!(
                "/admin/v1/keys/changes/entry?prefix={folder}&revision={}",
                entry.last_revision
            );
            let detail: ChangeDetail = discreet(&browser.get(&path).await);
            keys.extend(detail.diffs.into_iter().map(|diff| diff.key));
        }
    }
    keys.into_iter()
        .map(|key| key.text.expect("text"))
        .collect()
}

/// Changes a new folder, rolls it back while another client writes, and undoes that. Returns what kind of rollback it was.
async fn roll_back_randomly(console: &TestConsole, random: &mut Rng, folder: &str) -> &'static str {
    let (member, mut browser) = (&console.member, eve(console).await);
    let mut changed = change_randomly(member, random, folder, 10).await;
    let (past, earlier) = read_all(member).await;
    let count = random.u64(..20);
    changed.extend(change_randomly(member, random, folder, count).await);
    changed.retain(|key| key.starts_with(folder));
    assert_eq!(listed_keys(&browser, folder).await, changed);

    let (_, previewed) = read_all(member).await;
    let request = rollback(folder, past);
    let plan: KeyPlan = discreet(&browser.post(PLAN, request.clone()).await);
    let planned = plan.keys.iter().map(|key| key.diff.key.clone());
    let (excluded, selected): (Vec<_>, Vec<_>) = planned.partition(|_| random.u64(..6) == 0);
    let count = random.u64(..4);
    let concurrent = change_randomly(member, random, folder, count).await;

    let (start, before) = read_all(member).await;
    let ended = apply(&mut browser, &request, &plan, &excluded).await;
    let (end, after) = read_all(member).await;

    let is_atomic = plan.select(&excluded).is_atomic;
    let conflicts = concurrent
        .iter()
        .filter(|key| selected.contains(&name(key)))
        .count() as u64;
    assert_eq!(
        (ended.skipped, ended.conflicts.len() as u64),
        (conflicts, conflicts),
        "{ended:?}"
    );
    if is_atomic && conflicts > 0 {
        assert_eq!((ended.state, end), (BulkChangeState::Failed, start));
        return "rejected";
    }
    assert_eq!(
        ended.state == BulkChangeState::Done,
        conflicts == 0,
        "{ended:?}"
    );
    assert!(
        !is_atomic || end <= start + 1,
        "one transaction was promised"
    );

    let value = |keys: &Keys, key: &str| keys.get(key).map(|kv| (kv.value.clone(), kv.lease));
    for key in earlier.keys().chain(before.keys()).chain(after.keys()) {
        let is_leased = [&earlier, &previewed]
            .iter()
            .any(|keys| keys.get(key).is_some_and(|kv| kv.lease != 0));
        if !key.starts_with(folder)
            || is_leased
            || concurrent.contains(key)
            || excluded.contains(&name(key))
        {
            assert_eq!(after.get(key), before.get(key), "{key} was touched");
        } else {
            assert_eq!(
                value(&after, key),
                value(&earlier, key),
                "{key} was not rolled back"
            );
        }
    }

    let undo = rollback(folder, start);
    let plan: KeyPlan = discreet(&browser.post(PLAN, undo.clone()).await);
    apply(&mut browser, &undo, &plan, &[]).await;
    let (_, undone) = read_all(member).await;
    assert!(
        before
            .keys()
            .chain(undone.keys())
            .all(|key| value(&undone, key) == value(&before, key))
    );

    match (is_atomic, conflicts) {
        (true, _) => "atomic",
        (false, 0) => "in batches",
        (false, _) => "in batches, with skipped keys",
    }
}

#[tokio::test]
async fn rollback_restores_the_folder_and_nothing_else() {
    let console = console().await;
    let mut random = seeded_rng();

    // Some seeds need more rounds to reach every kind of rollback.
    let mut kinds = BTreeSet::new();
    let mut round = 0;
    while round < scaled(40) || kinds.len() < 4 {
        assert!(round < scaled(400), "only these occurred: {kinds:?}");
        let folder = format!("/app/{round:04}/");
        kinds.insert(roll_back_randomly(&console, &mut random, &folder).await);
        round += 1;
    }
}

#[tokio::test]
async fn skipped_key_costs_no_log_entry() {
    const KEYS: u64 = 5 * TXN_OPS_MAX as u64;
    let console = console().await;
    let (member, mut browser) = (&console.member, eve(&console).await);
    let put_all = async |value: &[u8]| {
        for number in 0..KEYS {
            member.put(&format!("/app/{number}"), value).await;
        }
    };

    put_all(b"old").await;
    let request = rollback("/app/", member.handle.status().revision);
    put_all(b"previewed").await;
    let plan: KeyPlan = discreet(&browser.post(PLAN, request.clone()).await);
    put_all(b"concurrent").await;

    let before = member.handle.status().applied;
    let ended = apply(&mut browser, &request, &plan, &[]).await;
    let entries = member.handle.status().applied - before;

    assert_eq!(ended.skipped, KEYS);
    assert!(entries < KEYS, "{entries} entries");
}

#[tokio::test]
async fn plan_needs_the_permissions_of_its_reads_and_writes() {
    let console = console().await;
    let member = &console.member;
    let read_only = RoleGrant {
        role: "eve-role".into(),
        permission: Some(Permission {
            perm_type: permission::Type::Read.into(),
            key: "/apple".into(),
            range_end: "/applf".into(),
        }),
    };
    member
        .change_auth(auth_op::Op::RoleGrantPermission(read_only))
        .await;
    member.put("/private/a", b"1").await;
    member.put("/apple/a", b"1").await;
    let mut browser = eve(&console).await;

    // Whether a key exists makes no difference to the response.
    for prefix in ["", "/private/", "/missing/", "/app"] {
        for route in ["?", "/entry?revision=2&", "/check?after=1&"] {
            let response = browser
                .get(&format!("/admin/v1/keys/changes{route}prefix={prefix}"))
                .await;
            assert_error(&response, ErrorCode::Forbidden, "permission denied");
        }
        let copy =
            json!({"key": name("/app/b/"), "is_prefix": true, "source": {"copy": name(prefix)}});
        for request in [rollback(prefix, 1), copy] {
            assert_error(
                &browser.post(PLAN, request).await,
                ErrorCode::Forbidden,
                "permission denied",
            );
        }
    }
    let backup =
        json!({"key": name("/app/"), "is_prefix": true, "source": {"backup": "timeline-1"}});
    assert_error(
        &browser.post(PLAN, backup).await,
        ErrorCode::Forbidden,
        "root role",
    );

    let rename =
        json!({"key": name("/app/"), "is_prefix": true, "source": {"rename": name("/apple/")}});
    for request in [rollback("/apple/", 1), rename] {
        let plan: KeyPlan = discreet(&browser.post(PLAN, request.clone()).await);
        assert_eq!(plan.keys[0].obstacle, Some(Obstacle::PermissionDenied));
        let ended = apply(&mut browser, &request, &plan, &[]).await;
        assert!(ended.error.contains("permission denied"), "{ended:?}");
    }
    assert_eq!(read_all(member).await.0, 3);
}

#[tokio::test]
async fn rollback_to_a_compacted_revision_deletes_nothing() {
    let console = console().await;
    let mut browser = eve(&console).await;
    for value in [b"1", b"2", b"3"] {
        console.member.put("/app/a", value).await;
    }
    let request = rollback("/app/", 2);
    let plan: KeyPlan = discreet(&browser.post(PLAN, request.clone()).await);

    let compaction = pb::CompactionRequest {
        revision: 4,
        physical: true,
    };
    let compacted = console
        .member
        .handle
        .compact(&AuthInfo::internal(), compaction)
        .await;
    compacted.expect("the revision exists");

    let ended = apply(&mut browser, &request, &plan, &[]).await;
    assert!(ended.error.contains("compacted"), "{ended:?}");
    assert_error(
        &browser.post(PLAN, request).await,
        ErrorCode::Compacted,
        "compacted",
    );
    assert_eq!(read_all(&console.member).await.0, 4);
}

#[tokio::test]
async fn rename_moves_each_key_in_one_transaction() {
    let console = console().await;
    let (member, mut browser) = (&console.member, eve(&console).await);
    member.put_many("/app/old/", 7).await;
    member.put_with_lease("/app/old/lock", b"", LEASE).await;
    member.put("/app/new/0001", b"taken").await;

    let rename =
        |to| json!({"key": name(to), "is_prefix": true, "source": {"rename": name("/app/old/")}});
    let nested = browser.post(PLAN, rename("/app/old/inner/")).await;
    assert_error(&nested, ErrorCode::Unprocessable, "contains the other");

    let request = rename("/app/new/");
    let plan: KeyPlan = discreet(&browser.post(PLAN, request.clone()).await);
    assert_eq!((plan.create, plan.keep, plan.leased), (6, 1, 1));
    member.put("/app/old/0004", b"newer").await;
    assert_eq!(apply(&mut browser, &request, &plan, &[]).await.skipped, 1);

    let (_, keys) = read_all(member).await;
    let old = keys.keys().filter_map(|key| key.strip_prefix("/app/old/"));
    assert!(old.eq(["0001", "0004", "lock"]), "{keys:?}");
    assert_eq!(
        (keys.len(), &keys["/app/new/0001"].value[..]),
        (9, &b"taken"[..])
    );
    for (key, kv) in keys
        .iter()
        .filter(|(key, kv)| key.contains("new") && kv.value.is_empty())
    {
        let deleted = member
            .handle
            .store()
            .look_up(|index| index.last_change(key.replace("new", "old").as_bytes(), i64::MAX));
        assert_eq!(deleted, Some(kv.mod_revision));
    }
}

#[tokio::test]
async fn guess_of_a_masked_value_is_not_confirmed() {
    const KEY: &str = "/app/secrets/default/pin";
    let console = console().await;
    let mut browser = eve(&console).await;
    for _ in 0..2 {
        console.member.put(KEY, CONFIDENTIAL.as_bytes()).await;
    }

    let plan: KeyPlan = discreet(&browser.post(PLAN, rollback("/app/", 2)).await);
    assert_eq!((plan.overwrite, plan.unchanged), (1, 0));
    let list: ChangeList = discreet(&browser.get("/admin/v1/keys/changes?prefix=/app/").await);
    assert_eq!(list.entries[0].last_revision, 3);
    let history: KeyHistory = discreet(
        &browser
            .get(&format!("/admin/v1/key/history?key={KEY}"))
            .await,
    );
    assert_eq!(history.versions[0].difference, None);
}

#[tokio::test]
async fn entry_names_no_unreadable_key_of_its_transactions() {
    let console = console().await;
    let keys = ["/app/a".to_owned(), format!("/private/{CONFIDENTIAL}")];
    let request = txn(keys.iter().map(|key| op(put(key, "1"))).collect());
    let written = console
        .member
        .handle
        .txn(&AuthInfo::internal(), request)
        .await;
    written.expect("the write succeeds");

    let path = "/admin/v1/keys/changes/entry?prefix=/app/&revision=2";
    let detail: ChangeDetail = discreet(&eve(&console).await.get(path).await);
    assert!(
        detail
            .undo_obstacle()
            .is_some_and(|reason| reason.contains("may not read"))
    );
}
