//! Questions between the consoles of a cluster's members. Each member answers for itself, so that any console can show
//! all of them. Question and answer are bytes here; the console gives them their meaning.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::{
    PeerConsoleRequest, PeerRequest, peer_request::Request as RequestBody,
    peer_response::Response as ResponseBody,
};
use tokio::sync::mpsc;

use crate::handle::MemberHandle;
use crate::inspect::console_query::ConsoleQuery;
use crate::peer::{IncomingRequest, PeerRequestError};
use crate::runtime::state::MemberState;

/// Questions that wait while the console is busy; further ones are refused.
const WAITING_MAX: usize = 64;

/// Passes a question to the console of this member, which must be asked by another member.
pub(crate) fn receive(
    shared: &Arc<MemberState>,
    request: PeerConsoleRequest,
    ask: IncomingRequest,
) {
    let is_member = |id: MemberId| shared.view.read().members.iter().any(|m| m.id == id.0);
    let queries = shared.console_queries.lock().clone();
    match queries {
        Some(queries) if ask.from.is_some_and(is_member) => {
            let query = request.query;
            // A full queue refuses the question, as dropping it does.
            let _refused = queries.try_send(ConsoleQuery::new(query, ask));
        }
        _ => ask.respond(ResponseBody::Rejected(
            "this member has no console to ask".into(),
        )),
    }
}

impl MemberHandle {
    /// Returns the questions that the consoles of other members ask from now on. Replaces an earlier receiver.
    #[must_use]
    pub fn console_queries(&self) -> mpsc::Receiver<ConsoleQuery> {
        let (sender, receiver) = mpsc::channel(WAITING_MAX);
        *self.shared.console_queries.lock() = Some(sender);
        receiver
    }

    /// Asks the console of another member, and waits for its answer for at most `timeout`.
    ///
    /// # Errors
    /// Returns an error if the member is unknown, does not answer in time or refuses.
    pub async fn query_console(
        &self,
        member: MemberId,
        query: Vec<u8>,
        timeout: Duration,
    ) -> Result<Bytes, PeerRequestError> {
        let members = self.members();
        let urls = members.iter().find(|known| known.id == member.0);
        let urls = urls.map(|known| known.peer_ur_ls.clone());
        let urls =
            urls.ok_or_else(|| PeerRequestError::Rejected("there is no such member".into()))?;
        let request = PeerRequest {
            request: Some(RequestBody::Console(PeerConsoleRequest {
                query: query.into(),
            })),
        };
        let answer = self.shared.peers.request(&urls, request, timeout).await;
        match answer.unwrap_or(Err(PeerRequestError::Stopping))? {
            ResponseBody::Console(response) => Ok(response.body),
            _ => Err(PeerRequestError::Rejected(
                "the answer is no console's".into(),
            )),
        }
    }
}
