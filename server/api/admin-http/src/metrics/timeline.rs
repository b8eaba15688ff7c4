//! Routes for the timeline of events, the leader changes and the outages.

use kvorum_admin::events;
use kvorum_admin_api::availability::Availability;
use kvorum_admin_api::events::{ClusterEvent, EventList};
use kvorum_admin_api::queries::EventsQuery;
use kvorum_admin_api::{Audience, Empty, LeaderChange, LeaderChangeCause};
use kvorum_member::AdminError;

use crate::call::Call;
use crate::health::audience;
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

fn matches(query: &EventsQuery, event: &ClusterEvent) -> bool {
    let error = event.error.as_deref().unwrap_or_default();
    let texts = [
        error,
        &event.title,
        &event.detail,
        &event.user,
        &event.source,
    ];
    let has_word = |word: &str| texts.iter().any(|text| text.to_lowercase().contains(word));
    let unix_s = event.unix_ms / 1000;

    query.kind.is_none_or(|kind| kind == event.kind)
        && query.except != Some(event.kind)
        && (!query.failed || event.error.is_some())
        && query.from.is_none_or(|from| unix_s >= u64::from(from))
        && query.to.is_none_or(|to| unix_s <= u64::from(to))
        && query.text.to_lowercase().split_whitespace().all(has_word)
}

/// Returns the matching events. Users without the root or observer role get only leader changes.
pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: EventsQuery,
) -> Result<EventList, AdminError> {
    let audience = audience(&console.member, &caller);
    let is_restricted = audience == Audience::Other;
    let mut events: Vec<ClusterEvent> = if is_restricted {
        visible_changes(&console, &caller)
            .await
            .iter()
            .map(events::leader_event)
            .collect()
    } else {
        events::timeline(&console.admin, audience == Audience::Observer).await
    };

    events.retain(|event| matches(&query, event));
    let limit = query.limit.map_or(usize::MAX, usize::from);
    let is_truncated = events.len() > limit;
    events.truncate(limit);
    Ok(EventList {
        events,
        is_truncated,
        is_restricted,
    })
}

pub(crate) async fn leaders(
    Call {
        console, caller, ..
    }: Call,
    _: Empty,
) -> Result<Vec<LeaderChange>, AdminError> {
    Ok(visible_changes(&console, &caller).await)
}

/// Returns the outages and the downtime. If nothing is recorded yet, their period is empty.
pub(crate) async fn availability(
    Call { console, .. }: Call,
    _: Empty,
) -> Result<Availability, AdminError> {
    let recorded = kvorum_admin::availability::report(&console.admin).await;
    let now_ms = console.member.time().now.unsigned_ms();
    Ok(recorded.unwrap_or(Availability {
        since_unix_ms: now_ms,
        until_unix_ms: now_ms,
        ..Availability::default()
    }))
}

/// Only users who may read all keys see who requested a transfer.
async fn visible_changes(console: &ConsoleState, caller: &ConsoleCaller) -> Vec<LeaderChange> {
    let mut changes = events::leader_changes(&console.admin).await;
    let is_idle = matches!(caller, ConsoleCaller::Idle(_));
    if is_idle || console.store.check_read_all(caller.auth_info()).is_err() {
        for change in &mut changes {
            if let LeaderChangeCause::Requested { by } = &mut change.cause {
                by.clear();
            }
        }
    }

    changes
}
