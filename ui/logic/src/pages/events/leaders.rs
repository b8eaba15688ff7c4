//! The tiles about the time without a leader.

use kvorum_admin_api::availability::{Availability, describe_duration};
use kvorum_admin_api::{LeaderChange, explain, format};

use crate::charts::outages::{overlap, periods};
use crate::charts::plot::TimeRange;
use crate::components::tile::Stat;

/// Time after the end of an outage in which an election is part of it. Different members may have dated the two.
const ELECTION_SLACK_MS: u64 = 2000;

/// The times in a range at which the cluster accepted no writes: its outages, and the leader changes outside of them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pauses {
    pub longest: Stat,
    pub total: Stat,
}

impl Pauses {
    /// `changes` are the leader changes in the range.
    pub fn new(
        changes: &[LeaderChange],
        availability: Option<&Availability>,
        time: TimeRange,
    ) -> Self {
        let Some(availability) = availability else {
            let unknown = Stat::new("–", "outages are unknown");
            return Self {
                longest: unknown.clone(),
                total: unknown,
            };
        };

        // Each pause has its duration within the range, if that is known, and a description.
        let mut pauses: Vec<(Option<u64>, String)> = Vec::new();
        let (mut is_upper_bound, mut is_warning) = (false, false);
        for outage in &availability.outages {
            let (start_ms, end_ms) = outage.period(availability.until_unix_ms);
            if overlap((start_ms, end_ms), (time.start_ms(), time.end_ms)) {
                let within_ms = end_ms.min(time.end_ms) - start_ms.max(time.start_ms());
                pauses.push((outage.duration_ms.map(|_| within_ms), outage.describe()));
                is_upper_bound |= outage.is_upper_bound;
                is_warning |= !outage.is_routine();
            }
        }

        let outage_count = pauses.len() as u64;
        let outages = periods(availability);
        for change in changes {
            let start_ms = change
                .unix_ms
                .saturating_sub(change.leaderless_ms.unwrap_or(0));
            let election = (start_ms.saturating_sub(ELECTION_SLACK_MS), change.unix_ms);
            if !outages.iter().any(|outage| overlap(*outage, election)) {
                pauses.push((change.leaderless_ms, explain::describe_succession(change)));
            }
        }

        let note = match outage_count {
            0 => String::new(),
            count => format!("with {}", format::plural(count, "outage", "outages")),
        };

        let is_incomplete = pauses.iter().any(|(ms, _)| ms.is_none());
        let show = |ms: u64| match (is_incomplete, is_upper_bound) {
            (true, _) if ms == 0 => "Unknown".to_owned(),
            (true, true) => format!("about {}", format::short_duration(ms)),
            (true, false) => format!("≥ {}", format::short_duration(ms)),
            (false, _) => describe_duration(Some(ms), is_upper_bound),
        };
        let total_ms: u64 = pauses.iter().filter_map(|(ms, _)| *ms).sum();

        Self {
            longest: match pauses.iter().max_by_key(|(ms, _)| *ms) {
                Some((ms, description)) => Stat::new(show(ms.unwrap_or(0)), description.as_str()),
                None => Stat::new("–", "no pause in this range"),
            },
            total: Stat::new(show(total_ms), note).warn_if(is_warning),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::charts::outages::tests::{HOUR, NOW_MS, report};

    #[test]
    fn total_pause_counts_an_outage_once() {
        let change = |age_ms: u64, leaderless_ms| LeaderChange {
            unix_ms: NOW_MS - age_ms,
            leaderless_ms: Some(leaderless_ms),
            ..LeaderChange::default()
        };
        // The first election ends the outage, and the second is a failover.
        let changes = [change(479_000, 2000), change(10_000, 3000)];
        let total = |outages: &[(u64, Option<u64>)]| {
            let total = Pauses::new(&changes, Some(&report(outages)), HOUR).total;
            format!("{} {}", total.value, total.note)
        };

        assert_eq!(total(&[]), "5 s ");
        assert_eq!(
            total(&[(600_000, Some(120_000))]),
            "2 min 3 s with 1 outage"
        );
        assert_eq!(
            total(&[(3_660_000, Some(120_000))]),
            "1 min 5 s with 1 outage"
        );
        assert_eq!(total(&[(900_000, None)]), "≥ 5 s with 1 outage");
        assert_eq!(Pauses::new(&changes, None, HOUR).total.value, "–");
    }

    #[test]
    fn pause_after_a_power_failure_is_an_upper_bound() {
        let mut availability = report(&[(600_000, Some(52_300))]);
        availability.outages[0].is_upper_bound = true;

        let pauses = Pauses::new(&[], Some(&availability), HOUR);
        assert_eq!(
            [pauses.total.value, pauses.longest.value],
            ["up to 53 s"; 2]
        );
    }
}
