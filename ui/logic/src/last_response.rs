//! Last successful response of a polled request, with the error of a later one.

use std::sync::Arc;

use crate::api::ApiError;

/// Last successful response to a polled request.
#[derive(Debug)]
pub struct LastResponse<T> {
    pub value: Arc<T>,
    /// Time the request was sent, by the browser's clock.
    pub requested_ms: u64,
    /// Error of the latest request, if it failed. In that case `value` is stale.
    pub failure: Option<ApiError>,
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

/// Returns the new response. On failure, returns the previous one with the error attached if the parameters match.
pub fn replace<Q: PartialEq, T>(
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
        let outdated = replace(Some(('a', first.clone())), &'a', Err(failure.clone()), 200)
            .expect("the first response");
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
