//! Last successful response of a request, with the error of a later one.

use std::sync::Arc;

use crate::api::ApiError;

/// What the requests with one set of parameters have returned.
#[derive(Debug)]
pub struct LastResponse<T> {
    /// Last successful response, and the time at which it was requested, by the browser's clock.
    pub success: Option<(Arc<T>, u64)>,
    /// Error of the latest request, if it failed.
    pub failure: Option<ApiError>,
}

impl<T> Default for LastResponse<T> {
    fn default() -> Self {
        Self {
            success: None,
            failure: None,
        }
    }
}

impl<T> LastResponse<T> {
    /// Stores a result. A failure keeps the earlier response only if that had the same parameters.
    pub fn complete(&mut self, result: Result<(Arc<T>, u64), ApiError>, has_new_params: bool) {
        self.failure = result.as_ref().err().cloned();
        if result.is_ok() || has_new_params {
            self.success = result.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_response_on_error_until_params_change() {
        let mut last = LastResponse::default();
        let (first, second) = ((Arc::new(1), 100), (Arc::new(2), 400));

        last.complete(Ok(first.clone()), true);
        last.complete(Err(ApiError::unreachable()), false);
        assert_eq!(
            (&last.success, last.failure.is_some()),
            (&Some(first), true)
        );

        last.complete(Err(ApiError::unreachable()), true);
        assert_eq!((&last.success, last.failure.is_some()), (&None, true));

        last.complete(Ok(second.clone()), false);
        assert_eq!((last.success, last.failure), (Some(second), None));
    }
}
