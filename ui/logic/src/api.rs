//! Error type of the console's requests. The HTTP client is in the console's own `api`.

use kvorum_admin_api::ErrorCode;

/// Error of a failed API request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ApiError {
    /// Error code of the server; `None` if the server was not reached.
    pub code: Option<ErrorCode>,
    pub message: String,
    pub request_id: Option<String>,
}

impl ApiError {
    /// Creates an error for input that is rejected before any request is sent.
    pub fn invalid_input(message: &str) -> Self {
        Self {
            code: None,
            message: message.to_owned(),
            request_id: None,
        }
    }

    /// Creates the error for an operation that the member has reported as failed, or that cannot succeed.
    pub fn unprocessable(message: impl Into<String>) -> Self {
        Self {
            code: Some(ErrorCode::Unprocessable),
            message: message.into(),
            request_id: None,
        }
    }

    /// Returns `true` if a write that failed with this error may have been applied.
    pub fn has_unknown_outcome(&self) -> bool {
        matches!(
            self.code,
            None | Some(ErrorCode::Unavailable | ErrorCode::Internal)
        )
    }

    /// Creates the error for a request that got no response. Browsers do not reveal why a request failed, so
    /// their error is of no use to a person.
    pub fn unreachable() -> Self {
        Self {
            code: None,
            message: "The member is not responding. Check that it is running and that your network is connected.".to_owned(),
            request_id: None,
        }
    }
}

/// Returns the result of requests to a fake server, which never waits.
#[cfg(test)]
pub(crate) fn now<T>(requests: impl Future<Output = T>) -> T {
    use std::task::{Context, Poll, Waker};

    match std::pin::pin!(requests).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("a fake server never waits"),
    }
}
