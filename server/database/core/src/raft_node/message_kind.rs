//! The kinds of Raft messages that the replica tells apart. On the wire, a kind is the Raft library's number for it.

use kvorum_proto::kvorumpb::RaftMessage;
use raft::eraftpb::MessageType;

/// Kind of a [`RaftMessage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MessageKind {
    Append,
    Heartbeat,
    HeartbeatResponse,
    PreVoteRequest,
    PreVoteResponse,
    VoteRequest,
    Snapshot,
    /// Makes the target of a leadership transfer campaign.
    TimeoutNow,
    /// Any other number, valid or not. [`RaftNode::step`](super::RaftNode::step) rejects the invalid ones.
    Other,
}

const KINDS: [(MessageType, MessageKind); 8] = [
    (MessageType::MsgAppend, MessageKind::Append),
    (MessageType::MsgHeartbeat, MessageKind::Heartbeat),
    (
        MessageType::MsgHeartbeatResponse,
        MessageKind::HeartbeatResponse,
    ),
    (MessageType::MsgRequestPreVote, MessageKind::PreVoteRequest),
    (
        MessageType::MsgRequestPreVoteResponse,
        MessageKind::PreVoteResponse,
    ),
    (MessageType::MsgRequestVote, MessageKind::VoteRequest),
    (MessageType::MsgSnapshot, MessageKind::Snapshot),
    (MessageType::MsgTimeoutNow, MessageKind::TimeoutNow),
];

impl MessageKind {
    /// Classifies a message, which need not have been validated.
    pub(crate) fn of(message: &RaftMessage) -> Self {
        KINDS
            .into_iter()
            .find(|(message_type, _)| *message_type as i32 == message.kind)
            .map_or(Self::Other, |(_, kind)| kind)
    }
}
