//! Reactive state of an API request: loading, loaded, failed, or reloading.

use std::future::Future;

use leptos::prelude::*;
use leptos::task::spawn_local;

use crate::api::ApiError;

/// State of a request, as rendered by a page.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct AsyncValue<T> {
    /// Last successful response, kept during a newer request.
    pub(crate) value: Option<T>,
    /// Error of the last request.
    pub(crate) failure: Option<ApiError>,
    /// Whether a request is in flight.
    pub(crate) loading: bool,
}

impl<T> Default for AsyncValue<T> {
    fn default() -> Self {
        Self {
            value: None,
            failure: None,
            loading: true,
        }
    }
}

impl<T> AsyncValue<T> {
    /// Stores the result of a request.
    pub(crate) fn complete(&mut self, result: Result<T, ApiError>) {
        self.loading = false;
        match result {
            Ok(value) => {
                self.value = Some(value);
                self.failure = None;
            }
            Err(failure) => {
                // Clear the old value so that it is not mistaken for the result of this request.
                self.value = None;
                self.failure = Some(failure);
            }
        }
    }
}

/// Sequence numbers used to discard outdated responses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct RequestOrder {
    /// Most recently sent request.
    latest: u32,
    /// First request sent with the current parameters.
    current_from: u32,
    /// Request whose response is displayed.
    displayed: u32,
}

impl RequestOrder {
    /// Returns the sequence number for a new request.
    fn start(&mut self, params_changed: bool) -> u32 {
        self.latest += 1;
        if params_changed {
            self.current_from = self.latest;
        }
        self.latest
    }

    /// Returns `true` if the response to `request` should be displayed. A request can take longer than the polling
    /// interval, so its response is accepted even while later requests with the same parameters are in flight.
    fn accept(&mut self, request: u32) -> bool {
        let is_current = request >= self.current_from && request > self.displayed;
        if is_current {
            self.displayed = request;
        }
        is_current
    }
}

/// Calls `fetch` whenever `params` or `refresh` changes. Discards out-of-order responses and responses for previous
/// parameters.
pub(crate) fn use_async_value<Q, T, F>(
    params: Memo<Q>,
    refresh: RwSignal<u32>,
    fetch: impl Fn(Q) -> F + Copy + 'static,
) -> RwSignal<AsyncValue<T>>
where
    Q: Clone + PartialEq + Send + Sync + 'static,
    T: Clone + Send + Sync + 'static,
    F: Future<Output = Result<T, ApiError>> + 'static,
{
    let state = RwSignal::new(AsyncValue::default());
    let order = StoredValue::new(RequestOrder::default());
    Effect::new(move |previous: Option<Q>| {
        refresh.track();
        let params = params.get();
        let params_changed = previous.is_some_and(|previous| previous != params);
        let sequence = order.try_update_value(|order| order.start(params_changed));
        state.update(|state| state.loading = true);

        let request_params = params.clone();
        spawn_local(async move {
            let result = fetch(request_params).await;
            // `None` if the component has been unmounted.
            let accepted = order
                .try_update_value(|order| sequence.is_some_and(|sequence| order.accept(sequence)));
            if accepted == Some(true) {
                let is_last = order.try_get_value().map(|order| order.latest) == sequence;
                state.update(|state| {
                    state.complete(result);
                    state.loading = !is_last;
                });
            }
        });
        params
    });
    state
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_slow_response_unless_params_changed() {
        let mut order = RequestOrder::default();
        let requests =
            [false, false, false, true].map(|params_changed| order.start(params_changed));
        assert!(!order.accept(requests[0]), "parameters changed");
        assert!(order.accept(requests[3]));
        let [slow, fast, last] = [(); 3].map(|()| order.start(false));
        assert!(order.accept(fast), "later requests are in flight");
        assert!(!order.accept(slow), "out of order");
        assert!(order.accept(last));
    }

    #[test]
    fn failure_clears_previous_value() {
        let mut fetched = AsyncValue {
            value: Some(1),
            ..AsyncValue::default()
        };
        let failure = ApiError {
            code: None,
            message: "unreachable".into(),
            request_id: None,
        };
        fetched.complete(Err(failure.clone()));
        assert_eq!(
            fetched,
            AsyncValue {
                value: None,
                failure: Some(failure),
                loading: false
            }
        );

        fetched.complete(Ok(2));
        assert_eq!(
            fetched,
            AsyncValue {
                value: Some(2),
                failure: None,
                loading: false
            }
        );
    }
}
