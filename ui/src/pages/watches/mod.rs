//! Watches page: what is watched, by whom, and who is behind, and a live tail of a key or prefix.

mod list;
mod table;
mod tail;
mod tail_stream;

use kvorum_admin_api::ByteString;
use kvorum_ui_logic::pages::watches::url::{TailRange, WatchesUrl};
use leptos::prelude::*;

use crate::auth::use_auth;
use crate::components::PageHeader;
use crate::query::use_query;
use list::WatchList;
use tail::LiveTail;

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
    let tail = move || {
        view! {
            <PageHeader view=Memo::new(|_| "/watches?tail=") help="Changes to a key or prefix, as they happen."/>
            <LiveTail url/>
        }
    };
    view! {
        <div class="page watches">
            {move || if is_tail.get() { tail().into_any() } else { view! { <WatchList/> }.into_any() }}
        </div>
    }
    .into_any()
}
