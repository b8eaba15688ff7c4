//! Polled requests. When a refresh fails, the last successful response is kept along with its age and the error.

use std::future::Future;
use std::sync::Arc;

use leptos::prelude::*;

use crate::api::{self, ApiError};
use crate::async_value::{AsyncValue, use_async_value};

/// Last successful response to a polled request.
#[derive(Debug)]
pub(crate) struct LastResponse<T> {
    pub(crate) value: Arc<T>,
    /// Time the request was sent, by the browser's clock.
    requested_ms: u64,
    /// Error of the latest request, if it failed. In that case `value` is stale.
    failure: Option<ApiError>,
}

impl<T> Clone for LastResponse<T> {
    fn clone(&self) -> Self {
        Self {
            value: Arc::clone(&self.value),
            requested_ms: self.requested_ms,
            failure: self.failure.clone(),
        }
    }
}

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

/// Returns the new response. On failure, returns the previous one with the error attached if the parameters match.
fn replace<Q: PartialEq, T>(
    previous: Option<(Q, LastResponse<T>)>,
    params: &Q,
    result: Result<T, ApiError>,
    requested_ms: u64,
) -> Result<LastResponse<T>, ApiError> {
    match (result, previous) {
        (Ok(value), _) => Ok(LastResponse {
            value: Arc::new(value),
            requested_ms,
            failure: None,
        }),
        (Err(failure), Some((last_params, last))) if last_params == *params => Ok(LastResponse {
            failure: Some(failure),
            ..last
        }),
        (Err(failure), _) => Err(failure),
    }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_response_on_error_until_params_change() {
        let failure = ApiError {
            code: None,
            message: "unreachable".into(),
            request_id: None,
        };
        let first = replace(None, &'a', Ok(1), 100).expect("a response");
        let outdated = replace(Some(('a', first.clone())), &'a', Err(failure.clone()), 200);
        let outdated = outdated.expect("the first response");
        assert_eq!(
            (*outdated.value, outdated.requested_ms, &outdated.failure),
            (1, 100, &Some(failure.clone()))
        );

        let other = replace(Some(('a', first)), &'b', Err(failure.clone()), 300);
        assert_eq!(other.map(|last| *last.value), Err(failure));
        let new = replace(Some(('a', outdated)), &'a', Ok(2), 400).expect("a response");
        assert_eq!((*new.value, new.requested_ms, new.failure), (2, 400, None));
    }
}
