//! Error responses: a machine-readable code, a message for users, and a request ID for the log.

use serde::{Deserialize, Serialize};

/// Error codes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// Malformed request: a parameter does not parse or is out of range.
    InvalidArgument,
    /// Well-formed request whose values are inconsistent or not allowed.
    Unprocessable,
    /// No such route, or no such key at this revision.
    NotFound,
    /// The route does not support this method.
    MethodNotAllowed,
    /// The Host header contains a name that this console does not serve.
    HostNotAllowed,
    /// Possible cross-site request: the console's own header or the expected origin is missing.
    Forbidden,
    /// The client is not signed in, or its session has ended.
    SignInRequired,
    /// Wrong account name or password.
    InvalidCredentials,
    /// Too many failed logins; the Retry-After header contains the waiting time.
    TooManyAttempts,
    /// The setup link was already used, has expired or is no longer needed.
    InvalidSetupLink,
    /// The request body is too large for this route.
    TooLarge,
    /// The content type of the request is not JSON.
    UnsupportedMediaType,
    /// The key was modified after it was read, or the cluster's state does not permit the change.
    Conflict,
    /// The requested revision has been compacted.
    Compacted,
    /// The requested revision is in the future.
    FutureRevision,
    /// The member cannot respond now: no leader, overloaded or stopping.
    Unavailable,
    /// Internal error; the server's log contains details under the request ID.
    Internal,
}

/// Body of all error responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ErrorBody {
    /// Machine-readable error code.
    pub code: ErrorCode,
    /// Message for users, with the recommended action.
    pub message: String,
    /// ID of the request in the server's log; also in the `x-request-id` header. Empty outside the console.
    pub request_id: String,
}
