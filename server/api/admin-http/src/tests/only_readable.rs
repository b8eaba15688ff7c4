//! Reports under a prefix of which the user may read only a part.

use axum::http::StatusCode;
use kvorum_admin_api::changes::{ChangeCheck, ChangeDetail, ChangeList};
use kvorum_admin_api::{ByteString, KeyListing, KeyOutline, KeySearchPage};

use super::harness::{PASSWORD, TestConsole};

#[tokio::test]
async fn changes_are_found_behind_many_unreadable_ones() {
    let console = TestConsole::with_ada().await;
    console.member.add_user("bob", "motd").await;
    console.member.put_many("busy/", 300).await;
    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;

    let changes: ChangeList = bob
        .get("/admin/v1/keys/changes?only_readable=true")
        .await
        .json();
    let keys = changes.entries.iter().flat_map(|entry| &entry.keys);
    assert!(keys.map(ByteString::bytes).eq([b"motd"]));
}

#[tokio::test]
async fn history_requires_read_access_to_its_key() {
    let console = TestConsole::with_ada().await;
    console.member.add_user("bob", "motd").await;
    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;

    for (key, status) in [("motd", StatusCode::OK), ("app/", StatusCode::FORBIDDEN)] {
        for page in ["", "&before=100"] {
            let path = format!("/admin/v1/key/history?key={key}{page}");
            assert_eq!(bob.get(&path).await.status, status, "{path}");
        }
    }
}

#[tokio::test]
async fn reports_have_only_readable_keys() {
    let console = TestConsole::with_ada().await;
    console.member.add_user("bob", "app/config/").await;
    let mut bob = console.browser();
    bob.sign_in("bob", PASSWORD).await;

    let routes = [
        "keys?delimiter=/",
        "keys/outline?",
        "keys/search?text=app&values=true",
        "keys/changes?",
        "keys/changes/entry?revision=5",
        "keys/changes/check?after=5",
        "keys/export?",
    ];
    for route in routes {
        let path = format!("/admin/v1/{route}").replace('?', "?prefix=&");
        let strict = bob.get(path.trim_end_matches('&')).await;
        assert_eq!(strict.status, StatusCode::FORBIDDEN, "{route}");

        let path = format!("/admin/v1/{route}").replace('?', "?only_readable=true&prefix=zoo/&");
        let foreign = bob.get(path.trim_end_matches('&')).await;
        assert_eq!(foreign.status, StatusCode::FORBIDDEN, "{route}");
    }

    let [listing, outline, search, changes, entry, check, export] = routes.map(|route| {
        let path = format!("/admin/v1/{route}").replace('?', "?only_readable=true&");
        path.trim_end_matches('&').to_owned()
    });
    let listing: KeyListing = bob.get(&listing).await.json();
    assert_eq!((listing.count, listing.keys.len()), (2, 0));
    assert!(listing.folders.iter().map(|folder| folder.count).eq([2]));

    let outline: KeyOutline = bob.get(&outline).await.json();
    assert_eq!(outline.lines, 2);
    let search: KeySearchPage = bob.get(&search).await.json();
    assert_eq!(
        (search.matches.len(), search.searched, search.total),
        (2, 2, Some(2))
    );

    let changes: ChangeList = bob.get(&changes).await.json();
    assert!(
        changes
            .entries
            .iter()
            .map(|entry| entry.key_count())
            .eq([2])
    );
    let entry: ChangeDetail = bob.get(&entry).await.json();
    assert_eq!(entry.diffs.len(), 2);
    let check: ChangeCheck = bob.get(&check).await.json();
    assert!(!check.has_changed, "only other keys have changed");

    let export = bob.get(&export).await;
    assert_eq!(String::from_utf8_lossy(&export.body).lines().count(), 2);
}
