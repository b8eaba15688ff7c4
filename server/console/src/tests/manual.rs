//! Manual: every page is served to every client, and its links lead somewhere.

use std::collections::BTreeSet;

use axum::http::StatusCode;

use super::login::ConsoleWithLogin;
use super::{ask, console};

const MANUAL: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../assets/manual");

/// Returns the addresses of all pages.
fn pages() -> Vec<String> {
    let entries = std::fs::read_dir(MANUAL).expect("the manual is in the repository");
    let names = entries.map(|entry| entry.expect("the directory is readable").file_name());
    let names = names.filter_map(|name| name.to_str()?.strip_suffix(".md").map(str::to_owned));
    let pages = names.map(|name| match name.as_str() {
        "index" => "/manual".to_owned(),
        name => format!("/manual/{name}"),
    });
    pages.collect()
}

async fn html(path: &str) -> String {
    let answer = ask(&console(), path, &[]).await;
    assert_eq!(answer.status, StatusCode::OK, "{path}");
    String::from_utf8(answer.body).expect("a page is UTF-8 text")
}

/// Returns the values of an attribute in a page.
fn values<'a>(page: &'a str, attribute: &str) -> Vec<&'a str> {
    let parts = page.split(attribute).skip(1);
    parts
        .filter_map(|part| part.strip_prefix("=\"")?.split('"').next())
        .collect()
}

#[tokio::test]
async fn every_page_is_served_without_login() {
    let console = ConsoleWithLogin::new().router;
    assert!(pages().len() > 5);
    for path in pages() {
        let answer = ask(&console, &path, &[("accept-encoding", "br")]).await;
        assert_eq!(answer.status, StatusCode::OK, "{path}");
        assert_eq!(answer.header("content-type"), "text/html; charset=utf-8");
        assert_eq!(answer.header("content-encoding"), "br");
        assert!(
            answer
                .header("content-security-policy")
                .starts_with("default-src 'none'")
        );

        let tag = answer.header("etag");
        let again = ask(&console, &path, &[("if-none-match", tag)]).await;
        assert_eq!(again.status, StatusCode::NOT_MODIFIED, "{path}");
    }
}

#[tokio::test]
async fn links_within_the_manual_lead_to_pages_and_headings() {
    let mut checked = BTreeSet::new();
    for from in pages() {
        let page = html(&from).await;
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
            let status = ask(&console(), path, &[]).await.status;
            assert_eq!(status, StatusCode::OK, "{from} links to {link}");

            if !id.is_empty() {
                assert!(
                    values(&html(path).await, " id").contains(&id),
                    "{from} links to {link}"
                );
            }
        }
    }
}

#[tokio::test]
async fn an_unknown_page_is_missing_and_lists_the_others() {
    for path in ["/manual/nothing", "/manual/a/b", "/manual/../x"] {
        let answer = ask(&console(), path, &[("if-none-match", "*")]).await;
        assert_eq!(answer.status, StatusCode::NOT_FOUND, "{path}");
        let page = String::from_utf8(answer.body).expect("a page is UTF-8 text");
        assert!(
            page.contains("no such page") && page.contains("href=\"/manual/install\""),
            "{path}"
        );
    }

    let page = ask(&console(), "/manuals", &[]).await;
    assert_eq!(
        page.status,
        StatusCode::OK,
        "other addresses are the console's"
    );
}
