//! Short lists of the keys that changed last, and of the latest events.

use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::health::Severity;
use kvorum_admin_api::queries::EventsQuery;
use kvorum_admin_api::{RecentChange, endpoints};
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::keys_url::{DELIMITER, KeysUrl};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{RelativeTime, Skeleton, author_badge};
use crate::last_response::{self, use_polled_value};

const CHANGES_SHOWN: usize = 3;
const EVENTS_SHOWN: usize = 5;
const EVENTS_FETCHED: u16 = 20;

/// Both lists are refreshed with the charts. The one of keys requires read access to all of them.
#[component]
pub(super) fn Activity() -> impl IntoView {
    let refresh = expect_context::<HistoryContext>().refresh;
    view! {
        {use_auth().can_read_all().then(|| recent_changes(refresh))}
        {events(refresh)}
    }
}

fn recent_changes(refresh: RwSignal<u32>) -> AnyView {
    let state = use_polled_value(Memo::new(|_| ()), refresh, |()| {
        api::get(endpoints::ListRecentChanges)
    });
    let response = last_response::response(state);
    let changes = Memo::new(move |_| {
        response.get().map(|changes| {
            changes
                .iter()
                .take(CHANGES_SHOWN)
                .cloned()
                .collect::<Vec<_>>()
        })
    });

    let row = |change: RecentChange| {
        let key = change.key.bytes();
        let url = KeysUrl {
            history: true,
            ..KeysUrl::default().under(parent(&key)).open(&key)
        };
        view! {
            <li>
                <a class="key" class:deleted=change.is_deletion href=url.href()>
                    {bytes::escaped(&key)}{change.is_deletion.then(|| view! { <span class="sr-only">" (deleted)"</span> })}
                </a>
                {author_badge(&change.author)}
                {change.unix_ms.map(|unix_ms| view! { <RelativeTime unix_ms=unix_ms.cast_signed()/> })}
            </li>
        }
    };
    let rows = move || {
        changes
            .get()
            .unwrap_or_default()
            .into_iter()
            .map(row)
            .collect_view()
    };

    view! {
        <Show when=move || changes.get().is_some_and(|changes| !changes.is_empty())>
            <section class="feed">
                <header><h2>"Recent changes"</h2><a href="/watches?tail=">"Live tail"</a></header>
                <ul>{rows}</ul>
            </section>
        </Show>
    }
    .into_any()
}

/// Returns the folder of a key.
fn parent(key: &[u8]) -> &[u8] {
    let end = key.iter().rposition(|byte| *byte == DELIMITER);
    &key[..end.map_or(0, |end| end + 1)]
}

pub(super) fn events(refresh: RwSignal<u32>) -> AnyView {
    let state = use_polled_value(Memo::new(|_| ()), refresh, |()| async {
        let query = EventsQuery {
            except: Some(EventKind::Audit),
            limit: Some(EVENTS_FETCHED),
            ..EventsQuery::default()
        };
        api::call(endpoints::ListEvents, &query).await
    });
    let response = last_response::response(state);
    let events = Memo::new(move |_| {
        // One form or command can change many settings, which would fill the list.
        let list = response.get().unwrap_or_default();
        let notable = list
            .events
            .iter()
            .filter(|event| event.kind != EventKind::Setting);
        notable.take(EVENTS_SHOWN).cloned().collect::<Vec<_>>()
    });

    let row = |event: ClusterEvent| {
        let text = match event.kind {
            EventKind::Leader => event.detail.clone(),
            EventKind::Outage | EventKind::Membership | EventKind::Deletion => {
                sentence(&format!("{}: {}", event.title, event.detail))
            }
            _ => sentence(&event.title),
        };
        view! {
            <li data-level=event.severity.map(Severity::word)>
                <i class="dot"></i>
                <span title=event.detail>{text.trim_end_matches('.').to_owned()}</span>
                <RelativeTime unix_ms=event.unix_ms.cast_signed()/>
            </li>
        }
    };

    // The response waits for slow members, so an empty list must not be the only sign that it is pending.
    let status = last_response::status(state);
    let placeholder = move || {
        let text = match (response.with(Option::is_some), status.get().failure) {
            (false, None) => return view! { <Skeleton lines=3/> }.into_any(),
            (false, Some(failure)) => sentence(&failure.message),
            (true, _) => "No recent events.".to_owned(),
        };
        view! { <p class="empty-text muted">{text}</p> }.into_any()
    };

    view! {
        <section class="feed">
            <header><h2>"Events"</h2><a href="/events">"All events"</a></header>
            <Show when=move || !events.with(Vec::is_empty) fallback=placeholder>
                <ul>{move || events.get().into_iter().map(row).collect_view()}</ul>
            </Show>
        </section>
    }
    .into_any()
}
