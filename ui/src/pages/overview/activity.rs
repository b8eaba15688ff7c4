//! Short lists of the latest changes to keys, and of the latest events.

use kvorum_admin_api::changes::{ChangeEntry, ChangeList};
use kvorum_admin_api::endpoints;
use kvorum_admin_api::events::{ClusterEvent, EventKind};
use kvorum_admin_api::health::Severity;
use kvorum_admin_api::queries::EventsQuery;
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::changes::{describe_constant, keep_highlights, next_page, title};
use kvorum_ui_logic::text::bytes;
use leptos::prelude::*;

use crate::api;
use crate::auth::use_auth;
use crate::charts::history::HistoryContext;
use crate::components::{RelativeTime, Skeleton, author_badge};
use crate::loader::{Loader, use_loader};
use crate::pages::keys::{Watched, fetch_changes, follow_changes};

const CHANGES_SHOWN: usize = 5;
/// A page covers 2,000 to 20,000 changes, and takes a member up to 150 ms.
const CHANGE_PAGES_MAX: usize = 10;
const CHANGES_INTERVAL_MS: u64 = 4500;
const EVENTS_SHOWN: usize = 5;
const EVENTS_FETCHED: u16 = 100;

/// The events are refreshed with the charts. The changes are those of the keys that the user may read.
#[component]
pub(super) fn Activity() -> impl IntoView {
    view! {
        {use_auth().readable().has_any_under(b"").then(recent_changes)}
        {events()}
    }
}

fn recent_changes() -> AnyView {
    let known = StoredValue::new(None);
    let state = use_loader(
        || (),
        move |()| async move {
            let list = fetch_highlights(known.try_get_value().flatten()).await?;
            // No-op if the component has been unmounted.
            let _ = known.try_set_value(Some(list.clone()));
            Ok(list)
        },
    );
    let response = state.last;
    let watched = Memo::new(move |_| {
        (!state.status.is_loading.get()).then(|| Watched {
            prefix: Vec::new(),
            is_shallow: false,
            revision: response.get().map(|list| list.revision),
        })
    });
    follow_changes(watched, state.status.reload, CHANGES_INTERVAL_MS);

    let entries = Memo::new(move |_| response.get().unwrap_or_default().entries.clone());
    let constant = Memo::new(move |_| describe_constant(&*response.get()?, b""));
    let constant_row = move || {
        let (name, rate) = constant.get()?;
        Some(
            view! { <li><a class="key" href="/keys/changes">{name}</a><span class="muted rate-note">{rate}</span></li> },
        )
    };

    view! {
        <Show when=move || !entries.with(Vec::is_empty) || constant.with(Option::is_some)>
            <section class="feed">
                <header><h2>"Recent changes"</h2><a href="/keys/changes">"All changes"</a></header>
                <ul>{move || entries.get().iter().map(change_row).collect::<Vec<_>>()}{constant_row}</ul>
            </section>
        </Show>
    }
    .into_any()
}

/// Fetches the latest change of each user, as far as the `known` list lacks it.
async fn fetch_highlights(known: Option<ChangeList>) -> Result<ChangeList, ApiError> {
    let url = ChangesUrl::default();
    let mut list = fetch_changes(&url, None).await?;
    for _ in 1..CHANGE_PAGES_MAX {
        let Some(before) = next_page(&list, known.as_ref(), CHANGES_SHOWN) else {
            break;
        };
        list.append(fetch_changes(&url, Some(before)).await?);
    }

    keep_highlights(&mut list, known, CHANGES_SHOWN);
    Ok(list)
}

fn change_row(entry: &ChangeEntry) -> AnyView {
    let url = ChangesUrl::under(&entry.folder.bytes()).select(entry.revisions());
    let is_deletion = entry.deleted == entry.key_count();

    view! {
        <li>
            <a class="key" class:deleted=is_deletion href=url.href() title=title(entry)>
                {entry.describe_keys(b"", bytes::escaped)}{is_deletion.then(|| view! { <span class="sr-only">" (deleted)"</span> })}
            </a>
            {author_badge(&entry.author)}
            {entry.last_unix_ms.map(|unix_ms| view! { <RelativeTime unix_ms=unix_ms.cast_signed()/> })}
        </li>
    }
    .into_any()
}

pub(super) fn events() -> AnyView {
    let history: HistoryContext = expect_context();
    let state = use_loader(
        || (),
        |()| async {
            let query = EventsQuery {
                except: Some(EventKind::Audit),
                limit: Some(EVENTS_FETCHED),
                ..EventsQuery::default()
            };
            api::call(endpoints::ListEvents, &query).await
        },
    );
    let Loader {
        last: response,
        status,
    } = state.reload_with(history.status);
    let events = Memo::new(move |_| {
        // One form or command can change many settings, which would fill the list.
        let list = response.get().unwrap_or_default();
        let notable = list
            .events
            .iter()
            .filter(|event| event.kind != EventKind::Setting && !event.is_part_of_outage);
        notable.take(EVENTS_SHOWN).cloned().collect::<Vec<_>>()
    });

    let row = |event: ClusterEvent| {
        let text = match event.kind {
            EventKind::Leader => event.detail.clone(),
            EventKind::Outage | EventKind::Membership | EventKind::Deletion => {
                sentence(&format!("{}: {}", event.title, event.detail))
            }
            EventKind::Recovery if !event.user.is_empty() => format!(
                "{} by {}",
                sentence(&event.title).trim_end_matches('.'),
                event.user
            ),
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
    let placeholder = move || {
        let text = match (response.with(Option::is_some), status.failure.get()) {
            (false, None) => return view! { <Skeleton lines=3/> }.into_any(),
            (false, Some(failure)) => sentence(&failure.message),
            (true, _) => format!("No events{}.", history.recorded_since()),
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
