//! Which voter's memory limits the key index, and which members are too small for it.
//!
//! Keys may not grow past the limit of any connected voter. A voter whose limit they have passed already, because it was
//! down or its limit was lowered, would stop all writes without gaining anything, so it limits nothing.

use std::collections::{BTreeMap, BTreeSet};

/// Size of the key index that fits into a member with the lowest `memory-limit`, in bytes.
pub const INDEX_BYTES_MIN: usize = 4 << 20;

/// What a member has reported about its memory.
#[derive(Clone, Copy, Debug)]
pub(crate) struct IndexReport {
    pub(crate) id: u64,
    pub(crate) is_voter: bool,
    /// Largest key index that the member can hold, in bytes. `None` while it is disconnected.
    pub(crate) limit_bytes: Option<usize>,
    /// What the leases leave of its pool, in bytes.
    pub(crate) room_bytes: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fit {
    Fits,
    TooSmall,
    /// The member is disconnected, and its limit is the last one that it has reported.
    Unknown,
}

#[derive(Clone, Copy, Debug)]
struct Limit {
    bytes: usize,
    is_voter: bool,
    fit: Fit,
}

/// The limits of all members, including the local one.
#[derive(Debug, Default)]
pub(crate) struct IndexLimits {
    members: BTreeMap<u64, Limit>,
    index_bytes: usize,
    /// True if `index_bytes` was that of the cluster, and not of a member that has yet to catch up.
    was_current: bool,
}

/// Adds what concurrent writes and the memory of equal hosts differ by.
const fn with_tolerance(bytes: usize) -> usize {
    bytes.saturating_add(bytes / 16)
}

impl IndexLimits {
    /// Records the reports of all members, and the size of the key index that no compaction can free. `is_current` says
    /// that this member has caught up.
    pub(crate) fn update(&mut self, reports: &[IndexReport], index_bytes: usize, is_current: bool) {
        let limit_of = |report: &IndexReport| {
            let previous = self.members.get(&report.id);
            let bytes = report.limit_bytes.or(previous.map(|limit| limit.bytes))?;
            let unchanged = previous.filter(|limit| limit.bytes == bytes && limit.is_voter);
            let usable_bytes = bytes.min(report.room_bytes);

            // The writes that reach a limit also pass it. That must not make its voter too small, and so lift the limit.
            let too_small_bytes = match unchanged.map_or(Fit::Unknown, |limit| limit.fit) {
                _ if !report.is_voter => usable_bytes,
                Fit::Fits if self.was_current => bytes.saturating_add(bytes / 2),
                Fit::Fits | Fit::Unknown => with_tolerance(usable_bytes),
                Fit::TooSmall => usable_bytes,
            };
            let fit = match report.limit_bytes {
                None => Fit::Unknown,
                Some(_) if index_bytes < too_small_bytes => Fit::Fits,
                Some(_) => Fit::TooSmall,
            };

            let limit = Limit {
                bytes,
                is_voter: report.is_voter,
                fit,
            };
            Some((report.id, limit))
        };

        self.members = reports.iter().filter_map(limit_of).collect();
        self.index_bytes = index_bytes;
        self.was_current = is_current;
    }

    /// Returns the voter that limits the key index, and its limit in bytes. If none fits, that is the largest.
    pub(crate) fn limiting_voter(&self) -> Option<(u64, usize)> {
        let voters = self.members.iter().filter(|(_, limit)| limit.is_voter);
        let fitting = voters.clone().filter(|(_, limit)| limit.fit == Fit::Fits);

        let smallest = fitting.min_by_key(|(_, limit)| limit.bytes);
        let (id, limit) = smallest.or_else(|| voters.max_by_key(|(_, limit)| limit.bytes))?;
        Some((*id, limit.bytes))
    }

    /// Returns `true` for a connected voter that can hold the keys.
    pub(crate) fn is_fitting_voter(&self, id: u64) -> bool {
        let limit = self.members.get(&id);
        limit.is_some_and(|limit| limit.is_voter && limit.fit == Fit::Fits)
    }

    /// Returns the members that cannot hold the keys. A spare that is as large as the voters of a full cluster is not one.
    pub(crate) fn too_small(&self) -> BTreeSet<u64> {
        let voter_bytes = self.limiting_voter().map_or(0, |(_, bytes)| bytes);
        let is_too_small = |limit: &Limit| {
            let fits = match limit.fit {
                Fit::Fits => true,
                Fit::TooSmall => false,
                Fit::Unknown => self.index_bytes < with_tolerance(limit.bytes),
            };
            !fits && with_tolerance(limit.bytes) < voter_bytes
        };

        let members = self.members.iter().filter(|(_, limit)| is_too_small(limit));
        members.map(|(id, _)| *id).collect()
    }

    /// Returns the members that are known to hold the keys, or `None` if any member can.
    pub(crate) fn large_enough(&self) -> Option<BTreeSet<u64>> {
        (self.index_bytes >= INDEX_BYTES_MIN).then(|| {
            let known = BTreeSet::from_iter(self.members.keys().copied());
            &known - &self.too_small()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: usize = 1 << 20;

    /// Reports for the voters 1 and 2 and the learner 3. Sizes are in MiB, and 0 stands for a disconnected member.
    fn update(limits: &mut IndexLimits, reported: [usize; 3], index: usize) -> (usize, Vec<u64>) {
        let report = |(id, mib): (u64, usize)| IndexReport {
            id,
            is_voter: id != 3,
            limit_bytes: (mib > 0).then_some(mib * MIB),
            room_bytes: usize::MAX,
        };
        limits.update(
            &Vec::from_iter((1..).zip(reported).map(report)),
            index * MIB,
            true,
        );

        let (_, bytes) = limits.limiting_voter().expect("a voter has reported");
        (bytes / MIB, Vec::from_iter(limits.too_small()))
    }

    #[test]
    fn smallest_connected_voter_limits_the_keys_unless_it_is_too_small() {
        let mut limits = IndexLimits::default();

        #[rustfmt::skip]
        let steps: [(_, _, _, _, &[u64]); 10] = [
            ("a learner limits nothing",    [900, 100, 20], 10,   100, &[]),
            ("writes have passed a limit",  [900, 100, 20], 104,  100, &[3]),
            ("the small voter restarts",    [900, 0,   20], 104,  900, &[3]),
            ("it is back",                  [900, 100, 20], 104,  100, &[3]),
            ("a burst has passed it",       [900, 100, 20], 130,  100, &[3]),
            ("its limit is lowered",        [900, 90,  20], 130,  900, &[2, 3]),
            ("the large voter is down",     [0,   90,  20], 130,  900, &[2, 3]),
            ("too few keys are deleted",    [900, 90,  20], 91,   900, &[2, 3]),
            ("enough keys are deleted",     [900, 90,  20], 89,   90,  &[3]),
            ("all limits are lowered",      [50,  50,  50], 89,   50,  &[]),
        ];
        for (what, reported, index, limit, too_small) in steps {
            let expected = (limit, too_small.to_vec());
            assert_eq!(update(&mut limits, reported, index), expected, "{what}");
        }
    }

    #[test]
    fn voter_that_is_already_too_small_limits_nothing() {
        let reports = |room: usize| {
            [(1, 900, 900), (2, 100, room)].map(|(id, limit, room)| IndexReport {
                id,
                is_voter: true,
                limit_bytes: Some(limit * MIB),
                room_bytes: room * MIB,
            })
        };

        let mut full_of_leases = IndexLimits::default();
        full_of_leases.update(&reports(40), 80 * MIB, true);
        let mut caught_up = IndexLimits::default();
        caught_up.update(&reports(100), 90 * MIB, false);
        caught_up.update(&reports(100), 130 * MIB, true);

        for limits in [full_of_leases, caught_up] {
            assert_eq!(limits.limiting_voter(), Some((1, 900 * MIB)));
            assert_eq!(limits.too_small(), BTreeSet::from([2]));
        }
    }

    #[test]
    fn learner_must_hold_the_keys_or_be_as_large_as_the_voters() {
        for (what, reported, index, is_promotable) in [
            ("keys that fit into any member", [900, 900, 0], 3, true),
            ("no report yet", [900, 900, 0], 50, false),
            ("smaller, but large enough", [900, 900, 60], 50, true),
            ("too small", [900, 900, 50], 51, false),
            ("spare of a full cluster", [100, 100, 99], 103, true),
        ] {
            let mut limits = IndexLimits::default();
            update(&mut limits, reported, index);
            let large_enough = limits.large_enough();
            let is_large_enough = large_enough.is_none_or(|members| members.contains(&3));
            assert_eq!(is_large_enough, is_promotable, "{what}");
        }
    }
}
