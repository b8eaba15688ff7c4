//! The manual is served without login, and its internal links resolve.

use std::collections::BTreeSet;

use axum::http::StatusCode;

use super::harness::TestConsole;
use super::{console, fetch};

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../../assets/manual");

/// Returns the paths of all pages.
fn pages() -> Vec<String> {
    let mut pages = Vec::new();
    let mut folders = vec![String::new()];
    while let Some(folder) = folders.pop() {
        let entries = std::fs::read_dir(format!("{MANUAL}{folder}"));
        for entry in entries.expect("the manual is in the repository") {
            let entry = entry.expect("the directory is readable");
            let name = format!("{folder}/{}", entry.file_name().display());
            match name.strip_suffix(".md") {
                Some("/index") => pages.push("/manual".to_owned()),
                Some(page) => pages.push(format!("/manual{page}")),
                None if entry.path().is_dir() => folders.push(name),
                None => {}
            }
        }
    }
    pages
}

async fn html(console: &TestConsole, path: &str) -> String {
    let response = fetch(console, path, &[]).await;
    assert_eq!(response.status, StatusCode::OK, "{path}");
    String::from_utf8(response.body).expect("a page is UTF-8 text")
}

/// Returns the values of an attribute in a page.
fn values<'a>(page: &'a str, attribute: &str) -> Vec<&'a str> {
    let parts = page.split(attribute).skip(1);
    parts
        .filter_map(|part| part.strip_prefix("=\"")?.split('"').next())
        .collect()
}

#[tokio::test]
async fn serves_every_page_without_login() {
    let console = TestConsole::before_setup().await;
    assert!(pages().len() > 5);
    for path in pages() {
        let response = fetch(&console, &path, &[]).await;
        assert_eq!(response.status, StatusCode::OK, "{path}");
        assert_eq!(response.header("content-type"), "text/html; charset=utf-8");
        assert!(
            response
                .header("content-security-policy")
                .starts_with("default-src 'none'")
        );

        let tag = response.header("etag");
        let again = fetch(&console, &path, &[("if-none-match", tag)]).await;
        assert_eq!(again.status, StatusCode::NOT_MODIFIED, "{path}");
    }
}

#[tokio::test]
async fn internal_links_resolve() {
    let console = console().await;
    let mut checked = BTreeSet::new();
    for from in pages() {
        let page = html(&console, &from).await;
        let links = values(&page, " href")
            .into_iter()
            .chain(values(&page, " src"));
        for link in links.filter(|link| !link.contains("://") && *link != "/") {
            let (path, id) = link.split_once('#').unwrap_or((link, ""));
            let path = if path.is_empty() { &from } else { path };
            if !checked.insert((path.to_owned(), id.to_owned())) {
                continue;
            }

            assert!(path.starts_with("/manual"), "{from} links to {link}");
            let status = fetch(&console, path, &[]).await.status;
            assert_eq!(status, StatusCode::OK, "{from} links to {link}");

            if !id.is_empty() {
                assert!(
                    values(&html(&console, path).await, " id").contains(&id),
                    "{from} links to {link}"
                );
            }
        }
    }
}

#[tokio::test]
async fn search_index_covers_every_page() {
    let console = TestConsole::before_setup().await;
    let index = html(&console, "/manual/search.tsv").await;
    let rows: Vec<Vec<&str>> = index
        .lines()
        .map(|line| line.split('\t').collect())
        .collect();
    assert!(rows.iter().all(|row| row.len() == 4));

    for path in pages().iter().filter(|path| *path != "/manual") {
        assert!(rows.iter().any(|row| row[0] == path.as_str()), "{path}");

        let page = html(&console, path).await;
        let ids = values(&page, " id");
        let prefix = format!("{path}#");
        for id in rows
            .iter()
            .filter_map(|row| row[0].strip_prefix(prefix.as_str()))
        {
            assert!(ids.contains(&id), "{prefix}{id}");
        }
    }

    let is_setting = |row: &Vec<&str>| {
        row[0].starts_with("/manual/settings#") && row[3].contains(" max-txn-ops 128 ")
    };
    assert!(rows.iter().any(is_setting), "table cells are indexed");
}

#[tokio::test]
async fn unknown_page_lists_available_pages() {
    let console = console().await;
    for path in ["/manual/nothing", "/manual/a/b", "/manual/../x"] {
        let response = fetch(&console, path, &[("if-none-match", "*")]).await;
        assert_eq!(response.status, StatusCode::NOT_FOUND, "{path}");
        let page = String::from_utf8(response.body).expect("a page is UTF-8 text");
        assert!(
            page.contains("no such page") && page.contains("href=\"/manual/install\""),
            "{path}"
        );
    }

    let page = fetch(&console, "/manuals", &[]).await;
    assert_eq!(
        page.status,
        StatusCode::OK,
        "other paths belong to the console"
    );
}
