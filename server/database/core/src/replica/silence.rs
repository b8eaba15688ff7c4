//! Detection of a leader that has gone silent, as after a power loss, when nothing refuses a connection.
//!
//! A follower suspects its leader after a silence that is unusual for their link, and tells the other voters. It keeps
//! the leader until a majority has the same suspicion, so one bad link disturbs no client. The majority then starts the
//! same [failover](super::failover) as after a crash.
//!
//! The threshold follows the round-trip time and the longest recent gap. On a jittery link or a busy host it reaches the
//! election timeout, which turns this detection off.

use std::collections::BTreeMap;

use kvorum_proto::kvorumpb::{LeaderSilence, peer_message::Body};

use super::Replica;
use super::failover::Evidence;
use super::output::ReplicaOutput;
use super::peer_messages::control;
use crate::types::{MemberId, Term};

/// What a follower knows about the silence of its leader. Each message of a leader replaces it.
#[derive(Debug)]
pub(super) struct Silence {
    leader: MemberId,
    term: Term,
    /// Time of the leader's last message.
    heard_ms: u64,
    /// End of this member's own last pause, during which it could hear nothing.
    resumed_ms: u64,
    /// Time of the last report of each peer.
    peers: BTreeMap<MemberId, u64>,
    /// True if this member should send its own report.
    is_report_due: bool,
    has_started_failover: bool,
}

impl Replica {
    /// Records a Raft message that this member has processed.
    pub(super) fn end_silence(&mut self, from: MemberId, now_ms: u64) {
        // The gaps between a leader's messages determine the silence threshold. Record the gap even if the leader has
        // been replaced: it was only slow, and its successor should get more time.
        if let Some(silence) = self.silence.take_if(|silence| silence.leader == from) {
            self.timeouts
                .record_gap(now_ms.saturating_sub(silence.heard_ms));
        }

        let leadership = self.node.leadership();
        if leadership.leader == from.0 {
            self.withdraw_evidence(Evidence::Silence);
            self.silence = Some(Silence {
                leader: from,
                term: leadership.term,
                heard_ms: now_ms,
                resumed_ms: 0,
                peers: BTreeMap::new(),
                is_report_due: false,
                has_started_failover: false,
            });
        }
    }

    /// Checks the silence at a tick, which came `since_tick_ms` after the previous one.
    pub(super) fn tick_silence(&mut self, since_tick_ms: u64, now_ms: u64) {
        // `silence_min_ms` is at least four ticks, so a gap of half of it means that this process has missed a tick. It
        // could not receive messages during that pause, so measure the silence from now.
        if let Some(silence) = &mut self.silence
            && since_tick_ms > self.options.silence_min_ms / 2
        {
            silence.resumed_ms = now_ms;
        }

        self.check_silence(true, now_ms);
    }

    pub(super) fn on_silence_report(&mut self, from: MemberId, report: LeaderSilence, now_ms: u64) {
        if let Some(silence) = &mut self.silence
            && silence.term.0 == report.term
            && self.node.is_voter(from)
        {
            silence.peers.insert(from, now_ms);
            self.check_silence(false, now_ms);
        }
    }

    pub(super) fn send_silence_report(&mut self, out: &mut ReplicaOutput) {
        let own = self.id();
        if let Some(silence) = &mut self.silence
            && std::mem::take(&mut silence.is_report_due)
        {
            let report = LeaderSilence {
                term: silence.term.0,
            };
            let peers = self
                .node
                .voters()
                .into_iter()
                .filter(|id| ![own, silence.leader].contains(id));
            out.messages
                .extend(peers.map(|id| control(id, Body::LeaderSilence(report))));
        }
    }

    /// Starts the failover if a majority suspects the leader. Reports are repeated at each tick, and expire.
    fn check_silence(&mut self, is_tick: bool, now_ms: u64) {
        let own = self.id();
        let threshold_ms = self.timeouts.silence_ms(self.options.silence_min_ms);
        let Some(silence) = &mut self.silence else {
            return;
        };

        // After an election timeout, Raft starts an election by itself. This detection therefore covers only the time
        // between the threshold and that timeout.
        let silent_ms = now_ms.saturating_sub(silence.heard_ms.max(silence.resumed_ms));
        if !(threshold_ms..self.timeouts.detection_ms()).contains(&silent_ms)
            || silence.term != self.node.leadership().term
            || !self.node.is_voter(own)
        {
            return;
        }

        // This also runs for each report of a peer. If every report triggered another one, the followers would exchange
        // them without pause, so only a tick repeats this member's own.
        silence.is_report_due |= is_tick;

        // A peer that hears from the leader again does not withdraw its report; it only stops repeating it. Only recent
        // reports count for that reason.
        let suspects = |id| {
            let reported_ms = silence.peers.get(&id);
            id == own
                || reported_ms.is_some_and(|ms| now_ms.saturating_sub(*ms) <= threshold_ms / 2)
        };
        if !silence.has_started_failover && self.node.has_quorum(suspects) {
            silence.has_started_failover = true;

            // The peers ignore pre-vote requests until they see a majority too, and they may need this member's report
            // for that. It is sent now instead of at the next tick.
            silence.is_report_due = true;
            self.start_failover(Evidence::Silence, now_ms);
        }
    }
}
