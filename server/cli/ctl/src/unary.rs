//! Single RPCs for kvorum's own commands, which report errors in their own format rather than etcdctl's.

use std::time::Duration;

use tonic::{Response, Status};

use crate::client::connection::first_responding;
use crate::client::endpoint::Endpoint;
use crate::client::error::CallError;
use crate::session::Client;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const CALL_TIMEOUT: Duration = Duration::from_secs(30);

/// Result of a method of a generated client.
pub type RpcResult<T> = Result<Response<T>, Status>;

/// Calls `rpc` on the first reachable endpoint. It is never retried on another one, as it may have been executed.
pub async fn call<T>(
    endpoints: &[Endpoint],
    rpc: impl AsyncFnOnce(Client) -> RpcResult<T>,
) -> Result<T, CallError> {
    let connected = first_responding(endpoints, CONNECT_TIMEOUT).await;
    let (_, connection) = connected.map_err(CallError::Unreachable)?;
    let authority = connection.authority().to_string();

    let client = Client::new(connection.clone()).without_request_limit();
    let status = match tokio::time::timeout(CALL_TIMEOUT, rpc(client)).await {
        Ok(Ok(response)) => return Ok(response.into_inner()),
        Ok(Err(status)) => status,
        Err(_) => return Err(CallError::Timeout { authority }),
    };

    Err(match connection.transport_error(&status).await {
        Some(error) => CallError::Transport(error),
        None => CallError::Rejected {
            authority,
            code: status.code(),
            message: status.message().to_owned(),
        },
    })
}
