//! Side panel for the selected client: its watches, each with a cancel button.

use kvorum_admin_api::{ClientOrigin, format};
use leptos::prelude::*;

use super::cluster::{ClientWatches, ClusterWatches, WatchLine, describe_range};
use super::url::{WatchesUrl, client_id};
use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Confirmation, Icon, IconName};
use crate::text::client_name::describe_client;

#[component]
pub(super) fn ClientPanel(cluster: Memo<Option<ClusterWatches>>, id: String) -> impl IntoView {
    let confirm: ConfirmContext = expect_context();
    let is_root = use_auth().is_root();
    let client = Memo::new(move |shown: Option<&Option<ClientWatches>>| {
        cluster.with(|cluster| {
            let mut clients = cluster.iter().flat_map(|cluster| &cluster.clients);
            let found = clients.find(|client| client_id(&client.totals.client) == id);
            let mut client = found?.clone();
            if let Some(shown) = shown.and_then(Option::as_ref) {
                client.keep_order(shown);
            }
            Some(client)
        })
    });
    let name = move || {
        client.with(|client| {
            let client = client.as_ref();
            client.map(|client| describe_client(&client.totals.client))
        })
    };

    let title = move || name().map_or_else(|| "Client".to_owned(), |(name, _)| name);
    let close = || WatchesUrl::default().href();
    let body = move || {
        let can_cancel = is_root.get();
        client.with(|client| match client {
            Some(client) if client.totals.watches > 0 => watches(client, can_cancel, confirm),
            _ => {
                view! { <p class="empty-text">"This client has no active watches."</p> }.into_any()
            }
        })
    };

    view! {
        <article class="card panel" aria-labelledby="client-name">
            <header>
                <a href=close() data-noscroll="" class="ghost square back" aria-label="Back to list">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="client-name">{title}</h2>
                <span class="spacer"></span>
                <a href=close() data-noscroll="" class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            <p class="muted small origin">{move || name().map(|(_, rest)| rest)}</p>
            {body}
        </article>
    }
    .into_any()
}

fn watches(client: &ClientWatches, can_cancel: bool, confirm: ConfirmContext) -> AnyView {
    let totals = &client.totals;
    let lines = client.watches.iter();
    let lines = lines
        .map(|watch| line(&totals.client, watch, can_cancel, confirm))
        .collect_view();
    let others = totals.watches.saturating_sub(client.watches.len() as u64);
    let others = (others > 0).then(|| {
        let others = format::plural(others, "watch", "watches");
        view! { <p class="muted small">{others}" not shown. The most lagging watches are listed."</p> }
    });

    view! {
        <section aria-label="Client watches">
            <ul class="watch-list" role="list" tabindex="0">{lines}</ul>
            {others}
        </section>
    }
    .into_any()
}

fn line(
    client: &ClientOrigin,
    watch: &WatchLine,
    can_cancel: bool,
    confirm: ConfirmContext,
) -> AnyView {
    let range = describe_range(&watch.watch);
    let label = format!("Cancel watch on {range}");
    let confirmation = confirm_cancel(client, watch);
    let cancel = can_cancel.then(|| {
        view! { <button aria-label=label on:click=move |_| confirm.open(confirmation.clone())>"Cancel"</button> }
    });

    view! {
        <li data-lagging=(watch.behind() > 0).to_string()>
            <p class="key">{range}</p>
            {cancel}
            <p class="small">{position(watch)}</p>
            <p class="muted small">{origin(watch)}</p>
        </li>
    }
    .into_any()
}

/// Describes a watch's lag and event rate.
fn position(line: &WatchLine) -> String {
    let position = match (line.behind(), line.watch.buffered_bytes) {
        (0, _) => "Up to date".to_owned(),
        (behind, waiting) => {
            let behind = format::plural(behind, "revision", "revisions");
            format!("{behind} behind, {} queued", format::bytes(waiting))
        }
    };
    match line.events_per_s {
        Some(rate) => format!("{position} · {} events/s", format::rate(rate)),
        None => position,
    }
}

/// Describes a watch's start revision, age, member and client port.
fn origin(line: &WatchLine) -> String {
    let watch = &line.watch;
    let port = match watch.port {
        0 => String::new(),
        port => format!(" · client port {port}"),
    };
    format!(
        "Start revision {} · age {} · member {}{port}",
        format::signed(watch.start_revision),
        format::duration(watch.age_ms),
        line.member_name
    )
}

fn confirm_cancel(client: &ClientOrigin, line: &WatchLine) -> Confirmation {
    let (name, _) = describe_client(client);
    let range = describe_range(&line.watch);
    let port = match line.watch.port {
        0 => String::new(),
        port => format!(" (port {port})"),
    };
    let member = &line.member_name;
    let age = format::duration(line.watch.age_ms);
    let member_id = line.member_id.clone();
    let id = line.watch.id.clone();

    Confirmation::new(
        format!("Cancel watch on {range}?"),
        format!(
            "Opened by {name}{port} on member {member} {age} ago. The client stops receiving events and is notified \
             that an administrator canceled the watch. Many clients then create a new one."
        ),
        "Cancel watch",
        String::new(),
        move || {
            let canceled = api::cancel_watch(member_id.clone(), id.clone());
            async move { canceled.await.map(drop) }
        },
    )
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::WatchSummary;

    use super::*;

    #[test]
    fn describes_lag_and_origin() {
        let mut line = WatchLine {
            member_name: "a".into(),
            events_per_s: Some(12.0),
            watch: WatchSummary {
                behind_revisions: 3,
                buffered_bytes: 2048,
                start_revision: 7,
                age_ms: 61_000,
                port: 4711,
                ..WatchSummary::default()
            },
            ..WatchLine::default()
        };
        assert_eq!(position(&line), "Up to date · 12 events/s");

        line.watch.is_lagging = true;
        assert_eq!(
            position(&line),
            "3 revisions behind, 2 KiB queued · 12 events/s"
        );
        assert_eq!(
            origin(&line),
            "Start revision 7 · age 1 min 1 s · member a · client port 4711"
        );

        let eve = ClientOrigin {
            user: "eve".into(),
            ..ClientOrigin::default()
        };
        let text = confirm_cancel(&eve, &line).text;
        let expected = "Opened by eve (port 4711) on member a 1 min 1 s ago";
        assert!(text.starts_with(expected), "{text}");
    }
}
