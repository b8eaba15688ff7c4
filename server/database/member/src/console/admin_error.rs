//! The error of every operation behind the admin API.

use kvorum_admin_api::ErrorCode;
use kvorum_core::Error;
use kvorum_core::ca::CaError;

/// Failed operation on the keys or the cluster.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct AdminError {
    /// Category, on which callers and clients decide.
    pub code: ErrorCode,
    /// Cause and recommended action, for a person.
    pub message: String,
}

impl AdminError {
    /// Creates an error of any category.
    pub fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self {
            code,
            message: message.into(),
        }
    }

    /// Creates the error for a request that cannot be decoded.
    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::InvalidArgument, message)
    }

    /// Creates the error for a well-formed request that violates a rule.
    pub fn unprocessable(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unprocessable, message)
    }

    /// Creates the error for a request that does not fit the current state.
    pub fn conflict(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Conflict, message)
    }

    /// Creates the error for a request that exceeds a limit of size.
    pub fn too_large(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::TooLarge, message)
    }

    /// Creates the error for a temporary failure. A write may or may not have been applied.
    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(ErrorCode::Unavailable, message)
    }

    /// Returns the error for a key that was modified after the user had read it.
    #[must_use]
    pub fn key_modified() -> Self {
        Self::conflict("the key was modified by another client")
    }

    /// Returns the error that aborts a long-running operation when its session ends.
    #[must_use]
    pub fn session_ended() -> Self {
        Self::unavailable("the session has ended")
    }
}

impl From<Error> for AdminError {
    fn from(error: Error) -> Self {
        match error {
            Error::Compacted => {
                Self::new(ErrorCode::Compacted, "required revision has been compacted")
            }
            Error::FutureRevision => Self::new(
                ErrorCode::FutureRevision,
                "required revision is a future revision",
            ),
            Error::UserEmpty => Self::new(
                ErrorCode::Forbidden,
                "authentication is enabled, but this console has no login: enable it (--console-login required)",
            ),
            Error::PermissionDenied | Error::UserNotFound => Self::new(
                ErrorCode::Forbidden,
                "permission denied: your roles do not cover this request",
            ),
            Error::Ca(CaError::RequesterRejected | CaError::UserRevoked) => {
                Self::new(ErrorCode::Forbidden, error.to_string())
            }
            Error::Ca(CaError::Declared | CaError::ObserverRole) => {
                Self::conflict(error.to_string())
            }
            Error::RequestTooLarge
            | Error::TooManyOps
            | Error::StorageShareReached
            | Error::LeaseTooLarge => Self::too_large(error.to_string()),
            // The second change to a key is based on a version that the first one replaces.
            Error::DuplicateKey => Self::key_modified(),
            Error::LeaseNotFound => Self::unprocessable(
                "lease not found: it has expired or was revoked; choose another one",
            ),
            Error::EmptyKey => Self::unprocessable(error.to_string()),
            Error::Timeout => Self::unavailable(
                "request timed out and may still be applied: check that the cluster has a leader",
            ),
            Error::MemoryLimit => Self::unavailable(
                "memory limit reached: other requests are using the member's memory; try again shortly",
            ),
            Error::ResponseTooLarge => Self::unavailable(
                "the request exceeds the member's memory limit: select fewer keys, or raise memory-limit",
            ),
            // Clients do not retry after this code.
            Error::ResponseOmitted => Self::unprocessable(
                "the request was applied, but its response does not fit into the member's memory: do not repeat it; read the current state, or raise memory-limit",
            ),
            other => Self::unavailable(other.to_string()),
        }
    }
}
