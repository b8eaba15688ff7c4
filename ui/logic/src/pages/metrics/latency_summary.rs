//! Where the time of a write goes.

use kvorum_admin_api::{Latency, format};

use crate::charts::lines::Members;
use crate::charts::pressure::Slowdown;
use crate::components::tile::Stat;

const STAGES: [(&str, Latency); 4] = [
    ("Queue", Latency::Waiting),
    ("WAL fsync", Latency::LogSync),
    ("Replication", Latency::Replication),
    ("Apply", Latency::Apply),
];

/// Returns the name and the estimated p99, in milliseconds, of the stage whose p99 is highest.
pub fn slowest_stage(members: Members<'_>) -> Option<(&'static str, f64)> {
    let p99s = STAGES
        .into_iter()
        .filter_map(|(name, stage)| Some((name, members.quantiles(stage)?.p99_ms)));
    p99s.max_by(|a, b| a.1.total_cmp(&b.1))
}

/// Names the slowest stage, unless a starved CPU makes the stages' times meaningless.
pub fn describe_slowest_stage(stage: Option<(&str, f64)>, slowdown: Option<&Slowdown>) -> Stat {
    match (slowdown.and_then(Slowdown::starved_host), stage) {
        (Some(host), _) => {
            Stat::new("CPU wait", format!("the CPU of {host} was starved")).warn_if(true)
        }
        (None, Some((name, ms))) => Stat::new(name, format!("p99 of about {}", format::millis(ms))),
        (None, None) => Stat::new("–", ""),
    }
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{LatencyQuantiles, MemberResponse, Pressure};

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

        let stage = slowest_stage(Members::new(&history, None));

        assert_eq!(stage, Some(("Replication", 800.0)));
    }

    #[test]
    fn starved_cpu_is_not_blamed_on_fsync() {
        let blamed = |cpu_percent, io_percent| {
            let pressure = Pressure {
                cpu_percent,
                io_percent,
            };
            let slowdown = Slowdown {
                busiest: Some(("a".to_owned(), pressure)),
            };
            describe_slowest_stage(Some(("WAL fsync", 800.0)), Some(&slowdown)).value
        };

        assert_eq!(blamed(80.0, 2.0), "CPU wait");
        assert_eq!(blamed(5.0, 60.0), "WAL fsync");
    }
}
