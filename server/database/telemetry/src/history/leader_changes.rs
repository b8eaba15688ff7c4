//! Leader changes with their causes.

use std::time::Duration;

use kvorum_admin_api::{LeaderChange, LeaderChangeCause, explain};
use kvorum_core::MemberId;
use kvorum_core::replica::LeaderElection;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::ElectionCause;
use kvorum_types::Timestamp;

use crate::history::availability::Pause;
use crate::history::election_slot::RecordedElection;
use crate::member_names;

/// Returns the record of an election that has just been reported, with the members' current names.
pub(super) fn to_record(election: LeaderElection) -> RecordedElection {
    let report = election.report;
    let elected = Timestamp::now() - Duration::from_millis(report.age_ms);

    // The member list lacks a removed leader, and is empty until a joining member has received a state.
    let named = |id: u64| (id, member_names::get(id).unwrap_or_default());

    RecordedElection {
        term: election.term.0,
        unix_ms: elected.unsigned_ms(),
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
    }
}

/// Returns the record of an election that only another member has seen.
pub(super) fn from_peer(change: LeaderChange) -> RecordedElection {
    // The IDs only serve to look up names, which are known here. A previous ID of 0 means that there was no leader.
    const UNKNOWN_ID: u64 = u64::MAX;
    let previous_id = change.leaderless_ms.map_or(0, |_| UNKNOWN_ID);

    RecordedElection {
        term: change.term,
        unix_ms: change.unix_ms,
        leader: (UNKNOWN_ID, change.leader),
        previous: (previous_id, change.previous),
        leaderless_ms: u32::try_from(change.leaderless_ms.unwrap_or(0)).unwrap_or(u32::MAX),
        cause: change.cause,
    }
}

/// Resolves member names again, because they may have been unknown at the time of the election.
pub(super) fn with_current_names(
    election: RecordedElection,
    members: &[pb::Member],
) -> LeaderChange {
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

/// Explains a leader change for the log, with the pause that this member has seen before it.
pub(super) fn explain_locally(
    mut change: LeaderChange,
    is_restarting: bool,
    pause: Option<&Pause>,
) -> String {
    // Only the other members know whether they were stopped too.
    if is_restarting {
        let succession = explain::describe_succession(&change);
        return format!("{succession}: first election since this member's restart.");
    }

    // A member that was cut off has seen a pause that the cluster did not have, so the leader's report comes first.
    if let Some(pause) = pause.filter(|_| change.cause == LeaderChangeCause::Unknown) {
        pause.explain(&mut change);
    }
    explain::explain_leader_change(&change)
}
