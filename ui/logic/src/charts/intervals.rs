//! Longer intervals for lines with few events. At one write in 25 seconds, the steps of the history would draw the rate
//! as a comb and the latency as specks.

use crate::charts::plot::Points;

/// Possible lengths of an interval, in steps of the history.
const STEPS: [usize; 7] = [1, 2, 3, 5, 10, 15, 30];
/// Number of events that an interval should hold.
const EVENTS_MIN: f64 = 8.0;
/// Number of intervals that a line keeps, however few events it has.
const INTERVALS_MIN: usize = 5;

/// Computes the value of an interval from its consecutive points.
pub(super) type Summary<'a> = &'a dyn Fn(&[(u64, Option<f64>)]) -> Option<f64>;

/// Returns a line with one value per interval. `rates` has the events per second of each step.
pub(super) fn regroup(rates: &Points, step_s: u64, summary: Summary<'_>) -> Points {
    let steps = steps_per_interval(rates, step_s);
    let interval_ms = steps as u64 * step_s * 1000;

    let mut line = Points::new();
    for run in rates.chunk_by(|a, b| a.1.is_some() == b.1.is_some()) {
        // Intervals are aligned to the clock, so that the line does not change with each refresh.
        let mut end: usize = 0;
        for group in run.chunk_by(|a, b| a.0.div_ceil(interval_ms) == b.0.div_ceil(interval_ms)) {
            end += group.len();
            let ((first_ms, rate), (last_ms, _)) = (group[0], group[group.len() - 1]);

            // An incomplete interval borrows points from its neighbor, or else a single event would be a spike.
            let length = steps.max(group.len());
            let start = end.saturating_sub(length);
            let value = rate.and_then(|_| summary(&run[start..run.len().min(start + length)]));

            // After a gap, the line starts where the interval does.
            if first_ms < last_ms && line.last().is_none_or(|(_, before)| before.is_none()) {
                line.push((first_ms, value));
            }
            line.push((last_ms, value));
        }
    }

    line
}

/// Returns the shortest length at which most intervals with events have enough of them. Idle time does not count, so that
/// a burst on an idle site keeps its detail.
fn steps_per_interval(rates: &Points, step_s: u64) -> usize {
    let has_enough_events = |steps: usize| {
        let (mut active, mut full) = (0, 0);
        for interval in rates.chunks(steps) {
            let per_s: f64 = interval.iter().filter_map(|(_, rate)| *rate).sum();
            active += usize::from(per_s > 0.0);
            full += usize::from(per_s * step_s as f64 >= EVENTS_MIN);
        }
        2 * full >= active
    };

    let mut chosen = 1;
    for steps in STEPS {
        if steps * INTERVALS_MIN > rates.len() {
            break;
        }

        chosen = steps;
        if has_enough_events(steps) {
            break;
        }
    }

    chosen
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns an hour in steps of ten seconds.
    fn hour(rate: impl Fn(u64) -> Option<f64>) -> Points {
        (1..=360).map(|step| (step * 10_000, rate(step))).collect()
    }

    fn highest(points: &[(u64, Option<f64>)]) -> Option<f64> {
        points.iter().filter_map(|(_, rate)| *rate).reduce(f64::max)
    }

    #[test]
    fn busy_line_and_burst_keep_their_steps() {
        let busy = hour(|step| Some(step as f64));
        assert_eq!(regroup(&busy, 10, &highest), busy);

        let burst = hour(|step| Some(if step == 100 { 50.0 } else { 0.0 }));
        assert_eq!(regroup(&burst, 10, &highest), burst);
    }

    #[test]
    fn longer_intervals_keep_gaps_and_edges() {
        let quiet = hour(|step| (step != 100).then_some(0.01));
        let line = regroup(&quiet, 10, &highest);

        assert!(line.len() < 20, "{line:?}");
        assert_eq!((line[0], line.last()), (quiet[0], quiet.last()));
        assert!(
            line.windows(3).any(|part| *part == quiet[98..=100]),
            "{line:?}"
        );
    }
}
