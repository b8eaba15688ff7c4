//! Short form of a Raft message that equals the previous one on its stream.
//!
//! In an idle cluster, every heartbeat and every response equals its predecessor. The short form halves their size, and
//! the replica receives the same messages at the same times. A stream loses and reorders nothing, so both of its ends
//! agree on the previous message.

use kvorum_proto::kvorumpb::{PeerMessage, RaftMessage, Repetition, peer_message::Body};

/// Last Raft message without entries that has passed one end of a stream.
#[derive(Debug, Default)]
pub(crate) struct PreviousMessage(Option<RaftMessage>);

impl PreviousMessage {
    /// Returns the message to send in place of `message`.
    pub(crate) fn shorten(&mut self, message: PeerMessage) -> PeerMessage {
        if let Some(Body::Raft(raft)) = &message.body
            && self.0.as_ref() == Some(raft)
        {
            let body = Some(Body::Repetition(Repetition {}));
            return PeerMessage { body };
        }

        self.record(&message);
        message
    }

    /// Reverses [`shorten`](Self::shorten). A repetition of nothing stays as it is, and the replica rejects it.
    pub(crate) fn expand(&mut self, message: PeerMessage) -> PeerMessage {
        if let (Some(Body::Repetition(_)), Some(previous)) = (&message.body, &self.0) {
            let body = Some(Body::Raft(previous.clone()));
            return PeerMessage { body };
        }

        self.record(&message);
        message
    }

    fn record(&mut self, message: &PeerMessage) {
        if let Some(Body::Raft(raft)) = &message.body
            && raft.entries.is_empty()
        {
            self.0 = Some(raft.clone());
        }
    }
}
