//! Search, outlines and seeking in listings.

use kvorum_admin_api::{ErrorCode, KeyListing, KeyOutline, KeySearchPage, RevisionTime, base64};
use kvorum_member::AuthInfo;
use kvorum_proto::etcdserverpb::CompactionRequest;

use super::harness::TestConsole;
use super::{console, fetch, get, get_error, names};

/// Fetches all pages of a search. Returns the matches, the number of searched keys, and the announced total.
async fn search(console: &TestConsole, query: &str) -> (Vec<String>, u64, Option<u64>) {
    let first = format!("/admin/v1/keys/search?{query}");
    let mut page: KeySearchPage = fetch(console, &first, &[]).await.json();
    let total = page.total;
    let mut searched = page.searched;
    let mut found = Vec::new();

    loop {
        let text =
            |row: &kvorum_admin_api::KeySummary| row.key.text.clone().expect("test keys are text");
        found.extend(page.matches.iter().map(text));
        let Some(cursor) = page.next_cursor else {
            return (found, searched, total);
        };

        let next = format!("{first}&cursor={cursor}&revision={}", page.revision);
        page = fetch(console, &next, &[]).await.json();
        assert_eq!(page.total, None);
        searched += page.searched;
    }
}

#[tokio::test]
async fn search_reports_matches_and_progress() {
    let console = console().await;
    let found = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
    let all = (found(&["app/config/x", "app/config/y"]), 6, Some(6));
    assert_eq!(search(&console, "text=CONF").await, all);
    assert_eq!(
        search(&console, "text=conf&prefix=app/c").await,
        (all.0, 2, Some(2))
    );
    assert_eq!(search(&console, "text=hello").await.0, found(&[]));
    assert_eq!(
        search(&console, "text=HELLO&values=true").await.0,
        found(&["motd"])
    );

    // More matches than fit on one page.
    console.member.put_many("many/", 150).await;
    let (matches, searched, total) = search(&console, "text=many").await;
    assert_eq!((matches.len(), searched, total), (150, 156, Some(156)));

    for query in ["text=", &format!("text={}", "x".repeat(1025))] {
        let (status, body) = get_error(&console, &format!("/admin/v1/keys/search?{query}")).await;
        assert_eq!(status.as_u16(), 400);
        assert!(body.message.contains("1 to 1024"), "{}", body.message);
    }
}

#[tokio::test]
async fn outline_cursors_reach_every_entry() {
    let console = console().await;
    for delimiter in ["", "/"] {
        let keys = format!("/admin/v1/keys?delimiter={delimiter}");
        let all: KeyListing = get(&console, &keys).await;
        let outline: KeyOutline = get(&console, &keys.replace("keys?", "keys/outline?")).await;
        assert_eq!(outline.lines, (all.folders.len() + all.keys.len()) as u64);
        assert!(!outline.has_kubernetes);

        for skip in 0..all.keys.len() {
            let jump = format!("{keys}&cursor={}&skip={skip}", outline.cursors[0]);
            let page: KeyListing = get(&console, &jump).await;
            let (mut folders, mut rows) = names(&all);
            let hidden = skip.min(folders.len());
            folders.drain(..hidden);
            if delimiter.is_empty() {
                rows.drain(..skip);
                assert_eq!(names(&page), (folders, rows));
            }
        }
    }

    // A listing may start at any key, even one that does not exist.
    let from = base64::encode_url(b"app/b0");
    let page: KeyListing = get(
        &console,
        &format!("/admin/v1/keys?prefix=app/&cursor={from}"),
    )
    .await;
    assert_eq!(names(&page).1, ["app/config/x", "app/config/y"]);
}

#[tokio::test]
async fn outline_detects_kubernetes_keys() {
    let console = console().await;
    console.member.put("/registry/pods/a", b"").await;
    for (prefix, expected) in [
        ("", true),
        ("/", true),
        ("/reg", true),
        ("/registry/pods/", true),
        ("/registry/none/", false),
        ("/registryx", false),
        ("app/", false),
    ] {
        let path = format!("/admin/v1/keys/outline?prefix={prefix}");
        let outline: KeyOutline = fetch(&console, &path, &[]).await.json();
        assert_eq!(outline.has_kubernetes, expected, "{prefix}");
    }
}

#[tokio::test]
async fn revision_lookup_explains_unreadable_revisions() {
    let console = console().await;
    let request = CompactionRequest {
        revision: 5,
        physical: true,
    };
    let compacted = console
        .member
        .handle
        .compact(&AuthInfo::internal(), request)
        .await;
    compacted.expect("the revision exists");

    let found: RevisionTime = get(&console, "/admin/v1/keys/revision?revision=5").await;
    assert_eq!(found.revision, 5);
    for (query, code, text) in [
        (
            "revision=4",
            ErrorCode::Compacted,
            "oldest available revision is 5",
        ),
        (
            "revision=10",
            ErrorCode::FutureRevision,
            "latest revision is 9",
        ),
        ("unix_s=4000000000", ErrorCode::NotFound, "in the future"),
        ("", ErrorCode::Unprocessable, "either"),
    ] {
        let (_, body) = get_error(&console, &format!("/admin/v1/keys/revision?{query}")).await;
        assert_eq!(body.code, code);
        assert!(body.message.contains(text), "{}", body.message);
    }
}
