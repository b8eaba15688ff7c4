//! Who led: the periods of the leadership timeline.

use kvorum_admin_api::{LeaderChange, LeaderChangeCause};

use crate::charts::plot::TimeRange;

/// Start and end of a period, in Unix milliseconds.
pub type Period = (u64, u64);

/// Returns each change, oldest first, with the period for which its leader led.
///
/// `changes` are newest first. The last term lasts until `end_ms`, and each other one until its leader was lost.
pub fn terms(changes: &[LeaderChange], mut end_ms: u64) -> Vec<(&LeaderChange, Period)> {
    let mut terms = Vec::new();
    for change in changes {
        terms.push((change, (change.unix_ms, end_ms.max(change.unix_ms))));
        end_ms = change
            .unix_ms
            .saturating_sub(change.leaderless_ms.unwrap_or(0));
    }

    terms.reverse();
    terms
}

/// Returns the names of the members that led in a range, in alphabetical order.
pub fn leaders(changes: &[LeaderChange], time: TimeRange) -> Vec<String> {
    let terms = terms(changes, time.end_ms).into_iter();
    let visible = terms.filter(|(_, period)| position(*period, time).is_some());

    let mut names = Vec::from_iter(visible.map(|(change, _)| change.leader.clone()));
    names.sort();
    names.dedup();
    names
}

/// Returns the left edge and the width of a period in percent, or `None` if it is outside the range.
pub fn position((from_ms, to_ms): Period, time: TimeRange) -> Option<(f64, f64)> {
    let percent = |unix_ms| time.fraction(unix_ms).clamp(0.0, 1.0) * 100.0;
    let is_visible = time.span_ms > 0 && to_ms > time.start_ms() && from_ms <= time.end_ms;
    is_visible.then(|| (percent(from_ms), percent(to_ms) - percent(from_ms)))
}

/// Returns `true` if a change was caused by the previous leader. After an outage, that may be the only member that had
/// not failed.
pub const fn concerns_previous(cause: &LeaderChangeCause) -> bool {
    !matches!(
        cause,
        LeaderChangeCause::Unknown
            | LeaderChangeCause::Started
            | LeaderChangeCause::Recovered
            | LeaderChangeCause::Resumed { .. }
    )
}

/// Names the kind of a leader change in one or two words.
pub const fn kind(cause: &LeaderChangeCause) -> &'static str {
    match cause {
        LeaderChangeCause::Unknown => "Unknown",
        LeaderChangeCause::Started => "Start",
        LeaderChangeCause::Recovered => "Recovery",
        LeaderChangeCause::Resumed { after, .. } if after.is_shutdown() => "Restart",
        LeaderChangeCause::Resumed { .. } => "Outage",
        LeaderChangeCause::Unresponsive { .. } => "Lost host",
        LeaderChangeCause::Crashed => "Crash",
        LeaderChangeCause::Stopped => "Shutdown",
        LeaderChangeCause::SlowDisk => "Slow disk",
        LeaderChangeCause::Corrupt => "Corruption",
        LeaderChangeCause::Arbiter | LeaderChangeCause::Requested { .. } => "Transfer",
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::charts::chart_span::ChartSpan;

    #[test]
    fn term_ends_when_its_leader_is_lost() {
        let change = |unix_ms, leaderless_ms| LeaderChange {
            unix_ms,
            leaderless_ms,
            ..LeaderChange::default()
        };
        let changes = [
            change(8000, Some(1500)),
            change(5000, Some(0)),
            change(1000, None),
        ];

        let periods: Vec<_> = terms(&changes, 9000)
            .into_iter()
            .map(|(_, period)| period)
            .collect();
        assert_eq!(periods, [(1000, 5000), (5000, 6500), (8000, 9000)]);
    }

    #[test]
    fn range_has_its_own_leaders_and_changes() {
        let change = |unix_ms, leader: &str| LeaderChange {
            unix_ms,
            leader: leader.to_owned(),
            ..LeaderChange::default()
        };
        let changes = [
            change(90_000, "d"),
            change(50_000, "c"),
            change(20_000, "b"),
            change(0, "a"),
        ];
        let time = TimeRange {
            end_ms: 60_000,
            span_ms: 30_000,
        };

        assert_eq!(leaders(&changes, time), ["b", "c"]);
        assert_eq!(
            changes.map(|change| ChartSpan::between(30, 60).contains(change.unix_ms, 100_000)),
            [false, true, false, false]
        );
    }

    #[test]
    fn clips_periods_to_the_range() {
        let time = TimeRange {
            end_ms: 2000,
            span_ms: 1000,
        };
        assert_eq!(position((0, 1500), time), Some((0.0, 50.0)));
        assert_eq!(position((1750, 9000), time), Some((75.0, 25.0)));
        assert_eq!(position((0, 900), time), None);
        assert_eq!(position((2001, 9000), time), None);
    }
}
