//! Toolbar of the listing: prefix and search fields, parent folders, and the choice between folders and one list.

use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::KeysContext;
use super::search::SearchBox;
use crate::auth::use_auth;
use crate::components::{Crumbs, LinkTab, LinkTabs};
use crate::keys_url::{KeysUrl, ancestors};
use crate::shortcuts::SEARCH_ID;
use crate::text::bytes;

#[component]
pub(super) fn Toolbar() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let whole = move || {
        let whole = |address: &KeysUrl| KeysUrl {
            whole: true,
            ..address.closed()
        };
        shown.address.with(|address| whole(address).href())
    };

    view! {
        <div class="toolbar">
            <PrefixBox/>
            <LinkTabs label="View" choices=choices(shown.address)/>
            <NewKey/>
        </div>
        <div class="toolbar">
            <SearchBox/>
            <a href=whole class="button">"Bulk actions"</a>
        </div>
        <Crumbs links=folders_above(shown.address)/>
    }
}

/// Link to the editor for a new key, for clients that may create one.
#[component]
fn NewKey() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let who = use_auth().who();
    let href = move || shown.address.with(|it| it.closed().editing().href());
    view! {
        <Show when=move || who.with(Option::is_some)>
            <a href=href class="button">"New key"</a>
        </Show>
    }
}

#[component]
fn PrefixBox() -> impl IntoView {
    let shown: KeysContext = expect_context();
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let Some(input) = input.get_untracked() else {
            return;
        };
        let to = shown
            .address
            .with_untracked(|address| address.under(input.value().as_bytes()));
        navigate(&to.href(), NavigateOptions::default());
    };

    // Binary prefixes cannot be typed. The field shows them escaped, and the links to the parent folders work.
    let text = Memo::new(move |_| {
        shown
            .address
            .with(|address| match std::str::from_utf8(&address.prefix) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes::escaped(&address.prefix),
            })
    });

    view! {
        <form class="prefix" role="search" on:submit=submit>
            <label for=SEARCH_ID>"Prefix"</label>
            <input
                id=SEARCH_ID
                node_ref=input
                type="text"
                prop:value=text
                placeholder="all keys"
                autocomplete="off"
                spellcheck="false"
            />
            <kbd aria-hidden="true">"/"</kbd>
        </form>
    }
}

/// Returns links to the parent folders.
fn folders_above(address: Memo<KeysUrl>) -> Memo<Vec<(String, String)>> {
    Memo::new(move |_| {
        address.with(|address| {
            let mut links = vec![("All keys".to_owned(), address.under(b"").href())];
            let folders = ancestors(&address.prefix).into_iter();
            links.extend(folders.map(|(name, prefix)| (name, address.under(&prefix).href())));
            links
        })
    })
}

fn choices(address: Memo<KeysUrl>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        address.with(|address| {
            let to = |flat| {
                KeysUrl {
                    flat,
                    find: None,
                    ..address.first_page()
                }
                .href()
            };
            vec![
                LinkTab {
                    label: "Folders",
                    href: to(false),
                    chosen: !address.flat,
                },
                LinkTab {
                    label: "Flat",
                    href: to(true),
                    chosen: address.flat,
                },
            ]
        })
    })
}
