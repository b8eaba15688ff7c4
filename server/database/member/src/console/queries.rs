//! Transport for queries between the members' consoles. Each member reports its own state, so any console can show the
//! whole cluster. Queries and responses are opaque bytes here; the console crate defines their format.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_peer::{IncomingRequest, PeerRequestError};
use kvorum_proto::kvorumpb::peer_request::Request as RequestBody;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;
use kvorum_proto::kvorumpb::{PeerConsoleRequest, PeerRequest};
use tokio::sync::mpsc;

use crate::handle::MemberHandle;
use crate::state::MemberState;
use crate::state::console_query::ConsoleQuery;

/// Passes a query to this member's console. Only cluster members may send one.
pub(crate) fn receive(
    shared: &Arc<MemberState>,
    request: PeerConsoleRequest,
    incoming: IncomingRequest,
) {
    let is_member = |id: MemberId| {
        shared
            .replicated
            .view()
            .members
            .iter()
            .any(|m| m.id == id.0)
    };
    let rejected = if incoming.from.is_some_and(is_member) {
        shared
            .console_queries
            .push(ConsoleQuery::new(request.query, incoming))
    } else {
        Some(ConsoleQuery::new(request.query, incoming))
    };

    if let Some(query) = rejected {
        query.reject("this member does not serve console queries");
    }
}

impl MemberHandle {
    /// Returns a receiver for queries from other members' consoles, replacing any earlier receiver.
    #[must_use]
    pub fn console_queries(&self) -> mpsc::Receiver<ConsoleQuery> {
        self.shared.console_queries.subscribe()
    }

    /// Sends a query to another member's console and waits up to `timeout` for the response.
    ///
    /// # Errors
    /// Returns `Unreachable` if the member does not respond in time, `Rejected` if it is not in the member list or
    /// rejects the query, and `Stopping` if this member is stopping.
    pub async fn query_console(
        &self,
        member: MemberId,
        query: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let members = self.members();
        let urls = members
            .iter()
            .find(|known| known.id == member.0)
            .map(|known| known.peer_urls.clone())
            .ok_or_else(|| PeerRequestError::Rejected("member not found".into()))?;
        let request = PeerRequest {
            request: Some(RequestBody::Console(PeerConsoleRequest {
                query: query.into(),
            })),
        };
        let response = self.shared.peers.request(&urls, request, timeout).await;
        match response.unwrap_or(Err(PeerRequestError::Stopping))? {
            ResponseBody::Console(response) => Ok(response.body),
            _ => Err(PeerRequestError::Rejected(
                "unexpected response type".into(),
            )),
        }
    }
}
