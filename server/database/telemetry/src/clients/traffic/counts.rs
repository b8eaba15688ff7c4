//! Traffic of one subject in an interval, in slices, so that a report can begin and end within the interval.

use std::ops::Range;
use std::time::Duration;

use kvorum_admin_api::{Rate, TrafficRates};

/// Length of an interval. Only its busiest subjects are kept.
pub(super) const INTERVAL: Duration = Duration::from_secs(30);
const SLICE: Duration = Duration::from_secs(2);
const SLICES: usize = (INTERVAL.as_secs() / SLICE.as_secs()) as usize;

/// Requests, errors, received bytes and sent bytes.
pub type Amounts = [u64; 4];

#[derive(Clone, Debug, Default)]
pub(super) struct Counts([[u32; 4]; SLICES]);

impl Counts {
    /// Counts what has happened `offset` after the start of the interval.
    pub(super) fn add(&mut self, amounts: Amounts, offset: Duration) {
        let number = (offset.as_secs() / SLICE.as_secs()) as usize;
        for (count, amount) in self.0[number.min(SLICES - 1)].iter_mut().zip(amounts) {
            *count = count.saturating_add(u32::try_from(amount).unwrap_or(u32::MAX));
        }
    }

    pub(super) fn requests(&self) -> u64 {
        let slices = self.0.iter();
        slices.map(|[requests, ..]| u64::from(*requests)).sum()
    }

    pub(super) fn bytes(&self) -> u64 {
        let bytes = |[.., received, sent]: &[u32; 4]| u64::from(*received) + u64::from(*sent);
        self.0.iter().map(bytes).sum()
    }

    /// Returns what this interval contributes to the averages over a span.
    pub(super) fn rates(&self, overlap: &Overlap) -> TrafficRates {
        let per_s = |index: usize| {
            let slices = self.0.iter().zip(overlap.shares);
            let counts = slices.map(|(slice, share)| f64::from(slice[index]) * share);
            let rate = Rate {
                count: counts.sum(),
                covered_s: overlap.span_s,
            };
            rate.per_s().unwrap_or(0.0)
        };

        TrafficRates {
            requests_per_s: per_s(0),
            errors_per_s: per_s(1),
            received_bytes_per_s: per_s(2),
            sent_bytes_per_s: per_s(3),
        }
    }
}

/// The part of an interval that lies within a span.
pub(super) struct Overlap {
    /// For each slice, from 0 to 1.
    shares: [f64; SLICES],
    pub(super) span_s: f64,
}

impl Overlap {
    /// All times are on one clock. A slice that has not ended at `now` has its counts from a shorter time.
    pub(super) fn new(interval_start: Duration, span: &Range<Duration>, now: Duration) -> Self {
        let share = |number: usize| {
            let start = interval_start + SLICE * number as u32;
            let end = now.min(start + SLICE);
            let within = end.min(span.end).saturating_sub(start.max(span.start));
            if within.is_zero() {
                return 0.0;
            }
            within.div_duration_f64(end - start)
        };

        Self {
            shares: std::array::from_fn(share),
            span_s: span.end.saturating_sub(span.start).as_secs_f64(),
        }
    }
}
