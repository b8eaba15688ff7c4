//! Error of an administrative operation.

use kvorum_admin_api::ErrorCode;
use kvorum_core::ca::CaError;
use kvorum_keys::StoreError;
use kvorum_member::Error;

/// Failed operation.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct AdminError {
    /// Category, on which clients decide.
    pub code: ErrorCode,
    /// Cause and recommended action, for a person.
    pub message: String,
}

impl AdminError {
    pub(crate) fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Creates the error for a well-formed request that violates a rule.
    pub(crate) fn unprocessable(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unprocessable, message)
    }
}

impl From<StoreError> for AdminError {
    fn from(error: StoreError) -> Self {
        Self::new(error.code(), error.to_string())
    }
}

impl From<Error> for AdminError {
    fn from(error: Error) -> Self {
        match error {
            Error::PermissionDenied | Error::UserNotFound | Error::UserEmpty => Self::new(
                ErrorCode::Forbidden,
                "permission denied: the root role is required",
            ),
            Error::Ca(CaError::RequesterRejected | CaError::UserRevoked) => {
                Self::new(ErrorCode::Forbidden, error.to_string())
            }
            Error::RequestTooLarge => Self::new(ErrorCode::TooLarge, error.to_string()),
            Error::Timeout => Self::new(
                ErrorCode::Unavailable,
                "request timed out and may still be applied: check that the cluster has a leader",
            ),
            other => Self::new(ErrorCode::Unavailable, other.to_string()),
        }
    }
}
