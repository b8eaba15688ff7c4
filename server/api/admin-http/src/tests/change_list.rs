//! The list of changes under a prefix.

use futures_util::future::join_all;
use kvorum_admin_api::changes::{
    ChangeCheck, ChangeDetail, ChangeEntry, ChangeList, append_entries,
};
use kvorum_admin_api::plan::KeyPlan;
use kvorum_admin_api::{ByteString, KeyHistory};
use kvorum_member::{AuthInfo, MemberOptions};
use kvorum_proto::etcdserverpb as pb;
use serde_json::json;

use super::harness::{TestConsole, TestMember, member_options, wait_until};
use super::login::Browser;

async fn list(browser: &Browser<'_>, query: &str) -> ChangeList {
    browser
        .get(&format!("/admin/v1/keys/changes?{query}"))
        .await
        .json()
}

fn describe(entry: &ChangeEntry) -> String {
    let keys = entry.describe_keys(b"app/", |key| key.escape_ascii().to_string());
    let counts: Vec<_> = entry
        .counts()
        .map(|(keys, kind)| format!("{keys} {kind}"))
        .collect();
    format!("{}: {keys}: {}", entry.author.name(), counts.join(", "))
}

/// Writes a key as `ada`.
async fn create(browser: &mut Browser<'_>, key: &str) {
    let key = ByteString::new(key.as_bytes());
    let request = json!({"key": key, "value": ByteString::new(b"1"), "expected_revision": 0});
    browser.post("/admin/v1/key", request).await;
}

/// Deletes all keys under `app/` in one revision, and returns that.
async fn delete_folder(member: &TestMember) -> i64 {
    let all = pb::DeleteRangeRequest {
        key: "app/".into(),
        range_end: "app0".into(),
        ..Default::default()
    };
    let deletion = member.handle.delete_range(&AuthInfo::internal(), all).await;
    deletion.expect("it fits").header.expect("header").revision
}

#[tokio::test]
async fn entries_are_the_same_from_the_records_and_from_the_index() {
    let console = TestConsole::with_login(TestMember::start(member_options()).await);
    let (member, mut browser) = (&console.member, console.sign_up_ada().await);
    create(&mut browser, "app/a").await;
    create(&mut browser, "app/b").await;
    member.put("app/a", b"2").await;
    member.put("app/a", b"3").await;
    create(&mut browser, "app/c").await;
    member.delete("app/b").await;
    member.put("app/d", b"").await;

    // With many revisions, the index is used.
    for other_keys in [0, 300] {
        member.put_many("other/", other_keys).await;
        let whole = list(&browser, "prefix=app/").await;
        let entries: Vec<_> = whole.entries.iter().map(describe).collect();
        assert_eq!(
            entries,
            [
                "local: a, b, d: 1 changed, 1 added, 1 deleted",
                "ada: a, b, c: 3 added"
            ]
        );
        assert_eq!(
            list(&browser, "prefix=app/&author=ada").await.entries,
            whole.entries[1..]
        );

        // Each page ends inside an entry.
        let (mut joined, mut next) = (Vec::new(), Some(i64::MAX));
        while let Some(before) = next {
            let page = list(&browser, &format!("prefix=app/&limit=1&before={before}")).await;
            append_entries(&mut joined, page.entries);
            next = page.next;
        }
        let span =
            |entry: &ChangeEntry| (entry.first_revision, entry.last_revision, entry.key_count());
        assert!(
            joined.iter().map(span).eq([(4, 8, 3), (2, 6, 3)]),
            "{joined:?}"
        );
    }

    let detail: ChangeDetail = browser
        .get("/admin/v1/keys/changes/entry?prefix=app/&revision=8")
        .await
        .json();
    let values = detail.diffs.iter().map(|diff| {
        [&diff.before, &diff.after]
            .map(|value| value.as_ref().and_then(|value| value.start.text.as_deref()))
    });
    assert!(
        values.eq([[Some("1"), Some("3")], [Some("1"), None], [None, Some("")]]),
        "{detail:?}"
    );
}

#[tokio::test]
async fn busy_key_hides_no_deletion_author_or_single_change_and_is_rolled_back() {
    let console = TestConsole::with_login(TestMember::start(member_options()).await);
    let (member, mut browser) = (&console.member, console.sign_up_ada().await);
    for number in 0..30 {
        member.put("app/heartbeat", &[number]).await;
        member.put("job/value", b"good").await;
    }
    let key = ByteString::new(b"app/heartbeat");
    let request =
        json!({"key": key, "value": ByteString::new(b"by hand"), "expected_revision": 60});
    browser.post("/admin/v1/key", request).await;
    member.delete("app/heartbeat").await;
    for _ in 0..30 {
        member.put("job/value", b"bad").await;
    }

    let heartbeat = list(&browser, "prefix=app/").await;
    let newest = heartbeat
        .entries
        .iter()
        .take(2)
        .map(|entry| (entry.author.name(), entry.last_revision));
    assert!(newest.eq([("local", 63), ("ada", 62)]), "{heartbeat:?}");
    assert_eq!(
        heartbeat.constant_keys[0].describe_omitted(),
        "its regular updates are not listed"
    );

    let job = list(&browser, "prefix=job/").await;
    assert_eq!((job.entries[0].last_revision, job.constant_count), (64, 0));

    let rollback = json!({"key": ByteString::new(b"job/"), "is_prefix": true, "source": {"revision": 61}, "overwrite": true});
    let plan: KeyPlan = browser.post("/admin/v1/keys/plan", rollback).await.json();
    assert_eq!((plan.overwrite, plan.keys[0].obstacle), (1, None));
}

#[tokio::test]
async fn changes_are_charged_to_the_memory_pool() {
    const KEYS: u64 = 3000;

    let options = MemberOptions {
        pool_bytes: 16 << 20,
        ..member_options()
    };
    let console = TestConsole::with_login(TestMember::start(options).await);
    let (member, browser) = (&console.member, console.sign_up_ada().await);
    for folder in 0..KEYS / 1000 {
        member.put_many(&format!("app/{folder}/"), 1000).await;
    }
    let revision = delete_folder(member).await;
    let entry_path = format!("/admin/v1/keys/changes/entry?prefix=app/&revision={revision}");

    let reserve = || member.handle.memory().client().try_reserve_exact(256 << 10);
    let held = Vec::from_iter(std::iter::from_fn(reserve));
    let release = async {
        let pool = member.handle.memory();
        wait_until("a request waits", async || pool.waiting_requests() > 0).await;
        drop(held);
    };

    let (detail, page, ()) = tokio::join!(
        browser.get(&entry_path),
        list(&browser, "prefix=app/"),
        release
    );
    let detail: ChangeDetail = detail.json();
    assert_eq!([detail.entry.deleted, page.entries[0].deleted], [KEYS; 2]);
}

#[tokio::test]
async fn reports_name_fewer_keys_if_they_are_long() {
    let console = TestConsole::with_login(TestMember::start(member_options()).await);
    let (member, mut browser) = (&console.member, console.sign_up_ada().await);
    let key = |number: usize| format!("app/{number:020000}");

    // Keys with a lease that are written constantly, and then deleted at once.
    member.grant_lease(1, 600).await;
    for value in 0..20 {
        let keys = Vec::from_iter((0..30).map(key));
        let value = [value];
        join_all(keys.iter().map(|key| member.put_with_lease(key, &value, 1))).await;
    }
    let rollback = json!({"key": ByteString::new(b"app/"), "is_prefix": true, "source": {"revision": 1}, "prune": true});
    let plan: KeyPlan = browser.post("/admin/v1/keys/plan", rollback).await.json();
    assert_eq!((plan.leased, plan.leased_keys.len()), (30, 5));

    let page = list(&browser, "prefix=app/").await;
    assert_eq!((page.constant_count, page.constant_keys.len()), (30, 5));

    let path = format!("/admin/v1/key/history?key={}", key(0));
    let history: KeyHistory = browser.get(&path).await.json();
    assert_eq!((history.is_truncated, history.versions.len()), (true, 7));

    let revision = delete_folder(member).await;
    let path = format!("/admin/v1/keys/changes/entry?prefix=app/&revision={revision}");
    let detail: ChangeDetail = browser.get(&path).await.json();
    assert_eq!((detail.entry.deleted, detail.diffs.len()), (30, 7));
}

#[tokio::test]
async fn check_reports_only_changes_that_a_listing_shows() {
    let console = super::console().await;
    let (member, browser) = (&console.member, console.browser());
    let has_changed = async |query: &str| {
        let response = browser
            .get(&format!("/admin/v1/keys/changes/check?prefix=app/&{query}"))
            .await;
        response.json::<ChangeCheck>().has_changed
    };

    member.put("motd", b"other").await;
    assert!(!has_changed("after=9").await);
    assert!(has_changed("after=7").await);

    member.put("app/config/x", b"other").await;
    assert!(has_changed("after=9").await);
    assert!(!has_changed("after=9&shallow=true").await);
    member.delete("app/config/x").await;
    assert!(has_changed("after=9&shallow=true").await);
}
