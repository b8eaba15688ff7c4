//! Listing toolbar: prefix and search inputs, breadcrumbs, and the folder/flat view switch.

use leptos::ev::SubmitEvent;
use leptos::html::Input;
use leptos::prelude::*;
use leptos_router::NavigateOptions;
use leptos_router::hooks::use_navigate;

use super::KeysContext;
use super::search::SearchBox;
use crate::auth::use_auth;
use crate::components::{Breadcrumbs, LinkTab, LinkTabs};
use crate::keys_url::{KeysUrl, ancestors};
use crate::shortcuts::SEARCH_ID;
use crate::text::bytes;

#[component]
pub(super) fn Toolbar() -> impl IntoView {
    let context: KeysContext = expect_context();
    let bulk_href = move || {
        context.url.with(|url| {
            KeysUrl {
                bulk_actions: true,
                ..url.closed()
            }
            .href()
        })
    };

    view! {
        <div class="toolbar">
            <PrefixBox/>
            <LinkTabs label="View" choices=choices(context.url)/>
            <NewKey/>
        </div>
        <div class="toolbar">
            <SearchBox/>
            <a href=bulk_href class="button">"Bulk actions"</a>
        </div>
        <Breadcrumbs links=breadcrumbs(context.url)/>
    }
}

/// Link to the editor for a new key, shown to signed-in users.
#[component]
fn NewKey() -> impl IntoView {
    let context: KeysContext = expect_context();
    let current_user = use_auth().current_user();
    let href = move || context.url.with(|url| url.closed().editing().href());
    view! {
        <Show when=move || current_user.with(Option::is_some)>
            <a href=href class="button">"New key"</a>
        </Show>
    }
}

#[component]
fn PrefixBox() -> impl IntoView {
    let context: KeysContext = expect_context();
    let input = NodeRef::<Input>::new();
    let navigate = use_navigate();
    let submit = move |event: SubmitEvent| {
        event.prevent_default();
        let Some(input) = input.get_untracked() else {
            return;
        };
        let to = context
            .url
            .with_untracked(|url| url.under(input.value().as_bytes()));
        navigate(&to.href(), NavigateOptions::default());
    };

    // A binary prefix cannot be typed. It is displayed escaped, and the breadcrumbs still work.
    let text = Memo::new(move |_| {
        context
            .url
            .with(|url| match std::str::from_utf8(&url.prefix) {
                Ok(text) => text.to_owned(),
                Err(_) => bytes::escaped(&url.prefix),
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
