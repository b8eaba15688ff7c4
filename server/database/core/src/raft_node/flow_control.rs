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
            // A late rejection can move a probe back to entries that the peer has already acknowledged. The library
            // then stays paused until a heartbeat response, which no longer resumes it. Send the next entries now.
            (MessageType::MsgAppendResponse, Some(progress))
                if accepts_repeated_entries(&message, progress) =>
            {
                self.step_raft(message);
                self.peer_progress(peer).resume();
                self.raw.raft.send_append(peer);
            }
            (MessageType::MsgAppend, _) if message.entries.is_empty() => {
                self.step_empty_append(message);
            }
            _ => self.step_raft(message),
        }
    }

    /// Does not acknowledge an empty append that raises the commit index, which would be two of a lone write's eight messages.
    ///
    /// To the leader, that is a lost response. If it was waiting for one, it repeats the append after its next heartbeat.
    fn step_empty_append(&mut self, append: Message) {
        let raft = &self.raw.raft;
        let (committed, queued) = (raft.raft_log.committed, raft.msgs.len());
        self.step_raft(append);

        let raft = &mut self.raw.raft;
        if raft.raft_log.committed > committed {
            raft.msgs.truncate(queued);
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

/// Returns `true` if the peer accepts the current probe, and that probe had only entries that it had acknowledged before.
fn accepts_repeated_entries(response: &Message, progress: &Progress) -> bool {
    progress.state == ProgressState::Probe
        && !response.reject
        && response.index <= progress.matched
        && progress.next_idx <= progress.matched
        && progress.next_idx <= response.index + 1
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use kvorum_proto::kvorumpb::{Command, RaftMessage};

    use super::super::{MESSAGE_BYTES_MAX, RaftNodeOptions, RaftStart, Ready, encode_conf_state};
    use super::*;
    use crate::raft_log::{Entry, EntryKind, HardState};
    use crate::types::{Index, MemberId};

    fn node(id: u64) -> RaftNode {
        node_from(id, RaftStart::default())
    }

    fn node_from(id: u64, start: RaftStart) -> RaftNode {
        let options = RaftNodeOptions {
            id,
            election_ticks: 10,
            heartbeat_ticks: 1,
            seed: 1,
        };
        let start = RaftStart {
            conf_state: encode_conf_state(&[1, 2]),
            ..start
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
            let command = Command {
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

    /// Passes the pending messages of one node to the other, and returns their number.
    fn deliver(from: &mut RaftNode, to: &mut RaftNode) -> usize {
        let messages = take_messages(from);
        for message in &messages {
            to.step(message.clone()).expect("a valid message");
        }
        messages.len()
    }

    #[test]
    fn commit_gets_no_response_but_a_repeated_probe_does() {
        let (mut leader, mut follower) = (node(1), node(2));
        run_slow_link(&mut leader, &mut follower);
        let proposed = leader.propose(vec![Command::default()], 0);
        proposed.expect("the node is the leader");

        assert_eq!(deliver(&mut leader, &mut follower), 1);
        assert_eq!(deliver(&mut follower, &mut leader), 1);
        let [commit] = &take_messages(&mut leader)[..] else {
            panic!("the leader sends its commit index");
        };

        for responses in [0, 1] {
            follower.step(commit.clone()).expect("a valid message");
            assert_eq!(follower.committed(), leader.last_entry().0);
            assert_eq!(take_messages(&mut follower).len(), responses);
        }
    }

    /// Returns a log of uncommitted entries of term 1, each of which fills a message.
    fn uncommitted_log(last_index: u64) -> RaftStart {
        let entry = |index| Entry {
            term: 1,
            index,
            kind: EntryKind::Normal,
            data: vec![0_u8; MESSAGE_BYTES_MAX].into(),
        };
        RaftStart {
            hard_state: HardState {
                term: 1,
                vote: 0,
                commit: 0,
            },
            entries: (1..=last_index).map(entry).collect(),
            ..RaftStart::default()
        }
    }

    #[test]
    fn late_rejection_does_not_stall_replication() {
        const INHERITED: u64 = 4;

        let mut leader = node_from(1, uncommitted_log(INHERITED));
        let mut follower = node(2);

        // The follower receives the inherited entries but not the leader's own, so nothing commits. Its first rejection
        // is delayed.
        let mut late_rejection = None;
        for _ in 0..100 {
            leader.tick(true);
            for message in take_messages(&mut leader) {
                if message.entries.iter().all(|entry| entry.index <= INHERITED) {
                    follower.step(message).expect("a valid message");
                }
            }
            for response in take_messages(&mut follower) {
                if response.reject && late_rejection.is_none() {
                    late_rejection = Some(response);
                } else {
                    leader.step(response).expect("a valid message");
                }
            }
        }
        assert_eq!(leader.progress()[0].matched, Index(INHERITED));
        assert_eq!(leader.committed(), Index(0));

        // The connection breaks, and the leader takes the rejection for the response to its new probe.
        take_messages(&mut leader);
        leader.report_unreachable(MemberId(2));
        let rejection = late_rejection.expect("the empty follower rejects the first probe");
        assert_eq!((rejection.index, rejection.reject_hint), (INHERITED, 0));
        leader.step(rejection).expect("a valid message");

        run_slow_link(&mut leader, &mut follower);
        assert_eq!(leader.committed(), Index(INHERITED + 1));
    }
}
