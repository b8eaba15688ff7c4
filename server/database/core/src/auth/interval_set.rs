//! Set of keys that a user may read or write: the union of the intervals granted by all roles.

use crate::mvcc::interval::Interval;

/// Half-open interval `[begin, end)`; unbounded if `end` is `None`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct OwnedInterval {
    pub(super) begin: Box<[u8]>,
    pub(super) end: Option<Box<[u8]>>,
}

impl OwnedInterval {
    /// Returns `None` for an empty interval.
    pub(super) fn from_interval(interval: Interval<'_>) -> Option<Self> {
        let (begin, end) = match interval {
            Interval::Key(key) => {
                let mut after = key.to_vec();
                after.push(0);
                (key, Some(after.into_boxed_slice()))
            }
            Interval::FromKey(begin) => (begin, None),
            Interval::Range(begin, end) if begin < end => (begin, Some(end.into())),
            Interval::Range(..) => return None,
        };
        Some(Self {
            begin: begin.into(),
            end,
        })
    }

    fn touches(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key <= end)
    }

    /// Returns `true` if the intervals have a key in common.
    pub(super) fn overlaps(&self, other: &Self) -> bool {
        let ends_after = |a: &Self, b: &Self| a.end.as_deref().is_none_or(|end| &*b.begin < end);
        ends_after(self, other) && ends_after(other, self)
    }
}

/// Set of keys as sorted intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct IntervalSet(Vec<OwnedInterval>);

impl IntervalSet {
    /// Builds the union of intervals.
    pub(super) fn union<'a>(intervals: impl IntoIterator<Item = Interval<'a>>) -> Self {
        let mut intervals: Vec<OwnedInterval> = intervals
            .into_iter()
            .filter_map(OwnedInterval::from_interval)
            .collect();
        intervals.sort_unstable();

        let mut merged: Vec<OwnedInterval> = Vec::with_capacity(intervals.len());
        for interval in intervals {
            match merged.last_mut() {
                Some(last) if last.touches(&interval.begin) => {
                    // `None` is the greatest end.
                    let extends_last = match (&last.end, &interval.end) {
                        (Some(existing), Some(new)) => new > existing,
                        (Some(_), None) => true,
                        (None, _) => false,
                    };
                    if extends_last {
                        last.end = interval.end;
                    }
                }
                _ => merged.push(interval),
            }
        }

        Self(merged)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if the set covers the whole interval. An empty interval is covered if its first key is.
    pub(super) fn covers(&self, interval: Interval<'_>) -> bool {
        let (Interval::Key(begin) | Interval::FromKey(begin) | Interval::Range(begin, _)) =
            interval;
        let after = self.0.partition_point(|existing| &*existing.begin <= begin);
        let Some(found) = after.checked_sub(1).and_then(|at| self.0.get(at)) else {
            return false;
        };

        let end = found.end.as_deref();
        match interval {
            Interval::FromKey(_) => end.is_none(),
            Interval::Range(_, range_end) if begin < range_end => {
                end.is_none_or(|end| range_end <= end)
            }
            _ => end.is_none_or(|end| begin < end),
        }
    }
}
