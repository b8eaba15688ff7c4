//! Clients that watch, those that are behind first.

use kvorum_console_api::format;
use leptos::prelude::*;

use super::address::{WatchesUrl, client_id};
use super::cluster::{ClientWatches, ClusterWatches};
use super::panel::ClientPanel;
use crate::api;
use crate::components::{Answered, ConfirmContext, ConfirmDialog, EmptyView, MissingMembers};
use crate::last_answer::{self, use_repeated_value};
use crate::polling::repeat_while_open;
use crate::shortcuts::EscapeTarget;
use crate::text::client_name::describe_client;

/// Time between two requests, milliseconds.
const EVERY_MS: u32 = 2000;

#[component]
pub(super) fn Clients(address: Memo<WatchesUrl>) -> impl IntoView {
    let again = RwSignal::new(0);
    let state = use_repeated_value(Memo::new(|_| ()), again, |()| api::watches());
    repeat_while_open(again, EVERY_MS);
    let status = last_answer::status(state);
    let answer = last_answer::answer(state);
    let cluster = Memo::new(move |before: Option<&Option<ClusterWatches>>| {
        let before = before.and_then(Option::as_ref);
        let answer = answer.get();
        answer.map(|reports| ClusterWatches::merge(&reports, before))
    });

    let asking = ConfirmContext::provide();
    close_on_esc(address);
    view! {
        <Answered status again lines=6><ClusterView cluster address/></Answered>
        <ConfirmDialog asking again/>
    }
    .into_any()
}

/// Closes the opened client on Esc.
fn close_on_esc(address: Memo<WatchesUrl>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = address.with(|address| address.client.is_some());
        dismiss.0.set(is_open.then(|| WatchesUrl::default().href()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

#[component]
fn ClusterView(cluster: Memo<Option<ClusterWatches>>, address: Memo<WatchesUrl>) -> impl IntoView {
    // The value is there as long as this component.
    let read = move |summary: fn(&ClusterWatches) -> String| {
        cluster.with(|cluster| cluster.as_ref().map(summary))
    };
    let level = move || {
        let late = cluster.with(|cluster| cluster.as_ref().map_or(0, |it| it.late));
        if late > 0 { "warning" } else { "good" }
    };
    let missing = Memo::new(move |_| {
        cluster.with(|it| it.as_ref().map_or_else(Vec::new, |it| it.missing.clone()))
    });
    let is_empty =
        Memo::new(move |_| cluster.with(|it| it.as_ref().is_some_and(|it| it.clients.is_empty())));

    let opened = Memo::new(move |_| address.with(|address| address.client.clone()));
    let list = move || {
        if is_empty.get() {
            view! { <NoWatches/> }.into_any()
        } else {
            view! {
            <p class="sum" data-level=level><i class="dot"></i>{move || read(ClusterWatches::summary)}</p>
            <ClientTable cluster opened/>
        }
        .into_any()
        }
    };

    let panel = move || {
        let id = opened.get();
        id.map(|id| view! { <ClientPanel cluster id/> })
    };

    view! {
        <MissingMembers missing/>
        <div class="columns">
            <section class="browser" aria-label="Clients">
                {list}
            </section>
            {panel}
        </div>
    }
    .into_any()
}

#[component]
fn NoWatches() -> impl IntoView {
    view! {
        <EmptyView
            title="Nobody watches"
            text="Clients that wait for changes of keys appear here."
        />
    }
}

#[component]
fn ClientTable(
    cluster: Memo<Option<ClusterWatches>>,
    opened: Memo<Option<String>>,
) -> impl IntoView {
    let rows = move || {
        let opened = opened.get();
        cluster.with(|cluster| {
            let clients = cluster.iter().flat_map(|cluster| &cluster.clients);
            clients
                .map(|client| row(client, opened.as_deref()))
                .collect_view()
        })
    };
    view! {
        <div class="card listing">
            <table>
                <thead>
                    <tr>
                        <th scope="col">"Client"</th>
                        <th scope="col" class="number">"Watches"</th>
                        <th scope="col" class="number">"Behind"</th>
                        <th scope="col" class="number roomy">"Events/s"</th>
                    </tr>
                </thead>
                <tbody>{rows}</tbody>
            </table>
        </div>
    }
    .into_any()
}

fn row(client: &ClientWatches, opened: Option<&str>) -> AnyView {
    let totals = &client.totals;
    let (name, rest) = describe_client(&totals.client);
    let is_open = opened == Some(&client_id(&totals.client));
    let opens_many = client.opens_many().then(|| {
        let opened = format::count(totals.opened_last_minute);
        view! { <em class="badge" data-level="warning">{opened}" opened within a minute"</em> }
    });

    view! {
        <tr aria-current=is_open.then_some("true")>
            <th scope="row">
                <a href=WatchesUrl::open(&totals.client).href() data-noscroll="" class="row">
                    <span class="client"><b>{name}</b><small>{rest}</small>{opens_many}</span>
                </a>
            </th>
            <td class="number">{format::count(totals.watches)}</td>
            <td class="number" data-late=(totals.late > 0).to_string()>{behind(client)}</td>
            <td class="number roomy">{client.events_per_s().map_or_else(|| "–".to_owned(), format::rate)}</td>
        </tr>
    }
    .into_any()
}

/// Says how far behind a client is. A narrow list has only the number.
fn behind(client: &ClientWatches) -> AnyView {
    let totals = &client.totals;
    if totals.late == 0 {
        return "no".into_any();
    }
    let unit = match totals.behind_revisions {
        1 => " revision",
        _ => " revisions",
    };
    view! { {format::count(totals.behind_revisions)}<span class="roomy">{unit}</span> }.into_any()
}
