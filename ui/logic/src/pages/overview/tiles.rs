//! Content of the leader tile.

use kvorum_admin_api::health::Severity;
use kvorum_admin_api::{LeaderChange, Overview, explain, format};

use crate::charts::leadership;
use crate::charts::plot::TimeRange;
use crate::components::tile::Stat;

/// Time for which the cause of an unplanned leader change is pointed out.
const RECENT_CHANGE_MS: u64 = 3_600_000;

/// Formats a duration in its largest unit.
pub fn round_duration(ms: u64) -> String {
    let text = format::duration(ms);
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Names the leader, with its time in office and either a recent failure or the number of changes.
pub fn leader(overview: &Overview, changes: &[LeaderChange], time: TimeRange) -> Stat {
    let raft = &overview.raft;
    if raft.leader_id.is_none() {
        return Stat {
            severity: Some(Severity::Critical),
            ..Stat::new("None", "writes are blocked")
        };
    }

    let Some(latest) = changes.first().filter(|latest| latest.term == raft.term) else {
        return Stat::new(&raft.leader_name, "");
    };
    let in_office_ms = overview.now.unix_ms.saturating_sub(latest.unix_ms);
    let is_failure = explain::leader_change_severity(&latest.cause) != Severity::Good
        && in_office_ms < RECENT_CHANGE_MS;

    let history = if is_failure && !latest.previous.is_empty() {
        format!(
            "{}: {}",
            latest.previous,
            leadership::kind(&latest.cause).to_ascii_lowercase()
        )
    } else {
        let is_counted = |change: &&LeaderChange| {
            change.unix_ms >= time.start_ms() && !change.previous.is_empty()
        };
        let count = format::plural(
            changes.iter().filter(is_counted).count() as u64,
            "change",
            "changes",
        );
        format!("{count} in {}", round_duration(time.span_ms))
    };
    Stat::new(
        &raft.leader_name,
        format!("for {} · {history}", round_duration(in_office_ms)),
    )
    .warn_if(is_failure)
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::LeaderChangeCause;

    use super::*;

    const HOUR: TimeRange = TimeRange {
        end_ms: 7_200_000,
        span_ms: 3_600_000,
    };

    #[test]
    fn points_out_only_a_recent_failure_of_the_leader() {
        let note = |unix_ms, cause| {
            let mut overview = Overview::default();
            overview.raft.leader_id = Some(kvorum_admin_api::MemberId(2));
            overview.now.unix_ms = HOUR.end_ms;
            let change = LeaderChange {
                unix_ms,
                cause,
                previous: "kv1".into(),
                ..LeaderChange::default()
            };
            let stat = leader(&overview, &[change], HOUR);
            (stat.note, stat.severity.is_some())
        };

        assert_eq!(
            note(6_950_000, LeaderChangeCause::Crashed),
            ("for 4 min · kv1: crash".into(), true)
        );
        assert_eq!(
            note(6_950_000, LeaderChangeCause::Stopped),
            ("for 4 min · 1 change in 1 h".into(), false)
        );
        assert_eq!(
            note(0, LeaderChangeCause::Crashed),
            ("for 2 h · 0 changes in 1 h".into(), false)
        );
    }
}
