//! Errors of key operations.

use kvorum_admin_api::ErrorCode;
use kvorum_member::Error;

/// Failed read or write of keys.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreError {
    #[error("required revision has been compacted")]
    Compacted,
    #[error("required revision is a future revision")]
    FutureRevision,
    /// A key was modified after the user read it.
    #[error("the key was modified by another client")]
    Conflict,
    #[error("{0}")]
    TooLarge(String),
    #[error(
        "authentication is enabled, but this console has no login: enable it (--console-login required)"
    )]
    Unauthenticated,
    #[error("permission denied: your roles do not cover these keys")]
    Forbidden,
    #[error("reading the backups requires the root role")]
    RootRequired,
    /// A field of the request cannot be decoded.
    #[error("{0}")]
    Malformed(String),
    /// The request is well-formed, but violates a rule.
    #[error("{0}")]
    Invalid(String),
    #[error("{0}")]
    NotFound(String),
    /// Another operation has to end first.
    #[error("{0}")]
    NotReady(String),
    /// Temporary failure. A write may or may not have been applied.
    #[error("{0}")]
    Unavailable(String),
}

impl StoreError {
    /// Returns the category, on which clients of the admin API decide.
    #[must_use]
    pub const fn code(&self) -> ErrorCode {
        match self {
            Self::Compacted => ErrorCode::Compacted,
            Self::Conflict | Self::NotReady(_) => ErrorCode::Conflict,
            Self::TooLarge(_) => ErrorCode::TooLarge,
            Self::FutureRevision => ErrorCode::FutureRevision,
            Self::Unauthenticated | Self::Forbidden | Self::RootRequired => ErrorCode::Forbidden,
            Self::Malformed(_) => ErrorCode::InvalidArgument,
            Self::Invalid(_) => ErrorCode::Unprocessable,
            Self::NotFound(_) => ErrorCode::NotFound,
            Self::Unavailable(_) => ErrorCode::Unavailable,
        }
    }

    /// Returns the error that aborts a long-running operation when its session ends.
    pub fn session_ended() -> Self {
        Self::Unavailable("the session has ended".to_owned())
    }
}

impl From<Error> for StoreError {
    fn from(error: Error) -> Self {
        match error {
            Error::Compacted => Self::Compacted,
            Error::FutureRevision => Self::FutureRevision,
            Error::UserEmpty => Self::Unauthenticated,
            Error::PermissionDenied | Error::UserNotFound => Self::Forbidden,
            Error::RequestTooLarge
            | Error::TooManyOps
            | Error::StorageShareReached
            | Error::LeaseTooLarge => Self::TooLarge(error.to_string()),
            // The second change to a key is based on a version that the first one replaces.
            Error::DuplicateKey => Self::Conflict,
            Error::LeaseNotFound => Self::Invalid(
                "lease not found: it has expired or was revoked; choose another one".to_owned(),
            ),
            Error::EmptyKey => Self::Invalid(error.to_string()),
            Error::Timeout => Self::Unavailable(
                "request timed out and may still be applied: check that the cluster has a leader"
                    .to_owned(),
            ),
            other => Self::Unavailable(other.to_string()),
        }
    }
}
