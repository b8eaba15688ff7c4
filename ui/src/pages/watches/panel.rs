//! Panel of an opened client: its watches, each with a button that ends it.

use kvorum_console_api::{ClientOrigin, format};
use leptos::prelude::*;

use super::address::{WatchesUrl, client_id};
use super::cluster::{ClientWatches, ClusterWatches, WatchLine, describe_range};
use crate::api;
use crate::auth::use_auth;
use crate::components::{ConfirmContext, Confirmation, Icon, IconName};
use crate::text::client_name::describe_client;

#[component]
pub(super) fn ClientPanel(cluster: Memo<Option<ClusterWatches>>, id: String) -> impl IntoView {
    let asking: ConfirmContext = expect_context();
    let is_root = use_auth().is_root();
    let client = Memo::new(move |shown: Option<&Option<ClientWatches>>| {
        cluster.with(|cluster| {
            let mut clients = cluster.iter().flat_map(|cluster| &cluster.clients);
            let found = clients.find(|it| client_id(&it.totals.client) == id);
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

    let title = move || name().map_or_else(|| "This client".to_owned(), |(name, _)| name);
    let close = || WatchesUrl::default().href();
    let body = move || {
        let may_end = is_root.get();
        client.with(|client| match client {
            Some(client) if client.totals.watches > 0 => watches(client, may_end, asking),
            _ => view! { <p class="absent">"It has no watch any more."</p> }.into_any(),
        })
    };

    view! {
        <article class="card panel" aria-labelledby="client-name">
            <header>
                <a href=close() data-noscroll="" class="ghost square back" aria-label="Back to the list">
                    <Icon shape=IconName::Back/>
                </a>
                <h2 id="client-name">{title}</h2>
                <span class="spring"></span>
                <a href=close() data-noscroll="" class="ghost square" aria-label="Close" title="Close (Esc)">
                    <Icon shape=IconName::Close/>
                </a>
            </header>
            <p class="quiet small origin">{move || name().map(|(_, rest)| rest)}</p>
            {body}
        </article>
    }
    .into_any()
}

fn watches(client: &ClientWatches, may_end: bool, asking: ConfirmContext) -> AnyView {
    let totals = &client.totals;
    let lines = client.watches.iter();
    let lines = lines
        .map(|watch| line(&totals.client, watch, may_end, asking))
        .collect_view();
    let others = totals.watches.saturating_sub(client.watches.len() as u64);
    let others = (others > 0).then(|| {
        let others = format::plural(others, "watch", "watches");
        view! { <p class="quiet small">{others}" more; those furthest behind are listed."</p> }
    });

    view! {
        <section aria-label="Watches of this client">
            <ul class="watch-list" role="list" tabindex="0">{lines}</ul>
            {others}
        </section>
    }
    .into_any()
}

fn line(
    client: &ClientOrigin,
    watch: &WatchLine,
    may_end: bool,
    asking: ConfirmContext,
) -> AnyView {
    let range = describe_range(&watch.watch);
    let label = format!("End the watch on {range}");
    let question = cancellation(client, watch);
    let end = may_end.then(|| {
        view! { <button aria-label=label on:click=move |_| asking.ask(question.clone())>"End"</button> }
    });

    view! {
        <li data-late=(watch.behind() > 0).to_string()>
            <p class="key">{range}</p>
            {end}
            <p class="small">{position(watch)}</p>
            <p class="quiet small">{origin(watch)}</p>
        </li>
    }
    .into_any()
}

/// Says how far behind a watch is, and how much it receives.
fn position(line: &WatchLine) -> String {
    let position = match (line.behind(), line.watch.waiting_bytes) {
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

/// Says since when and where a watch is open.
fn origin(line: &WatchLine) -> String {
    let watch = &line.watch;
    let port = match watch.port {
        0 => String::new(),
        port => format!(" · client port {port}"),
    };
    format!(
        "From revision {} · open for {} · member {}{port}",
        format::signed(watch.start_revision),
        format::duration(watch.age_ms),
        line.member_name
    )
}

fn cancellation(client: &ClientOrigin, line: &WatchLine) -> Confirmation {
    let (name, _) = describe_client(client);
    let range = describe_range(&line.watch);
    let port = match line.watch.port {
        0 => String::new(),
        port => format!(", port {port},"),
    };
    let member = &line.member_name;
    let age = format::duration(line.watch.age_ms);
    let member_id = line.member_id.clone();
    let id = line.watch.id.clone();

    Confirmation::new(
        format!("End the watch on {range}?"),
        format!(
            "{name}{port} opened it at member {member} {age} ago, and no longer hears of changes there. It is told that \
             an administrator ended the watch; many programs then start a new one."
        ),
        ("End the watch", String::new()),
        move || {
            let canceled = api::cancel_watch(member_id.clone(), id.clone());
            async move { canceled.await.map(drop) }
        },
    )
}

#[cfg(test)]
mod tests {
    use kvorum_console_api::WatchSummary;

    use super::*;

    #[test]
    fn only_a_late_watch_is_called_behind() {
        let mut line = WatchLine {
            member_name: "a".into(),
            events_per_s: Some(12.0),
            watch: WatchSummary {
                behind_revisions: 3,
                waiting_bytes: 2048,
                start_revision: 7,
                age_ms: 61_000,
                port: 4711,
                ..WatchSummary::default()
            },
            ..WatchLine::default()
        };
        assert_eq!(position(&line), "Up to date · 12 events/s");

        line.watch.is_late = true;
        assert_eq!(
            position(&line),
            "3 revisions behind, 2 KiB queued · 12 events/s"
        );
        assert_eq!(
            origin(&line),
            "From revision 7 · open for 1 min 1 s · member a · client port 4711"
        );

        let eve = ClientOrigin {
            user: "eve".into(),
            ..ClientOrigin::default()
        };
        let question = cancellation(&eve, &line).text;
        let which = "eve, port 4711, opened it at member a 1 min 1 s ago";
        assert!(question.starts_with(which), "{question}");
    }
}
