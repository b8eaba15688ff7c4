//! Question from one member's console to another's.

use bytes::Bytes;
use kvorum_proto::kvorumpb::{PeerConsoleResponse, peer_response::Response as ResponseBody};

use crate::peer::IncomingRequest;

/// Question from the console of another member. Dropping it refuses it.
#[derive(Debug)]
pub struct ConsoleQuery {
    /// Content of the question.
    pub query: Bytes,
    ask: IncomingRequest,
}

impl ConsoleQuery {
    pub(crate) const fn new(query: Bytes, ask: IncomingRequest) -> Self {
        Self { query, ask }
    }

    /// Sends the answer.
    pub fn answer(self, body: Vec<u8>) {
        self.ask.respond(ResponseBody::Console(PeerConsoleResponse {
            body: body.into(),
        }));
    }
}
