//! Routes for the timeline of events and for the leader changes.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_admin::events;
use kvorum_admin_api::events::{ClusterEvent, EventKind, EventList};
use kvorum_admin_api::{LeaderChange, LeaderChangeCause};
use serde::Deserialize;

use crate::error::ApiError;
use crate::health::sees_all_checks;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::web::response::{json_response, parameters};

/// Parameters of `/admin/v1/events`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields, default)]
pub(crate) struct EventsQuery {
    /// Selects one category.
    #[param(inline)]
    kind: Option<EventKind>,
    /// Omits one category.
    #[param(inline)]
    except: Option<EventKind>,
    /// Words that must all occur in the event. Case is ignored.
    text: String,
    /// Selects only failed operations and deliveries.
    failed: bool,
    /// First second, in Unix time.
    #[param(maximum = 4_294_967_295_u32)]
    from: Option<u32>,
    /// Last second, in Unix time.
    #[param(maximum = 4_294_967_295_u32)]
    to: Option<u32>,
    /// Maximum number of events. By default, all are returned.
    #[param(maximum = 65_535)]
    limit: Option<u16>,
}

impl EventsQuery {
    fn matches(&self, event: &ClusterEvent) -> bool {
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

        self.kind.is_none_or(|kind| kind == event.kind)
            && self.except != Some(event.kind)
            && (!self.failed || event.error.is_some())
            && self.from.is_none_or(|from| unix_s >= u64::from(from))
            && self.to.is_none_or(|to| unix_s <= u64::from(to))
            && self.text.to_lowercase().split_whitespace().all(has_word)
    }
}

/// Returns the matching events. Users without the root role get only leader changes.
pub(crate) async fn list(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<EventsQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let query = parameters(query)?;
    let is_restricted = !sees_all_checks(&console.member, &caller);
    let mut events: Vec<ClusterEvent> = if is_restricted {
        visible_changes(&console, &caller)
            .await
            .iter()
            .map(events::leader_event)
            .collect()
    } else {
        events::timeline(&console.admin).await
    };

    events.retain(|event| query.matches(event));
    let limit = query.limit.map_or(usize::MAX, usize::from);
    let is_truncated = events.len() > limit;
    events.truncate(limit);
    Ok(json_response(&EventList {
        events,
        is_truncated,
        is_restricted,
    }))
}

pub(crate) async fn leaders(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
) -> Response {
    json_response(&visible_changes(&console, &caller).await)
}

/// Only users who may read all keys see who requested a transfer.
async fn visible_changes(console: &ConsoleState, caller: &Caller) -> Vec<LeaderChange> {
    let mut changes = events::leader_changes(&console.admin).await;
    if console.store.check_read_all(caller.auth_info()).is_err() {
        for change in &mut changes {
            if let LeaderChangeCause::Requested { by } = &mut change.cause {
                by.clear();
            }
        }
    }

    changes
}
