//! Why a member rejects a join request.

use kvorum_core::Error;
use kvorum_core::ca::CaError;
use kvorum_proto::kvorumpb::JoinErrorCode;

use crate::key_store::CaRequestError;

pub(crate) fn rejected(reason: JoinErrorCode, text: String) -> CaRequestError {
    CaRequestError::Join(reason, text)
}

/// Maps an error to the code that tells the joining host how to react.
pub(crate) fn reason(error: &CaRequestError) -> JoinErrorCode {
    match error {
        CaRequestError::Join(reason, _) => *reason,
        CaRequestError::Rejected(Error::Ca(CaError::TokenUnknown | CaError::KeyRevoked)) => {
            JoinErrorCode::TokenUnknown
        }
        CaRequestError::Rejected(Error::Ca(CaError::TokenExpired)) => JoinErrorCode::TokenExpired,
        CaRequestError::Rejected(Error::Ca(CaError::TokenUsed)) => JoinErrorCode::TokenUsed,
        CaRequestError::Rejected(Error::Ca(CaError::TokenRole)) => JoinErrorCode::TokenRole,
        CaRequestError::Rejected(Error::Ca(
            CaError::NotInitialized | CaError::VersionMismatch | CaError::LockoutInProgress,
        )) => JoinErrorCode::Unavailable,
        CaRequestError::Rejected(error) if error.is_temporary() => JoinErrorCode::Unavailable,
        _ => JoinErrorCode::Member,
    }
}
