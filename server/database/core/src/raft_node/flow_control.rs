//! Only a response to an append makes the leader send more entries to a peer whose window is full.
//!
//! The Raft library takes every heartbeat response as a sign that an append was lost, and sends another megabyte.
//! Heartbeats have their own connection, so on a slow link they overtake the appends, and the copies pile up faster than
//! the link drains them. Like etcd's library, this module detects a loss with an empty append instead.

use raft::eraftpb::{Message, MessageType};
use raft::{Progress, ProgressState, StateRole};

use super::RaftNode;

impl RaftNode {
    pub(super) fn step_with_flow_control(&mut self, message: Message) {
        let raft = &self.raw.raft;
        let is_for_leader = raft.state == StateRole::Leader && message.term == raft.term;
        let peer = message.from;
        let progress = raft.prs().get(peer).filter(|_| is_for_leader);

        match (message.msg_type, progress) {
            (MessageType::MsgHeartbeatResponse, Some(progress)) if progress.is_paused() => {
                let Some(append) = self.empty_append(peer, progress) else {
                    return self.step_raft(message);
                };

                // The response must still count for reads and for the quorum check. In this state, it does nothing else.
                let before = (progress.state, progress.paused);
                self.peer_progress(peer).state = ProgressState::Snapshot;
                self.step_raft(message);

                let progress = self.peer_progress(peer);
                (progress.state, progress.paused) = before;
                self.raw.raft.msgs.push(append);
            }
            // The library ends probing only if the peer acknowledges new entries.
            (MessageType::MsgAppendResponse, Some(progress))
                if accepts_empty_probe(&message, progress) =>
            {
                self.step_raft(message);
                self.peer_progress(peer).become_replicate();
                self.raw.raft.send_append(peer);
            }
            _ => self.step_raft(message),
        }
    }

    fn step_raft(&mut self, message: Message) {
        // Raft's errors can be ignored here: they concern messages of an older term or of a removed member.
        let _ignored = self.raw.step(message);
    }

    fn peer_progress(&mut self, peer: u64) -> &mut Progress {
        let progress = self.raw.raft.mut_prs().get_mut(peer);
        progress.expect("a response does not change the membership")
    }

    /// Returns an append without entries at the peer's next index; `None` if the peer needs a snapshot.
    fn empty_append(&self, peer: u64, progress: &Progress) -> Option<Message> {
        let raft = &self.raw.raft;
        if progress.state == ProgressState::Snapshot
            || progress.pending_request_snapshot != raft::INVALID_INDEX
            || progress.next_idx < raft.raft_log.first_index()
        {
            return None;
        }

        let index = progress.next_idx - 1;
        Some(Message {
            msg_type: MessageType::MsgAppend,
            from: raft.id,
            to: peer,
            term: raft.term,
            index,
            log_term: raft.raft_log.term(index).ok()?,
            commit: raft.raft_log.committed,
            ..Message::default()
        })
    }
}

fn accepts_empty_probe(response: &Message, progress: &Progress) -> bool {
    progress.state == ProgressState::Probe
        && !response.reject
        && response.index == progress.matched
        && progress.next_idx == progress.matched + 1
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use kvorum_proto::kvorumpb::RaftMessage;

    use super::super::{MESSAGE_BYTES_MAX, RaftNodeOptions, RaftStart, Ready, encode_conf_state};
    use super::*;
    use crate::types::MemberId;

    fn node(id: u64) -> RaftNode {
        let options = RaftNodeOptions {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 1,
        };
        let start = RaftStart {
            conf_state: encode_conf_state(&[1, 2]),
            ..RaftStart::default()
        };
        RaftNode::new(options, start).expect("a valid start")
    }

    fn take_messages(node: &mut RaftNode) -> Vec<RaftMessage> {
        let mut ready = Ready::default();
        while node.ready(&mut ready) {
            for batch in std::mem::take(&mut ready.log_batches) {
                node.on_persisted(batch.number, &mut ready);
            }
        }
        ready.messages
    }

    /// Runs a link that delivers one append with entries per ten heartbeats. Returns the number of entries sent, and
    /// the most that were in flight.
    fn run_slow_link(leader: &mut RaftNode, follower: &mut RaftNode) -> (usize, usize) {
        let mut link: VecDeque<RaftMessage> = VecDeque::new();
        let mut sent = 0;
        let mut in_flight_max = 0;

        for tick in 0..500 {
            leader.tick(true);
            for message in take_messages(leader) {
                sent += message.entries.len();
                if message.kind == MessageType::MsgAppend as i32 {
                    link.push_back(message);
                } else {
                    follower.step(message).expect("a valid message");
                }
            }
            in_flight_max = in_flight_max.max(link.iter().map(|append| append.entries.len()).sum());

            let mut has_capacity = tick % 10 == 0;
            while let Some(append) = link.pop_front_if(|append| {
                append.entries.is_empty() || std::mem::take(&mut has_capacity)
            }) {
                follower.step(append).expect("a valid message");
            }
            for response in take_messages(follower) {
                leader.step(response).expect("a valid message");
            }
        }
        (sent, in_flight_max)
    }

    #[test]
    fn slow_link_carries_each_entry_once() {
        const BACKLOG: usize = 40;

        for is_probe_lost in [false, true] {
            let mut leader = node(1);
            let mut follower = node(2);
            run_slow_link(&mut leader, &mut follower);

            leader.report_unreachable(MemberId(2));
            let mut put = kvorum_proto::etcdserverpb::PutRequest {
                key: "k".into(),
                ..Default::default()
            };
            put.value = vec![0; MESSAGE_BYTES_MAX].into();
            let command = kvorum_proto::kvorumpb::Command {
                op: Some(kvorum_proto::kvorumpb::command::Op::Put(put)),
                ..Default::default()
            };
            leader
                .propose(vec![command; BACKLOG], 0)
                .expect("the node is the leader");
            if is_probe_lost {
                take_messages(&mut leader);
            }

            let (sent, in_flight_max) = run_slow_link(&mut leader, &mut follower);
            assert_eq!(follower.last_entry(), leader.last_entry());
            assert_eq!(sent, BACKLOG);
            assert!(in_flight_max <= 16, "{in_flight_max}");
        }
    }
}
