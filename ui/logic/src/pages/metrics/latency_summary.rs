//! The tiles above the charts of the commit latency.

use kvorum_admin_api::slowness::Diagnosis;
use kvorum_admin_api::{Latency, Verdict};

use crate::charts::lines::{Members, Quantile};
use crate::components::tile::Stat;

/// Returns the time and the value of the highest point in the chart of the p99, in milliseconds.
pub fn highest_p99(members: Members<'_>) -> Option<(u64, f64)> {
    let lines = members.each_latency(Latency::Commit, Quantile::P99);
    let points = lines.into_iter().flat_map(|line| line.points);
    let values = points.filter_map(|(unix_ms, ms)| Some((unix_ms, ms?)));
    values.max_by(|a, b| a.1.total_cmp(&b.1))
}

/// Names the cause of slow writes.
pub fn describe_cause(diagnosis: &Diagnosis) -> Stat {
    match (&diagnosis.cause, diagnosis.finding.verdict) {
        (Some((cause, member)), _) => Stat::new(cause.name(), format!("on {member}")).warn_if(true),
        (None, Verdict::Good) => Stat::new("None", "writes are fast"),
        (None, Verdict::Unknown) => Stat::new("–", ""),
        (None, Verdict::Warning | Verdict::Critical) => Stat::new("Unknown", ""),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{LatencyQuantiles, MemberResponse};

    use super::*;
    use crate::charts::history::tests::quiet_hour;

    #[test]
    fn no_stage_is_slower_than_the_whole_commit() {
        let mut history = quiet_hour();
        let MemberResponse::Report(points) = &mut history.members[0].response else {
            panic!("the member has responded");
        };
        // The batch of a write that has timed out commits after an outage.
        points[100].stages.replication = Some(LatencyQuantiles {
            p50_ms: 7520.0,
            p99_ms: 7520.0,
        });

        let members = Members::new(&history, None);
        let stage = members.quantiles(Latency::Replication);
        assert_eq!(stage.map(|stage| stage.p99_ms), Some(800.0));
        assert_eq!(highest_p99(members).map(|(_, ms)| ms), Some(800.0));
    }

    #[test]
    fn slow_writes_without_a_measured_pressure_have_no_known_cause() {
        let diagnosis = Members::new(&quiet_hour(), None).diagnosis();
        assert_eq!(describe_cause(&diagnosis).value, "Unknown");
    }
}
