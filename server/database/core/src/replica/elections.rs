//! Reasons for leader changes, for diagnostics only. A leader that transfers leadership sends the reason to its
//! successor, and the new leader passes it on in its heartbeats until each follower has it.

use std::collections::BTreeSet;

use kvorum_proto::kvorumpb::{ElectionCause, ElectionReport, RaftMessage};

use crate::raft_node::{Leadership, MessageKind};
use crate::types::{MemberId, Term};

/// Outcome of an election.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaderElection {
    /// Term of the leader.
    pub term: Term,
    /// ID of the leader.
    pub leader: MemberId,
    /// Reason for the election, as reported by the leader.
    pub report: ElectionReport,
}

/// Tracks recent leaders to explain leader changes.
#[derive(Debug, Default)]
pub(super) struct ElectionTracker {
    /// Last known leader, 0 for none.
    leader: u64,
    /// Time of that leader's last message.
    last_contact_ms: u64,
    /// Time at which this member considered that leader lost.
    lost_ms: Option<u64>,
    /// True if that leader's host has refused a connection since its last message.
    has_crashed: bool,
    /// Reason for this leader's outgoing transfer.
    outgoing_transfer: ElectionReport,
    /// Reason for a leadership transfer to this member.
    incoming_transfer: Option<ElectionReport>,
    /// Report and time of this member's own election.
    own: Option<(ElectionReport, u64)>,
    /// Followers that have that report.
    informed: BTreeSet<MemberId>,
    /// Term of the last election reported to the caller.
    reported_term: Term,
}

impl ElectionTracker {
    /// Records why this leader is transferring leadership.
    pub(super) fn record_transfer(&mut self, cause: ElectionCause, requested_by: String) {
        self.outgoing_transfer = ElectionReport {
            cause: cause.into(),
            requested_by,
            ..ElectionReport::default()
        };
    }

    pub(super) fn record_crash(&mut self) {
        self.has_crashed = true;
    }

    /// Attaches the election report to a heartbeat, or the transfer reason to `MsgTimeoutNow`. An empty report in a
    /// heartbeat response requests the report, as after a restart.
    pub(super) fn add_report(&self, message: &mut RaftMessage, now_ms: u64) {
        let kind = MessageKind::of(message);
        if kind == MessageKind::TimeoutNow {
            message.election = Some(self.outgoing_transfer.clone());
        } else if kind == MessageKind::HeartbeatResponse {
            message.election = (self.reported_term.0 < message.term).then(ElectionReport::default);
        } else if kind == MessageKind::Heartbeat
            && !self.informed.contains(&MemberId(message.to))
            && let Some((report, elected_ms)) = &self.own
        {
            message.election = Some(ElectionReport {
                age_ms: now_ms.saturating_sub(*elected_ms),
                ..report.clone()
            });
        }
    }

    pub(super) fn on_heartbeat_response(&mut self, from: MemberId, requests_report: bool) {
        if requests_report {
            self.informed.remove(&from);
        } else {
            self.informed.insert(from);
        }
    }

    /// Records a message from the current leader. Returns its election the first time that the leader reports it.
    pub(super) fn on_leader_message(
        &mut self,
        leader: MemberId,
        term: Term,
        kind: MessageKind,
        report: Option<ElectionReport>,
        now_ms: u64,
    ) -> Option<LeaderElection> {
        self.leader = leader.0;
        self.has_crashed = false;
        self.last_contact_ms = now_ms;
        if kind == MessageKind::TimeoutNow {
            self.incoming_transfer = Some(report.unwrap_or_default());
            return None;
        }

        let report = report.filter(|_| term > self.reported_term)?;
        self.reported_term = term;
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
        current: Leadership,
        now_ms: u64,
    ) -> Option<LeaderElection> {
        if before.is_leader {
            self.leader = own.0;
            self.last_contact_ms = now_ms;
        }

        if current.is_leader && !(before.is_leader && before.term == current.term) {
            let report = self.build_report(own, now_ms);
            self.own = Some((report.clone(), now_ms));
            self.informed.clear();
            self.reported_term = current.term;
            return Some(LeaderElection {
                term: current.term,
                leader: own,
                report,
            });
        }

        if !current.is_leader {
            self.own = None;
        }

        if current.leader == 0 {
            self.lost_ms.get_or_insert(now_ms);
        } else {
            self.lost_ms = None;
            self.incoming_transfer = None;
        }

        None
    }

    /// Builds the report for this member's election.
    fn build_report(&mut self, own: MemberId, now_ms: u64) -> ElectionReport {
        let lost_ms = self.lost_ms.take().unwrap_or(now_ms);
        let report = match self.incoming_transfer.take() {
            Some(report) => report,
            None if self.leader == 0 => {
                return ElectionReport {
                    cause: ElectionCause::Started.into(),
                    ..ElectionReport::default()
                };
            }
            // This member lost its quorum and was reelected, with no other leader in between.
            None if self.leader == own.0 => ElectionReport::default(),
            None if self.has_crashed => ElectionReport {
                cause: ElectionCause::Crashed.into(),
                ..ElectionReport::default()
            },
            None => ElectionReport {
                cause: ElectionCause::Unresponsive.into(),
                unresponsive_ms: lost_ms.saturating_sub(self.last_contact_ms),
                ..ElectionReport::default()
            },
        };

        ElectionReport {
            previous: self.leader,
            leaderless_ms: now_ms.saturating_sub(self.last_contact_ms),
            ..report
        }
    }
}
