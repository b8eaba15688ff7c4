//! Leader changes with their reasons, and the figures over time, as the console asks for them.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_console_api::{HistoryPoint, LeaderChange, LeaderChangeCause, explain};
use kvorum_core::replica::LeaderElection;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ElectionCause;

use crate::handle::MemberHandle;
use crate::metrics::recorder::RecordedElection;
use crate::runtime::state::MemberState;

/// Records an election, with the names that the members have now.
pub(crate) fn record(shared: &MemberState, election: LeaderElection) {
    let report = election.report;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let elected = now
        .unwrap_or_default()
        .saturating_sub(Duration::from_millis(report.age_ms));
    let view = shared.view.read().clone();
    let named = |id: u64| {
        let member = view.members.iter().find(|member| member.id == id);
        (id, member.map(|m| m.name.clone()).unwrap_or_default())
    };

    let recorded = RecordedElection {
        term: election.term.0,
        unix_ms: u64::try_from(elected.as_millis()).unwrap_or_default(),
        leader: named(election.leader.0),
        previous: named(report.previous),
        leaderless_ms: u32::try_from(report.leaderless_ms).unwrap_or(u32::MAX),
        cause: match report.cause() {
            ElectionCause::Unspecified => LeaderChangeCause::Unknown,
            ElectionCause::Started => LeaderChangeCause::Started,
            ElectionCause::Silent => LeaderChangeCause::Silent {
                silent_ms: report.silent_ms,
            },
            ElectionCause::Stopped => LeaderChangeCause::Stopped,
            ElectionCause::SlowDisk => LeaderChangeCause::SlowDisk,
            ElectionCause::Corrupt => LeaderChangeCause::Damaged,
            ElectionCause::Requested => LeaderChangeCause::Requested {
                by: report.requested_by,
            },
        },
    };

    let is_new = shared.recorder.lock().push_election(&recorded);
    if is_new {
        let change = named_now(recorded, &view.members);
        let explanation = explain::explain_leader_change(&change);
        tracing::info!(term = change.term, explanation, "leader changed");
    }
}

/// Replaces ids by the names that the members have now: they may have been unknown at the time of the election.
fn named_now(election: RecordedElection, members: &[pb::Member]) -> LeaderChange {
    let name = |(id, name): (u64, String)| {
        let member = members.iter().find(|member| member.id == id);
        match member.map_or(name, |member| member.name.clone()) {
            name if name.is_empty() && id != 0 => format!("{id:x}"),
            name => name,
        }
    };
    LeaderChange {
        term: election.term,
        unix_ms: election.unix_ms,
        leaderless_ms: (election.previous.0 != 0).then_some(election.leaderless_ms.into()),
        leader: name(election.leader),
        previous: name(election.previous),
        cause: election.cause,
    }
}

impl MemberHandle {
    /// Returns the leader changes that this member remembers, oldest first.
    #[must_use]
    pub fn leader_changes(&self) -> Vec<LeaderChange> {
        let members = self.members();
        let elections = self.shared.recorder.lock().elections();
        let named = |election| named_now(election, &members);
        elections.into_iter().map(named).collect()
    }

    /// Returns the figures of the last `span_s` seconds before `end_unix_s`, oldest first, and the seconds from one
    /// point to the next.
    #[must_use]
    pub fn history(&self, end_unix_s: u64, span_s: u64) -> (u32, Vec<HistoryPoint>) {
        self.shared.recorder.lock().history(end_unix_s, span_s)
    }

    /// Returns the figures of the last full second.
    #[must_use]
    pub fn latest_figures(&self) -> HistoryPoint {
        self.shared.recorder.lock().latest().clone()
    }

    /// Returns the times at which existing revisions were written, seconds since 1970, as exactly as they are recorded:
    /// within one second for ten minutes, ten for six hours, 60 for two weeks. `None` if a time is unknown.
    #[must_use]
    pub fn revision_times(&self, revisions: &[i64]) -> Vec<Option<u64>> {
        let now = SystemTime::now().duration_since(UNIX_EPOCH);
        let now_unix_s = now.unwrap_or_default().as_secs();
        let recorder = self.shared.recorder.lock();
        recorder.revision_times(now_unix_s, revisions)
    }
}
