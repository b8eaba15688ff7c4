//! Listing toolbar: the breadcrumbs, the search input, and the folder/flat view switch.

use kvorum_ui_logic::keys_url::{KeysUrl, ancestors};
use leptos::prelude::*;

use super::KeysContext;
use super::search::SearchBox;
use crate::components::{Breadcrumbs, LinkTab, LinkTabs};

#[component]
pub(super) fn Toolbar() -> impl IntoView {
    let context: KeysContext = expect_context();
    view! {
        <div class="toolbar">
            <div class="prefix key-search"><Breadcrumbs links=breadcrumbs(context.url)/><SearchBox/></div>
            <LinkTabs label="View" choices=choices(context.url)/>
        </div>
    }
}

/// Returns links to the parent folders.
fn breadcrumbs(url: Memo<KeysUrl>) -> Memo<Vec<(String, String)>> {
    Memo::new(move |_| {
        url.with(|url| {
            let mut links = vec![("All keys".to_owned(), url.under(b"").href())];
            let folders = ancestors(&url.prefix).into_iter();
            links.extend(folders.map(|(name, prefix)| (name, url.under(&prefix).href())));
            links
        })
    })
}

fn choices(url: Memo<KeysUrl>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        url.with(|url| {
            let to = |flat| {
                KeysUrl {
                    flat,
                    find: None,
                    ..url.first_page()
                }
                .href()
            };
            vec![
                LinkTab {
                    label: "Folders",
                    href: to(false),
                    selected: !url.flat,
                },
                LinkTab {
                    label: "Flat",
                    href: to(true),
                    selected: url.flat,
                },
            ]
        })
    })
}
