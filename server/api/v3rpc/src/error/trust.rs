//! Status codes for errors of the cluster CA. etcd has none of them.

use kvorum_core::ca::CaError;

use super::{Code, Status};

impl From<CaError> for Status {
    fn from(error: CaError) -> Self {
        let code = match error {
            CaError::Malformed => Code::InvalidArgument,
            CaError::VersionMismatch | CaError::LockoutInProgress => Code::Aborted,
            CaError::TokenUnknown | CaError::NotRevoked => Code::NotFound,
            CaError::TokenExpired
            | CaError::TokenUsed
            | CaError::TokenRole
            | CaError::KeyRevoked
            | CaError::KeyInUse
            | CaError::RequesterRejected
            | CaError::UserRevoked => Code::PermissionDenied,
            CaError::TooMany => Code::ResourceExhausted,
            CaError::NotInitialized
            | CaError::Exists
            | CaError::MemberRemoved
            | CaError::UserDeleted
            | CaError::RotationInProgress
            | CaError::NoRotation
            | CaError::SecretDisabled
            | CaError::NameBarred
            | CaError::Declared
            | CaError::ObserverRole
            | CaError::RotationNotReady => Code::FailedPrecondition,
        };
        Self::new(code, format!("kvorum: {error}"))
    }
}
