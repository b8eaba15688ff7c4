//! Errors of changes to cluster settings.

use kvorum_admin_api::ErrorCode;
use kvorum_core::Error;

use crate::console::admin_error::AdminError;
use crate::console::tables::ConsoleRequestError;

/// Error of a change to cluster settings. Never contains a secret.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingsError {
    /// There is no such cluster setting.
    #[error("unknown cluster setting {0:?}; `kvorum config list` shows all of them")]
    Unknown(String),
    /// A value is invalid.
    #[error("{name}: {reason}")]
    Invalid {
        /// Name of the setting.
        name: &'static str,
        /// What is wrong with the value.
        reason: String,
    },
    /// This member cannot apply the values, for this reason.
    #[error("{0}")]
    CheckFailed(String),
    /// The cluster has no cluster key.
    #[error(
        "{0} is a secret, and this cluster has no key to seal it with: only clusters that use kvorum's own CA store \
         credentials"
    )]
    NoClusterKey(&'static str),
    /// The change could not be replicated, or the caller lacks the root role.
    #[error(transparent)]
    Request(#[from] ConsoleRequestError),
}

impl From<Error> for SettingsError {
    fn from(error: Error) -> Self {
        Self::Request(error.into())
    }
}

impl From<SettingsError> for AdminError {
    fn from(error: SettingsError) -> Self {
        let code = match error {
            SettingsError::Unknown(_)
            | SettingsError::Invalid { .. }
            | SettingsError::CheckFailed(_) => ErrorCode::Unprocessable,
            SettingsError::NoClusterKey(_) => ErrorCode::Conflict,
            SettingsError::Request(ConsoleRequestError::Cluster(error)) => {
                return error.into();
            }
            SettingsError::Request(_) => ErrorCode::Internal,
        };
        Self::new(code, error.to_string())
    }
}
