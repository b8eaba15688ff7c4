//! Watches page: who watches what and who is behind, and the live tail of a key or prefix.

mod address;
mod clients;
mod cluster;
mod panel;
mod tail;
mod tail_lines;
mod tail_stream;

use kvorum_console_api::ByteString;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{LinkTab, LinkTabs};
use crate::query::use_query;

use address::{TailRange, WatchesUrl};
use clients::Clients;
use tail::LiveTail;

#[component]
pub(crate) fn WatchesPage() -> impl IntoView {
    let query = use_query();
    // Watches of others name keys, so others see the changes of theirs only.
    let auth = use_auth();
    let sees_all = auth.reads_all();
    let address = Memo::new(move |_| {
        let mut address = query.with(|query| WatchesUrl::parse(|name| query.get(name)));
        if !sees_all && address.tail.is_none() {
            let readable = auth.readable();
            address.tail = Some(TailRange {
                name: readable.first().map(ByteString::bytes).unwrap_or_default(),
                is_key: false,
            });
        }
        address
    });

    let is_tail = Memo::new(move |_| address.with(|address| address.tail.is_some()));
    let opened = move || address.with(|address| address.client.is_some() && address.tail.is_none());
    view! {
        <div class="page watches" class:opened=opened>
            <header class="head">
                <h1 tabindex="-1">"Watches"</h1>
                <span class="spring"></span>
                {sees_all.then(|| view! { <LinkTabs label="View" choices=choices(is_tail)/> })}
            </header>
            {move || match is_tail.get() {
                true => view! { <LiveTail address/> }.into_any(),
                false => view! { <Clients address/> }.into_any(),
            }}
        </div>
    }
    .into_any()
}

fn choices(is_tail: Memo<bool>) -> Memo<Vec<LinkTab>> {
    Memo::new(move |_| {
        let tail = WatchesUrl::default().follow(TailRange::default());
        vec![
            LinkTab {
                label: "Clients",
                href: WatchesUrl::default().href(),
                chosen: !is_tail.get(),
            },
            LinkTab {
                label: "Live tail",
                href: tail.href(),
                chosen: is_tail.get(),
            },
        ]
    })
}
