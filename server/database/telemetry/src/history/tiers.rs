//! Rings of points at several resolutions, and queries that combine them.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use kvorum_admin_api::HistoryPoint;
use kvorum_storage::SlotData;

use super::interval::merge;
use super::point_slot;

/// Seconds per point, and number of points.
pub(super) const TIERS: [Tier; 3] = tiers([(1, 640), (10, 2176), (60, 20_160)]);
/// Maximum number of points in a response. Above it, adjacent points are merged.
const POINTS_MAX: u64 = 360;

/// Lays out rings, given the seconds per point and the number of points of each.
pub(super) const fn tiers<const N: usize>(sizes: [(u64, usize); N]) -> [Tier; N] {
    let mut tiers = [Tier {
        step_s: 0,
        first: 0,
        points: 0,
    }; N];

    let mut index = 0;
    while index < N {
        let (step_s, points) = sizes[index];
        tiers[index] = Tier {
            step_s,
            first: if index == 0 {
                0
            } else {
                tiers[index - 1].end()
            },
            points,
        };
        index += 1;
    }
    tiers
}

/// Ring of slots, indexed by time.
#[derive(Clone, Copy)]
pub(super) struct Tier {
    pub(super) step_s: u64,
    first: usize,
    points: usize,
}

impl Tier {
    /// Returns the slot for the interval that ends at this time.
    pub(super) fn slot(self, unix_s: u64) -> usize {
        let number = unix_s / self.step_s;
        self.first + usize::try_from(number % self.points as u64).unwrap_or(0)
    }

    /// Returns the number of the first slot after this tier.
    pub(super) const fn end(self) -> usize {
        self.first + self.points
    }

    /// Returns this tier's part of all slots.
    pub(super) fn of(self, slots: &[SlotData]) -> &[SlotData] {
        &slots[self.first..self.end()]
    }

    /// Returns the recorded intervals that end in `span`, oldest first.
    pub(super) fn recorded(
        self,
        slots: &[SlotData],
        span: RangeInclusive<u64>,
    ) -> impl Iterator<Item = &SlotData> {
        let first = span.start().max(&1).next_multiple_of(self.step_s);
        let ends = (first..=*span.end()).step_by(usize::try_from(self.step_s).unwrap_or(1));
        ends.filter_map(move |end| {
            slots
                .get(self.slot(end))
                .filter(|slot| point_slot::unix_s(slot) == end)
        })
    }

    /// Returns the recorded intervals that end at or after a time, in the order of the ring.
    pub(super) fn since(self, slots: &[SlotData], unix_s: u64) -> Vec<SlotData> {
        let ring = self.of(slots).iter();
        let recent = ring.filter(|slot| point_slot::unix_s(slot) >= unix_s.max(1));
        recent.copied().collect()
    }

    /// Merges this tier's points into the interval of `step_s` seconds that ends at `end_unix_s`.
    pub(super) fn merged(self, slots: &[SlotData], end_unix_s: u64, step_s: u64) -> HistoryPoint {
        let recorded = self.recorded(slots, end_unix_s.saturating_sub(step_s) + 1..=end_unix_s);
        merge(
            &recorded.filter_map(point_slot::decode).collect::<Vec<_>>(),
            self.step_s,
            step_s,
        )
    }

    /// Stores a point from another member's ring, unless this one has a better one. Returns the number of the changed slot.
    pub(super) fn complete(self, slots: &mut [SlotData], slot: &SlotData) -> Option<usize> {
        let number = self.slot(point_slot::unix_s(slot));
        let stored = slots.get_mut(number)?;
        if !point_slot::supersedes(slot, stored) {
            return None;
        }

        *stored = *slot;
        Some(number)
    }

    pub(super) fn span_s(self) -> u64 {
        self.points as u64 * self.step_s
    }
}

/// Points of one member for a query, collected from several sources. The finest resolution wins.
pub(super) struct Selection {
    span: RangeInclusive<u64>,
    /// Seconds per collected point, and per point of the response. Both depend only on the length of the span, so that
    /// the points of all members line up.
    unit_s: u64,
    step_s: u64,
    points: BTreeMap<u64, HistoryPoint>,
}

impl Selection {
    /// Starts an empty selection of the `span_s` seconds before `end_unix_s`, without those before `since_unix_s`.
    pub(super) fn new(end_unix_s: u64, span_s: u64, since_unix_s: u64) -> Self {
        let [.., minutes] = TIERS;
        let span_s = span_s.min(minutes.span_s());
        let end_unix_s = end_unix_s.min(u32::MAX.into());
        let tier = TIERS.into_iter().find(|tier| span_s <= tier.span_s());
        let unit_s = tier.unwrap_or(minutes).step_s;
        let step_s = span_s.div_ceil(unit_s * POINTS_MAX).max(1) * unit_s;
        // The point at `since_unix_s` consists of all intervals in its step.
        let since_unix_s = since_unix_s
            .min(u32::MAX.into())
            .next_multiple_of(step_s)
            .saturating_sub(step_s - 1);

        Self {
            span: end_unix_s.saturating_sub(span_s).max(since_unix_s)..=end_unix_s,
            unit_s,
            step_s,
            points: BTreeMap::new(),
        }
    }

    /// Adds one-second points, oldest first. They replace only points of a coarser resolution.
    pub(super) fn add_seconds(&mut self, slots: &[SlotData]) {
        let slots = slots
            .iter()
            .filter(|slot| self.span.contains(&point_slot::unix_s(slot)));
        let points: Vec<_> = slots.filter_map(point_slot::decode).collect();
        for point in merge_steps(&points, 1, self.unit_s) {
            // No other member reports an interval that has not ended, so the total would be too low.
            let has_ended = point.unix_s <= *self.span.end();
            let known = self.points.get(&point.unix_s);
            if has_ended && known.is_none_or(|known| known.resolution_s > point.resolution_s) {
                self.points.insert(point.unix_s, point);
            }
        }
    }

    /// Adds the tier that matches the span, and coarser ones for the times that it no longer covers at `now_unix_s`.
    pub(super) fn add_tiers(&mut self, tiers: &[Tier], slots: &[SlotData], now_unix_s: u64) {
        let unit_s = self.unit_s;
        let mut until = *self.span.end();
        for tier in tiers.iter().filter(|tier| tier.step_s >= unit_s) {
            let last = if tier.step_s == unit_s {
                until
            } else {
                until.next_multiple_of(tier.step_s)
            };
            let recorded = tier.recorded(slots, *self.span.start()..=last);
            let points = recorded.filter_map(point_slot::decode);
            for point in points.flat_map(|point| split(point, tier.step_s, unit_s)) {
                if (*self.span.start()..=until).contains(&point.unix_s) {
                    self.points.entry(point.unix_s).or_insert(point);
                }
            }

            until = until.min(now_unix_s.saturating_sub(tier.span_s()));
        }
    }

    /// Returns the step in seconds and the points, oldest first.
    pub(super) fn finish(self) -> (u32, Vec<HistoryPoint>) {
        let points: Vec<_> = self.points.into_values().collect();
        let step_s = u32::try_from(self.step_s).unwrap_or(u32::MAX);
        let merged = merge_steps(&points, self.unit_s, self.step_s);
        (step_s, merged.collect())
    }
}

/// Merges sorted points of `unit_s` seconds each into intervals that are aligned to the clock.
fn merge_steps(
    points: &[HistoryPoint],
    unit_s: u64,
    step_s: u64,
) -> impl Iterator<Item = HistoryPoint> {
    points
        .chunk_by(move |a, b| a.unix_s.div_ceil(step_s) == b.unix_s.div_ceil(step_s))
        .map(move |group| merge(group, unit_s, step_s))
}

/// Repeats a point of `step_s` seconds for each `unit_s` seconds of its interval, and divides its counts among them.
fn split(point: HistoryPoint, step_s: u64, unit_s: u64) -> impl Iterator<Item = HistoryPoint> {
    let parts = step_s / unit_s;
    (0..parts).map(move |part| {
        let share = |count: &u32| {
            let count = u64::from(*count);
            u32::try_from(count * (part + 1) / parts - count * part / parts).unwrap_or(u32::MAX)
        };
        HistoryPoint {
            unix_s: point.unix_s.saturating_sub(part * unit_s),
            resolution_s: u32::try_from(step_s).unwrap_or(u32::MAX),
            commit_counts: point.commit_counts.iter().map(share).collect(),
            sync_counts: point.sync_counts.iter().map(share).collect(),
            ..point.clone()
        }
    })
}
