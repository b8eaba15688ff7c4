//! Set of keys, such as the union of the intervals that a user's roles grant.

use super::interval::Interval;

/// Half-open interval `[begin, end)`; unbounded if `end` is `None`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct OwnedInterval {
    pub(crate) begin: Box<[u8]>,
    pub(crate) end: Option<Box<[u8]>>,
}

impl OwnedInterval {
    /// Returns `None` for an empty interval.
    pub(crate) fn from_interval(interval: Interval<'_>) -> Option<Self> {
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
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        let ends_after = |a: &Self, b: &Self| a.end.as_deref().is_none_or(|end| &*b.begin < end);
        ends_after(self, other) && ends_after(other, self)
    }
}

/// Set of keys as sorted intervals that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IntervalSet(Vec<OwnedInterval>);

impl IntervalSet {
    /// Returns the set of all keys.
    #[must_use]
    pub fn all() -> Self {
        Self::union([Interval::FromKey(&[])])
    }

    /// Returns the parts of `[from, end)` that are in the set, in order, each as its first key and its end.
    pub fn parts<'a>(
        &'a self,
        from: &'a [u8],
        end: Option<&'a [u8]>,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)> {
        let is_before =
            |interval: &OwnedInterval| interval.end.as_deref().is_some_and(|last| last <= from);
        let clip = move |interval: &'a OwnedInterval| {
            let ends = interval.end.as_deref().into_iter().chain(end);
            (from.max(&*interval.begin), ends.min())
        };

        self.0[self.0.partition_point(is_before)..]
            .iter()
            .map(clip)
            .take_while(|(begin, end)| end.is_none_or(|end| *begin < end))
    }

    /// Returns `true` if the set has this key.
    #[must_use]
    pub fn contains(&self, key: &[u8]) -> bool {
        self.containing(key).is_some()
    }

    /// Builds the union of intervals.
    pub fn union<'a>(intervals: impl IntoIterator<Item = Interval<'a>>) -> Self {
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

    pub(crate) fn intervals(&self) -> &[OwnedInterval] {
        &self.0
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns `true` if the sets have a key in common.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        // Of two intervals that overlap, one contains the first key of the other.
        let starts_in = |first: &Self, second: &Self| {
            let mut intervals = first.0.iter();
            intervals.any(|interval| second.containing(&interval.begin).is_some())
        };
        starts_in(self, other) || starts_in(other, self)
    }

    /// Returns `true` if the set covers the whole interval. An empty interval is covered if its first key is.
    pub(crate) fn covers(&self, interval: Interval<'_>) -> bool {
        let (Interval::Key(begin) | Interval::FromKey(begin) | Interval::Range(begin, _)) =
            interval;
        let Some(found) = self.containing(begin) else {
            return false;
        };

        let end = found.end.as_deref();
        match interval {
            Interval::Key(_) => true,
            Interval::FromKey(_) => end.is_none(),
            Interval::Range(_, range_end) => end.is_none_or(|end| range_end <= end),
        }
    }

    /// Returns `true` if the set has every key of `other`.
    pub(crate) fn includes(&self, other: &Self) -> bool {
        other.0.iter().all(|interval| {
            self.covers(match &interval.end {
                Some(end) => Interval::Range(&interval.begin, end),
                None => Interval::FromKey(&interval.begin),
            })
        })
    }

    /// Returns `true` if the set covers all keys of a sorted collection. `first_from` returns the collection's first key
    /// at or after its argument.
    ///
    /// Skips from interval to interval, so the number of keys does not matter.
    pub(crate) fn covers_sorted<'k>(&self, first_from: impl Fn(&[u8]) -> Option<&'k [u8]>) -> bool {
        let mut unchecked: Option<&[u8]> = Some(&[]);
        while let Some(key) = unchecked.and_then(&first_from) {
            match self.containing(key) {
                Some(interval) => unchecked = interval.end.as_deref(),
                None => return false,
            }
        }
        true
    }

    fn containing(&self, key: &[u8]) -> Option<&OwnedInterval> {
        let after = self.0.partition_point(|existing| &*existing.begin <= key);
        let found = self.0.get(after.checked_sub(1)?)?;
        found
            .end
            .as_deref()
            .is_none_or(|end| key < end)
            .then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::collections::BTreeSet;

    use kvorum_test_support::{Rng, seeds};

    use super::*;

    /// Returns the result of `covers_sorted`, and the number of keys that it has looked up.
    fn covers_counting(set: &IntervalSet, keys: &BTreeSet<Vec<u8>>) -> (bool, usize) {
        let lookups = Cell::new(0);
        let is_covered = set.covers_sorted(|start| {
            lookups.set(lookups.get() + 1);
            keys.range(start.to_vec()..).next().map(Vec::as_slice)
        });
        (is_covered, lookups.get())
    }

    #[test]
    fn covers_the_keys_that_any_granted_interval_contains() {
        for seed in seeds(2000) {
            let mut rng = Rng::with_seed(seed);
            let mut key = |len_min| {
                let len = rng.usize(len_min..3);
                Vec::from_iter((0..len).map(|_| [0, 1, b'a', 0xff][rng.usize(..4)]))
            };
            let grants = Vec::from_iter((0..seed % 7).map(|_| (key(0), key(0))));
            let keys = BTreeSet::from_iter((0..seed % 5).map(|_| key(1)));

            let granted = || grants.iter().map(|(key, end)| Interval::new(key, end));
            let set = IntervalSet::union(granted());
            let is_granted = |key: &Vec<u8>| granted().any(|interval| interval.contains(key));

            for key in &keys {
                assert_eq!(
                    set.covers(Interval::Key(key)),
                    is_granted(key),
                    "seed {seed}"
                );
            }
            let (is_covered, _) = covers_counting(&set, &keys);
            assert_eq!(is_covered, keys.iter().all(is_granted), "seed {seed}");
        }
    }

    #[test]
    fn looks_up_one_key_per_interval() {
        let set = IntervalSet::union([Interval::new(b"a/", b"a0"), Interval::new(b"c/", b"c0")]);
        let names = (0..5000).flat_map(|number| [format!("a/{number}"), format!("c/{number}")]);
        let mut keys = BTreeSet::from_iter(names.map(String::into_bytes));
        assert_eq!(covers_counting(&set, &keys), (true, 3));

        keys.insert(b"b/foreign".to_vec());
        assert_eq!(covers_counting(&set, &keys), (false, 2));
    }
}
