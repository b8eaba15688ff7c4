//! Query received from another member's console.

use bytes::Bytes;
use kvorum_peer::IncomingRequest;
use kvorum_proto::kvorumpb::PeerConsoleResponse;
use kvorum_proto::kvorumpb::peer_response::Response as ResponseBody;

/// Query from another member's console. Dropping it without a response rejects it.
#[derive(Debug)]
pub struct ConsoleQuery {
    /// Encoded query.
    pub query: Bytes,
    incoming: IncomingRequest,
}

impl ConsoleQuery {
    pub(crate) const fn new(query: Bytes, incoming: IncomingRequest) -> Self {
        Self { query, incoming }
    }

    pub(crate) fn reject(self, reason: &str) {
        self.incoming.respond(ResponseBody::Rejected(reason.into()));
    }

    /// Sends the response.
    pub fn respond(self, body: Vec<u8>) {
        self.incoming
            .respond(ResponseBody::Console(PeerConsoleResponse {
                body: body.into(),
            }));
    }
}
