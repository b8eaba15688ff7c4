//! Recorded history: leader changes with their causes, and metrics.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kvorum_admin_api::{ClusterActivity, HistoryPoint, LeaderChange, LeaderChangeCause, explain};
use kvorum_core::MemberId;
use kvorum_core::replica::LeaderElection;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ElectionCause;

use crate::inspect::inspector::Inspector;
use crate::member_names;
use crate::metrics::recorder::{PeerHistory, RecordedElection};
use crate::runtime::state::MemberState;

/// Records an election with the members' current names.
pub(crate) fn record(shared: &MemberState, election: LeaderElection) {
    let report = election.report;
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    let elected = now
        .unwrap_or_default()
        .saturating_sub(Duration::from_millis(report.age_ms));
    let view = shared.view.read().clone();

    // The view lacks a removed leader, and is empty until a joining member has received a state.
    let named = |id: u64| (id, member_names::get(id).unwrap_or_default());

    let recorded = RecordedElection {
        term: election.term.0,
        unix_ms: u64::try_from(elected.as_millis()).unwrap_or_default(),
        leader: named(election.leader.0),
        previous: named(report.previous),
        leaderless_ms: u32::try_from(report.leaderless_ms).unwrap_or(u32::MAX),
        cause: match report.cause() {
            ElectionCause::Unspecified => LeaderChangeCause::Unknown,
            ElectionCause::Started => LeaderChangeCause::Started,
            ElectionCause::Unresponsive => LeaderChangeCause::Unresponsive {
                duration_ms: report.unresponsive_ms,
            },
            ElectionCause::Crashed => LeaderChangeCause::Crashed,
            ElectionCause::Stopped => LeaderChangeCause::Stopped,
            ElectionCause::SlowDisk => LeaderChangeCause::SlowDisk,
            ElectionCause::Arbiter => LeaderChangeCause::Arbiter,
            ElectionCause::Corrupt => LeaderChangeCause::Corrupt,
            ElectionCause::Requested => LeaderChangeCause::Requested {
                by: report.requested_by,
            },
        },
    };

    let is_new = shared.recorder.lock().push_election(&recorded);
    if is_new {
        let change = with_current_names(recorded, &view.members);
        let explanation = explain::explain_leader_change(&change);
        tracing::info!(term = change.term, explanation, "leader changed");
    }
}

/// Resolves member names again, because they may have been unknown at the time of the election.
fn with_current_names(election: RecordedElection, members: &[pb::Member]) -> LeaderChange {
    let known_name = |(id, name): (u64, String)| {
        let member = members.iter().find(|member| member.id == id);
        member.map_or(name, |member| member.name.clone())
    };
    let leader = MemberId(election.leader.0);

    LeaderChange {
        term: election.term,
        unix_ms: election.unix_ms,
        leaderless_ms: (election.previous.0 != 0).then_some(election.leaderless_ms.into()),
        leader: match known_name(election.leader) {
            name if name.is_empty() => leader.to_string(),
            name => name,
        },
        // A member that has left is unknown to one that started later. Other members can complete the record.
        previous: known_name(election.previous),
        cause: election.cause,
    }
}

impl Inspector {
    /// Returns the leader changes that this member has recorded, oldest first.
    #[must_use]
    pub fn leader_changes(&self) -> Vec<LeaderChange> {
        let members = self.handle.members();
        let elections = self.handle.shared.recorder.lock().elections();
        let named = |election| with_current_names(election, &members);
        elections.into_iter().map(named).collect()
    }

    /// Returns the step in seconds, and the metrics of the `span_s` seconds before `end_unix_s`, oldest first.
    #[must_use]
    pub fn history(&self, end_unix_s: u64, span_s: u64) -> (u32, Vec<HistoryPoint>) {
        self.handle
            .shared
            .recorder
            .lock()
            .history(end_unix_s, span_s)
    }

    /// Returns this member's copies of its peers' points in the same span as [`Self::history`], without those before
    /// `since_unix_s`. Of the peers in `reachable`, returns only the minutes before their earlier failures.
    #[must_use]
    pub fn peer_histories(
        &self,
        end_unix_s: u64,
        span_s: u64,
        since_unix_s: u64,
        reachable: &[u64],
    ) -> Vec<PeerHistory> {
        let recorder = self.handle.shared.recorder.lock();
        recorder
            .peers
            .histories(end_unix_s, span_s, since_unix_s, reachable)
    }

    /// Returns the requests, errors and watchers of all members, from the points that the peers have sent.
    #[must_use]
    pub fn cluster_activity(&self) -> ClusterActivity {
        self.handle.shared.recorder.lock().cluster_activity()
    }

    /// Returns the metrics of the last full second.
    #[must_use]
    pub fn latest_metrics(&self) -> HistoryPoint {
        self.handle.shared.recorder.lock().latest().clone()
    }
}
