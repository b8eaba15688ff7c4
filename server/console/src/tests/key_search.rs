//! Searches, outlines and jumps through the router.

use kvorum_console_api::{KeyListing, KeyOutline, KeySearchPage, base64};

use super::memory_store::InMemoryStore;
use super::{ask, console, console_over, get, names, refused};

/// Asks for all parts of a search. Returns the matches, and the number of searched keys with their announced total.
async fn search(query: &str) -> (Vec<String>, u64, Option<u64>) {
    let console = console();
    let first = format!("/admin/v1/keys/search?{query}");
    let mut page: KeySearchPage = ask(&console, &first, &[]).await.json();
    let total = page.total;
    let mut searched = page.searched;
    let mut found = Vec::new();

    loop {
        let text = |row: &kvorum_console_api::KeySummary| {
            row.key.text.clone().expect("test keys are text")
        };
        found.extend(page.matches.iter().map(text));
        let Some(cursor) = page.next_cursor else {
            return (found, searched, total);
        };

        let next = format!("{first}&cursor={cursor}&revision={}", page.revision);
        page = ask(&console, &next, &[]).await.json();
        assert_eq!(page.total, None);
        searched += page.searched;
    }
}

#[tokio::test]
async fn a_search_says_how_much_is_left_to_do() {
    let found = |keys: &[&str]| keys.iter().map(|key| (*key).to_owned()).collect::<Vec<_>>();
    let all = (found(&["app/config/x", "app/config/y"]), 6, Some(6));
    assert_eq!(search("text=CONF").await, all);
    assert_eq!(search("text=conf&prefix=app/c").await, (all.0, 2, Some(2)));
    assert_eq!(search("text=hello").await.0, found(&[]));
    assert_eq!(search("text=HELLO&values=true").await.0, found(&["motd"]));

    for query in ["text=", &format!("text={}", "x".repeat(1025))] {
        let (status, body) = refused(&format!("/admin/v1/keys/search?{query}")).await;
        assert_eq!(status.as_u16(), 400);
        assert!(body.message.contains("1 to 1024"), "{}", body.message);
    }
}

#[tokio::test]
async fn every_line_is_reached_from_the_outline() {
    for delimiter in ["", "/"] {
        let keys = format!("/admin/v1/keys?delimiter={delimiter}");
        let all: KeyListing = get(&keys).await;
        let outline: KeyOutline = get(&keys.replace("keys?", "keys/outline?")).await;
        assert_eq!(outline.lines, (all.folders.len() + all.keys.len()) as u64);
        assert!(!outline.has_kubernetes);

        for skip in 0..all.keys.len() {
            let jump = format!("{keys}&cursor={}&skip={skip}", outline.marks[0]);
            let page: KeyListing = get(&jump).await;
            let (mut folders, mut rows) = names(&all);
            let hidden = skip.min(folders.len());
            folders.drain(..hidden);
            if delimiter.is_empty() {
                rows.drain(..skip);
                assert_eq!(names(&page), (folders, rows));
            }
        }
    }

    // A listing may begin at any key name, also at one that does not exist.
    let from = base64::encode_url(b"app/b0");
    let page: KeyListing = get(&format!("/admin/v1/keys?prefix=app/&cursor={from}")).await;
    assert_eq!(names(&page).1, ["app/config/x", "app/config/y"]);
}

#[tokio::test]
async fn keys_of_kubernetes_are_noticed_under_every_prefix_that_has_them() {
    let memory = InMemoryStore::with_some_keys();
    memory.put(b"/registry/pods/a", b"");
    let console = console_over(memory);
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
        let outline: KeyOutline = ask(&console, &path, &[]).await.json();
        assert_eq!(outline.has_kubernetes, expected, "{prefix}");
    }
}
