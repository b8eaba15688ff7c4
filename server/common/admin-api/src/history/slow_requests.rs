//! Slow requests and their clients.

use serde::{Deserialize, Serialize};

use super::commit_stages::CommitStages;

use crate::ByteString;

/// Slow request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SlowRequest {
    /// Completion time, in Unix milliseconds.
    pub unix_ms: u64,
    /// RPC method, such as `Put`.
    pub method: String,
    /// First key in the request; empty if it has none.
    pub key: ByteString,
    /// End of the range, exclusive; `None` for a single key.
    pub range_end: Option<ByteString>,
    /// Client that sent it.
    pub client: ClientOrigin,
    /// Latency from arrival to response, in milliseconds.
    pub duration_ms: f64,
    /// Size of the request and of its response together, in bytes; `None` on a member of 0.6.0.
    #[serde(default)]
    pub bytes: Option<u64>,
    /// Latency breakdown, in milliseconds; `None` for a read.
    pub stages: Option<CommitStages<f64>>,
    /// The error, if the request failed.
    pub error: Option<String>,
}

/// Origin of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClientOrigin {
    /// IP address and port; empty for requests from within the member.
    pub address: String,
    /// Authenticated user, or the name in the client certificate; empty without either.
    pub user: String,
    /// User agent, such as `grpc-go/1.71.1`.
    pub user_agent: String,
}
