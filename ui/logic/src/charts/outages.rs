//! Outages and the downtime of hosts in the console: the strip of days, the shades in charts, and the lanes.

use kvorum_admin_api::availability::{Availability, Interruption};
use kvorum_admin_api::format;

use crate::charts::leadership::{self, Period};
use crate::charts::plot::TimeRange;

const DAYS: u64 = 14;
const DAY_MS: u64 = 86_400_000;

/// Returns the periods of all outages, oldest first.
pub fn periods(availability: &Availability) -> Vec<Period> {
    let outages = availability.outages.iter();
    outages
        .map(|outage| outage.period(availability.until_unix_ms))
        .collect()
}

/// Returns `true` if two periods have a moment in common.
pub(crate) const fn overlap(a: Period, b: Period) -> bool {
    a.0 <= b.1 && b.0 <= a.1
}

/// Returns the state of each of the last 14 days, oldest first: `up`, `down` if it had an outage, `rejected` if writes were
/// rejected, or `unknown` without records. A day is 24 hours, and the last one ends with the report.
pub fn days(availability: Option<&Availability>) -> Vec<&'static str> {
    let state = |age: u64| {
        let Some(availability) = availability else {
            return "unknown";
        };

        let end_ms = availability.until_unix_ms.saturating_sub(age * DAY_MS);
        let day = (end_ms.saturating_sub(DAY_MS), end_ms);
        if periods(availability)
            .into_iter()
            .any(|outage| overlap(outage, day))
        {
            "down"
        } else if (availability.rejections.iter())
            .any(|rejection| overlap(rejection.period(availability.until_unix_ms), day))
        {
            "rejected"
        } else if end_ms < availability.since_unix_ms {
            "unknown"
        } else {
            "up"
        }
    };
    (0..DAYS).rev().map(state).collect()
}

/// An outage, or a time of rejected writes, in a chart.
#[derive(Clone, Debug, PartialEq)]
pub struct Shade {
    /// Left edge and width, in percent.
    pub left: f64,
    pub width: f64,
    pub title: String,
}

/// Returns the outages and the times of rejected writes that reach into the range.
pub fn shades(availability: &Availability, time: TimeRange) -> Vec<Shade> {
    let shade = |Interruption {
                     period,
                     text: title,
                 }| {
        let (left, width) = leadership::position(period, time)?;
        Some(Shade { left, width, title })
    };
    availability
        .interruptions()
        .into_iter()
        .filter_map(shade)
        .collect()
}

/// Returns the parts of a period outside the `outages`, which are sorted. No one leads during an outage.
pub fn without((mut start_ms, end_ms): Period, outages: &[Period]) -> Vec<Period> {
    let mut parts = Vec::new();
    for &(from_ms, to_ms) in outages {
        if from_ms >= end_ms || to_ms <= start_ms {
            continue;
        }

        if from_ms > start_ms {
            parts.push((start_ms, from_ms));
        }
        start_ms = to_ms;
    }

    if start_ms < end_ms {
        parts.push((start_ms, end_ms));
    }
    parts
}

/// When a host was part of the cluster, and when it was down.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HostPeriods {
    /// `None` if nothing is recorded for the host.
    pub member: Option<Period>,
    pub down: Vec<Period>,
}

impl HostPeriods {
    /// Looks a host up by name, so that it keeps its record when its member is replaced. `offline_since_ms` is from the
    /// live state, which is newer than the report.
    pub fn new(
        availability: Option<&Availability>,
        name: &str,
        offline_since_ms: Option<u64>,
        now_ms: u64,
    ) -> Self {
        let mut hosts = availability.into_iter().flat_map(|report| &report.hosts);
        let host = hosts.find(|host| host.name == name);
        let recorded = host.map(|host| host.down.as_slice()).unwrap_or_default();

        let mut down: Vec<Period> = recorded
            .iter()
            .map(|down| (down.start_unix_ms, down.end_unix_ms.unwrap_or(now_ms)))
            .collect();
        if recorded
            .last()
            .is_none_or(|last| last.end_unix_ms.is_some())
        {
            down.extend(offline_since_ms.map(|since_ms| (since_ms, now_ms)));
        }

        // In a range of the past, a host can have failed after its end.
        down.retain(|(start_ms, end_ms)| start_ms <= end_ms);
        let member = host.map(|host| (host.since_unix_ms, host.removed_unix_ms.unwrap_or(now_ms)));
        Self {
            member: member.map(|(start_ms, end_ms)| (start_ms, end_ms.max(start_ms))),
            down,
        }
    }

    /// Returns `false` if the host is known to have been no member at any time in the range.
    pub fn is_in(&self, time: TimeRange) -> bool {
        (self.member).is_none_or(|period| leadership::position(period, time).is_some())
    }

    /// Says for how long the host was down in the range.
    pub fn describe_downtime(&self, time: TimeRange) -> String {
        let within = |(start_ms, end_ms): &Period| {
            (time.end_ms.min(*end_ms)).saturating_sub(time.start_ms().max(*start_ms))
        };
        let durations = Vec::from_iter(self.down.iter().map(within).filter(|ms| *ms > 0));
        let total = format::short_duration(durations.iter().sum());

        match durations.len() {
            0 if self.member.is_none() => "downtime unknown".to_owned(),
            0 => "not down".to_owned(),
            1 => format!("down for {total}"),
            count => format!("down {count} times, for {total}"),
        }
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use kvorum_admin_api::availability::{
        Downtime, HostAvailability, Outage, OutageCause, WriteRejection,
    };

    use super::*;

    pub(crate) const NOW_MS: u64 = 100 * DAY_MS;
    pub(crate) const HOUR: TimeRange = TimeRange {
        end_ms: NOW_MS,
        span_ms: 3_600_000,
    };

    /// Returns a report of a little less than three days. Each outage has its age and its duration.
    pub(crate) fn report(outages: &[(u64, Option<u64>)]) -> Availability {
        let outage = |&(age_ms, duration_ms): &(u64, Option<u64>)| Outage {
            start_unix_ms: NOW_MS - age_ms,
            duration_ms,
            is_upper_bound: false,
            is_ongoing: false,
            is_unconfirmed: false,
            cause: OutageCause::NoLeader,
        };
        Availability {
            since_unix_ms: NOW_MS - 3 * DAY_MS + 1,
            until_unix_ms: NOW_MS,
            outages: outages.iter().map(outage).collect(),
            ..Availability::default()
        }
    }

    #[test]
    fn days_without_records_are_unknown() {
        let states = days(Some(&report(&[(DAY_MS + 60_000, Some(53_000))])));
        assert_eq!(states[..11], ["unknown"; 11]);
        assert_eq!(states[11..], ["up", "down", "up"]);
        assert_eq!(days(None), ["unknown"; 14]);
    }

    #[test]
    fn day_with_rejected_writes_is_not_up() {
        let mut availability = report(&[]);
        availability.rejections = vec![WriteRejection {
            start_unix_ms: NOW_MS - 180_000,
            end_unix_ms: None,
            reason: "quota exceeded".to_owned(),
        }];

        assert_eq!(days(Some(&availability))[12..], ["up", "rejected"]);
        assert_eq!(shades(&availability, HOUR).len(), 1);
        assert_eq!(
            availability.summary(),
            "No outage in 3 days; writes rejected once, for 3 min"
        );
    }

    #[test]
    fn shades_only_the_outages_in_the_range() {
        let shades = shades(
            &report(&[(DAY_MS, Some(53_000)), (1_800_000, Some(900_000))]),
            HOUR,
        );
        let positions: Vec<_> = shades
            .iter()
            .map(|shade| (shade.left, shade.width))
            .collect();
        assert_eq!(positions, [(50.0, 25.0)]);
    }

    #[test]
    fn no_one_leads_during_an_outage() {
        let outages = [(0, 5), (20, 30), (90, 120)];
        assert_eq!(without((10, 100), &outages), [(10, 20), (30, 90)]);
        assert_eq!(without((40, 50), &outages), [(40, 50)]);
    }

    #[test]
    fn host_has_its_downtime_and_nothing_before_it_joined() {
        let availability = Availability {
            hosts: vec![HostAvailability {
                name: "kv3".into(),
                since_unix_ms: 100,
                down: vec![Downtime {
                    start_unix_ms: 200,
                    end_unix_ms: Some(300),
                }],
                removed_unix_ms: None,
            }],
            ..Availability::default()
        };
        let host = |name, now_ms| HostPeriods::new(Some(&availability), name, Some(800), now_ms);

        assert_eq!(host("kv3", 900).member, Some((100, 900)));
        assert_eq!(host("kv3", 900).down, [(200, 300), (800, 900)]);
        assert_eq!(host("kv3", 500).down, [(200, 300)]);
        assert_eq!(host("kv4", 900).member, None);

        let until = |end_ms| TimeRange {
            end_ms,
            span_ms: end_ms,
        };
        assert!(host("kv3", 900).is_in(until(900)) && !host("kv3", 50).is_in(until(50)));
        assert_eq!(
            host("kv3", 900).describe_downtime(until(850)),
            "down 2 times, for 150 ms"
        );
        assert_eq!(
            host("kv4", 500).describe_downtime(until(500)),
            "downtime unknown"
        );
    }
}
