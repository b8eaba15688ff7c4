//! Watches page: active watches by client with their lag, and a live tail of a key or prefix.

mod clients;
mod cluster;
mod panel;
mod tail;
mod tail_lines;
mod tail_stream;
mod url;

use kvorum_admin_api::ByteString;
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::{LinkTab, LinkTabs};
use crate::query::use_query;

use clients::Clients;
use tail::LiveTail;
use url::{TailRange, WatchesUrl};

#[component]
pub(crate) fn WatchesPage() -> impl IntoView {
    let query = use_query();
    // The watch list reveals key names, so users without full read access get only the live tail.
    let auth = use_auth();
    let can_read_all = auth.can_read_all();
    let url = Memo::new(move |_| {
        let mut url = query.with(|query| WatchesUrl::parse(|name| query.get(name)));
        if !can_read_all && url.tail.is_none() {
            let readable = auth.readable();
            url.tail = Some(TailRange {
                name: readable.first().map(ByteString::bytes).unwrap_or_default(),
                is_key: false,
            });
        }
        url
    });

    let is_tail = Memo::new(move |_| url.with(|url| url.tail.is_some()));
    let opened = move || url.with(|url| url.client.is_some() && url.tail.is_none());
    view! {
        <div class="page watches" class:opened=opened>
            <header class="head">
                <h1 tabindex="-1">"Watches"</h1>
                <span class="spacer"></span>
                {can_read_all.then(|| view! { <LinkTabs label="View" choices=choices(is_tail)/> })}
            </header>
            {move || if is_tail.get() {
                view! { <LiveTail url/> }.into_any()
            } else {
                view! { <Clients url/> }.into_any()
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
                selected: !is_tail.get(),
            },
            LinkTab {
                label: "Live tail",
                href: tail.href(),
                selected: is_tail.get(),
            },
        ]
    })
}
