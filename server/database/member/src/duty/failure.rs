//! Why a step of a duty has not done its work.

use std::fmt::Display;

use kvorum_admin_api::ErrorCode;
use kvorum_core::Error;

use crate::console::admin_error::AdminError;
use crate::record::RecordError;

/// Result of an unsuccessful step. A cause is shown to administrators, so it must not contain a secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// The step cannot be attempted now. The result of the last one stands.
    Postponed,
    /// The cause usually passes within seconds, as an election or a race with another member does.
    Transient(String),
    /// Any other cause.
    Error(String),
}

impl Failure {
    /// Creates a [`Failure::Transient`].
    pub fn transient(cause: impl Display) -> Self {
        Self::Transient(cause.to_string())
    }

    /// Creates a [`Failure::Error`].
    pub fn error(cause: impl Display) -> Self {
        Self::Error(cause.to_string())
    }

    /// Turns an error into a transient failure if `is_expected`.
    #[must_use]
    pub fn expected_if(self, is_expected: bool) -> Self {
        match self {
            Self::Error(cause) if is_expected => Self::Transient(cause),
            failure => failure,
        }
    }

    /// Combines the results of the parts of one step. The causes are those of the worst kind, joined by `separator`.
    ///
    /// # Errors
    /// Fails if any part has.
    pub fn combine(
        results: impl IntoIterator<Item = Result<(), Self>>,
        separator: &str,
    ) -> Result<(), Self> {
        let mut errors = Vec::new();
        let mut transient = Vec::new();
        let mut otherwise = Ok(());
        for failure in results.into_iter().filter_map(Result::err) {
            match failure {
                Self::Error(cause) => errors.push(cause),
                Self::Transient(cause) => transient.push(cause),
                Self::Postponed => otherwise = Err(Self::Postponed),
            }
        }

        if !errors.is_empty() {
            Err(Self::Error(errors.join(separator)))
        } else if !transient.is_empty() {
            Err(Self::Transient(transient.join(separator)))
        } else {
            otherwise
        }
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        if error.is_temporary() {
            Self::transient(error)
        } else {
            Self::error(error)
        }
    }
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        if error.code == ErrorCode::Unavailable {
            Self::Transient(error.message)
        } else {
            Self::Error(error.message)
        }
    }
}

impl From<RecordError> for Failure {
    fn from(error: RecordError) -> Self {
        if error.is_temporary() {
            Self::transient(error)
        } else {
            Self::error(error)
        }
    }
}
