//! Table of clients with watches, lagging clients first.

use kvorum_admin_api::{endpoints, format};
use leptos::prelude::*;

use super::cluster::{ClientWatches, ClusterWatches};
use super::panel::ClientPanel;
use super::url::{WatchesUrl, client_id};
use crate::api;
use crate::components::{ConfirmContext, ConfirmDialog, EmptyView, MissingMembers, PolledView};
use crate::last_response::{self, use_polled_value};
use crate::polling::poll_while_mounted;
use crate::shortcuts::EscapeTarget;
use crate::text::client_name::describe_client;

const REFRESH_MS: u32 = 2000;

#[component]
pub(super) fn Clients(url: Memo<WatchesUrl>) -> impl IntoView {
    let refresh = RwSignal::new(0);
    let state = use_polled_value(Memo::new(|_| ()), refresh, |()| {
        api::get(endpoints::ListWatches)
    });
    poll_while_mounted(refresh, REFRESH_MS);
    let status = last_response::status(state);
    let response = last_response::response(state);
    let cluster = Memo::new(move |previous: Option<&Option<ClusterWatches>>| {
        let previous = previous.and_then(Option::as_ref);
        let response = response.get();
        response.map(|reports| ClusterWatches::merge(&reports, previous))
    });

    let confirm = ConfirmContext::provide();
    close_on_esc(url);
    view! {
        <PolledView status refresh lines=6><ClusterView cluster url/></PolledView>
        <ConfirmDialog confirm refresh/>
    }
    .into_any()
}

/// Closes the client panel on Esc.
fn close_on_esc(url: Memo<WatchesUrl>) {
    let dismiss: EscapeTarget = expect_context();
    Effect::new(move || {
        let is_open = url.with(|url| url.client.is_some());
        dismiss.0.set(is_open.then(|| WatchesUrl::default().href()));
    });
    on_cleanup(move || dismiss.0.set(None));
}

#[component]
fn ClusterView(cluster: Memo<Option<ClusterWatches>>, url: Memo<WatchesUrl>) -> impl IntoView {
    // Always `Some` while this component is mounted.
    let read = move |summary: fn(&ClusterWatches) -> String| {
        cluster.with(|cluster| cluster.as_ref().map(summary))
    };
    let level = move || {
        let lagging = cluster.with(|cluster| cluster.as_ref().map_or(0, |cluster| cluster.lagging));
        if lagging > 0 { "warning" } else { "good" }
    };
    let missing = Memo::new(move |_| {
        cluster.with(|cluster| {
            cluster
                .as_ref()
                .map_or_else(Vec::new, |cluster| cluster.missing.clone())
        })
    });
    let is_empty = Memo::new(move |_| {
        cluster.with(|cluster| {
            cluster
                .as_ref()
                .is_some_and(|cluster| cluster.clients.is_empty())
        })
    });

    let opened = Memo::new(move |_| url.with(|url| url.client.clone()));
    let list = move || {
        if is_empty.get() {
            view! { <NoWatches/> }.into_any()
        } else {
            view! {
                <p class="status-line" data-level=level><i class="dot"></i>{move || read(ClusterWatches::summary)}</p>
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
            title="No active watches"
            text="Clients that watch keys appear here."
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
                        <th scope="col" class="number">"Lag"</th>
                        <th scope="col" class="number wide-only">"Events/s"</th>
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
    let has_high_churn = client.has_high_churn().then(|| {
        let opened = format::count(totals.opened_last_minute);
        view! { <em class="badge" data-level="warning">{opened}" opened in the last minute"</em> }
    });

    view! {
        <tr aria-current=is_open.then_some("true")>
            <th scope="row">
                <a href=WatchesUrl::open(&totals.client).href() data-noscroll="" class="row">
                    <span class="client"><b>{name}</b><small>{rest}</small>{has_high_churn}</span>
                </a>
            </th>
            <td class="number">{format::count(totals.watches)}</td>
            <td class="number" data-lagging=(totals.lagging > 0).to_string()>{lag(client)}</td>
            <td class="number wide-only">{client.events_per_s().map_or_else(|| "–".to_owned(), format::rate)}</td>
        </tr>
    }
    .into_any()
}

/// Renders a client's lag in revisions. Narrow layouts omit the unit.
fn lag(client: &ClientWatches) -> AnyView {
    let totals = &client.totals;
    if totals.lagging == 0 {
        return "none".into_any();
    }
    let unit = match totals.behind_revisions {
        1 => " revision",
        _ => " revisions",
    };
    view! { {format::count(totals.behind_revisions)}<span class="wide-only">{unit}</span> }
        .into_any()
}
