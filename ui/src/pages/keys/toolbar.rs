//! Listing toolbar: the breadcrumbs, the search input, and the folder/flat view switch.

use kvorum_ui_logic::keys_url::{KeysUrl, ancestors};
use leptos::prelude::*;

use super::KeysContext;
use super::search::SearchBox;
use crate::components::{Breadcrumbs, LinkTab, LinkTabs};

#[component]
pub(super) fn Toolbar() -> impl IntoView {
    let context: KeysContext = expect_context();
    let is_store = Memo::new(move |_| context.url.with(|url| url.backup.is_none()));
    let links = Memo::new(move |_| {
        context
            .url
            .with(|url| breadcrumbs(&url.prefix, |folder| url.under(folder).href()))
    });
    let choices = choices(context.url);

    view! {
        <div class="toolbar">
            <div class="prefix key-search"><Breadcrumbs links/><Show when=move || is_store.get()><SearchBox/></Show></div>
            <Show when=move || is_store.get()><LinkTabs label="View" choices/></Show>
        </div>
    }
}

/// Returns links to the parent folders.
pub(super) fn breadcrumbs(prefix: &[u8], href: impl Fn(&[u8]) -> String) -> Vec<(String, String)> {
    let mut links = vec![("All keys".to_owned(), href(b""))];
    links.extend(
        ancestors(prefix)
            .into_iter()
            .map(|(name, folder)| (name, href(&folder))),
    );
    links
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
