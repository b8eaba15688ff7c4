//! State of an API request, and the order in which responses are accepted.

use crate::api::ApiError;

/// State of a request, as rendered by a page.
#[derive(Clone, Debug, PartialEq)]
pub struct AsyncValue<T> {
    /// Last successful response, kept during a newer request.
    pub value: Option<T>,
    /// Error of the last request.
    pub failure: Option<ApiError>,
    /// Whether a request is in flight.
    pub loading: bool,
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
    pub fn complete(&mut self, result: Result<T, ApiError>) {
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
pub struct RequestOrder {
    /// Most recently sent request.
    pub latest: u32,
    /// First request sent with the current parameters.
    current_from: u32,
    /// Request whose response is displayed.
    displayed: u32,
}

impl RequestOrder {
    /// Returns the sequence number for a new request.
    pub fn start(&mut self, params_changed: bool) -> u32 {
        self.latest += 1;
        if params_changed {
            self.current_from = self.latest;
        }
        self.latest
    }

    /// Returns `true` if the response to `request` should be displayed. A request can take longer than the polling
    /// interval, so its response is accepted even while later requests with the same parameters are in flight.
    pub fn accept(&mut self, request: u32) -> bool {
        let is_current = request >= self.current_from && request > self.displayed;
        if is_current {
            self.displayed = request;
        }
        is_current
    }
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
