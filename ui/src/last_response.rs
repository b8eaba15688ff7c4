//! Polled requests. When a refresh fails, the last successful response is kept along with its age and the error.

use std::future::Future;
use std::sync::Arc;

use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::async_value::AsyncValue;
use kvorum_ui_logic::last_response::{LastResponse, replace};
use leptos::prelude::*;

use crate::api;
use crate::async_value::use_async_value;

/// Reactive state of a polled request.
pub(crate) type PolledValue<T> = RwSignal<AsyncValue<LastResponse<T>>>;

/// Status of a polled request, without the response itself.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct RequestStatus {
    /// Time the displayed response was requested, or `None` if no request has succeeded.
    pub(crate) requested_ms: Option<u64>,
    /// Error of the latest request.
    pub(crate) failure: Option<ApiError>,
}

/// Calls `fetch` whenever `params` or `refresh` changes, keeping the last response if the call fails.
pub(crate) fn use_polled_value<Q, T, F>(
    params: Memo<Q>,
    refresh: RwSignal<u32>,
    fetch: impl Fn(Q) -> F + Copy + 'static,
) -> PolledValue<T>
where
    Q: Clone + PartialEq + Send + Sync + 'static,
    T: Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let last = StoredValue::new(None::<(Q, LastResponse<T>)>);
    use_async_value(params, refresh, move |params| async move {
        let requested_ms = api::now_ms();
        let response = fetch(params.clone()).await;
        let previous = last.try_get_value().flatten();
        let response = replace(previous, &params, response, requested_ms)?;
        // No-op if the component has been unmounted.
        let _ = last.try_set_value(Some((params, response.clone())));
        Ok(response)
    })
}

/// Returns the last successful response. Subscribers are notified only when a new one arrives.
pub(crate) fn response<T: Send + Sync + 'static>(state: PolledValue<T>) -> Memo<Option<Arc<T>>> {
    Memo::new_with_compare(
        move |_| state.with(|state| state.value.as_ref().map(|last| Arc::clone(&last.value))),
        |previous, current| match (
            previous.and_then(Option::as_ref),
            current.and_then(Option::as_ref),
        ) {
            (Some(previous), Some(current)) => !Arc::ptr_eq(previous, current),
            (None, None) => previous.is_none(),
            _ => true,
        },
    )
}

pub(crate) fn status<T: Send + Sync + 'static>(state: PolledValue<T>) -> Memo<RequestStatus> {
    Memo::new(move |_| {
        state.with(|state| RequestStatus {
            requested_ms: state.value.as_ref().map(|last| last.requested_ms),
            failure: match &state.value {
                Some(last) => last.failure.clone(),
                None => state.failure.clone(),
            },
        })
    })
}
