//! Reasons for leader changes, for whoever looks at the cluster later. A leader that hands over tells its successor why,
//! and a new leader tells the others with its heartbeats. Nothing is decided by this.

use kvorum_proto::kvorumpb::{ElectionCause, ElectionReport, RaftMessage};
use raft::eraftpb::MessageType;

use crate::raft_node::Leadership;
use crate::types::{MemberId, Term};

/// Leader that was elected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderElection {
    /// Term of the leader.
    pub term: Term,
    /// Id of the leader.
    pub leader: MemberId,
    /// Reason, as the leader tells it.
    pub report: ElectionReport,
}

/// What this member knows about the last leaders.
#[derive(Debug, Default)]
pub(super) struct ElectionTracker {
    /// Last known leader, 0 for none.
    leader: u64,
    /// Time of its last message.
    heard_ms: u64,
    /// Time at which this member gave it up.
    lost_ms: Option<u64>,
    /// Reason of this leader for handing over.
    handover: ElectionReport,
    /// Reason of the leader that hands over to this member.
    received: Option<ElectionReport>,
    /// Election of this member, and its time.
    own: Option<(ElectionReport, u64)>,
    /// Term of the last election that was returned.
    returned: Term,
}

impl ElectionTracker {
    /// Records why this leader hands over.
    pub(super) fn hand_over(&mut self, cause: ElectionCause, requested_by: String) {
        self.handover = ElectionReport {
            cause: cause.into(),
            requested_by,
            ..ElectionReport::default()
        };
    }

    /// Adds what the receiver of a message should know.
    pub(super) fn add_report(&self, message: &mut RaftMessage, now_ms: u64) {
        if message.kind == MessageType::MsgTimeoutNow as i32 {
            message.election = Some(self.handover.clone());
        } else if message.kind == MessageType::MsgHeartbeat as i32
            && let Some((report, elected_ms)) = &self.own
        {
            message.election = Some(ElectionReport {
                age_ms: now_ms.saturating_sub(*elected_ms),
                ..report.clone()
            });
        }
    }

    /// Records a message of the current leader. Returns its election if this is the first time that it tells it.
    pub(super) fn on_leader_message(
        &mut self,
        leader: MemberId,
        term: Term,
        kind: i32,
        report: Option<ElectionReport>,
        now_ms: u64,
    ) -> Option<LeaderElection> {
        (self.leader, self.heard_ms) = (leader.0, now_ms);
        if kind == MessageType::MsgTimeoutNow as i32 {
            // A leader of an older version does not tell why.
            self.received = Some(report.unwrap_or_default());
            return None;
        }

        let report = report.filter(|_| term > self.returned)?;
        self.returned = term;
        Some(LeaderElection {
            term,
            leader,
            report,
        })
    }

    /// Records a change of leader or term. Returns the election if this member was elected.
    pub(super) fn on_change(
        &mut self,
        own: MemberId,
        before: Leadership,
        now: Leadership,
        now_ms: u64,
    ) -> Option<LeaderElection> {
        if before.is_leader {
            (self.leader, self.heard_ms) = (own.0, now_ms);
        }

        if now.is_leader && !(before.is_leader && before.term == now.term) {
            let report = self.explain(own, now_ms);
            self.own = Some((report.clone(), now_ms));
            self.returned = now.term;
            return Some(LeaderElection {
                term: now.term,
                leader: own,
                report,
            });
        }

        if !now.is_leader {
            self.own = None;
        }

        if now.leader == 0 {
            self.lost_ms.get_or_insert(now_ms);
        } else {
            self.lost_ms = None;
            self.received = None;
        }

        None
    }

    /// Returns why this member was elected now.
    fn explain(&mut self, own: MemberId, now_ms: u64) -> ElectionReport {
        let lost_ms = self.lost_ms.take().unwrap_or(now_ms);
        let report = match self.received.take() {
            Some(received) => received,
            None if self.leader == 0 => {
                return ElectionReport {
                    cause: ElectionCause::Started.into(),
                    ..ElectionReport::default()
                };
            }
            // It had lost its quorum, and nobody else was elected.
            None if self.leader == own.0 => ElectionReport::default(),
            None => ElectionReport {
                cause: ElectionCause::Silent.into(),
                silent_ms: lost_ms.saturating_sub(self.heard_ms),
                ..ElectionReport::default()
            },
        };

        ElectionReport {
            previous: self.leader,
            leaderless_ms: now_ms.saturating_sub(self.heard_ms),
            ..report
        }
    }
}
