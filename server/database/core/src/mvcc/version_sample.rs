//! Sample of stored versions, from which their total size is estimated.

use super::key_index::KeyIndex;
use crate::types::Revision;

/// Count of key versions, with an evenly spaced sample of at most `MAX` of them. `MAX` must be even, because every
/// second sample is dropped when the limit is reached.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionSample<const MAX: usize> {
    /// Number of versions, deletions included.
    pub count: u64,
    /// Revisions of the sampled versions.
    pub revisions: Vec<Revision>,
    /// Number of versions between two samples.
    distance: u64,
}

impl<const MAX: usize> VersionSample<MAX> {
    /// Adds the oldest `changes` retained versions of a key, without visiting each.
    pub(super) fn add(&mut self, index: &KeyIndex, changes: usize) {
        let end = self.count + changes as u64;
        self.distance = self.distance.max(1);
        let mut position = self.count.next_multiple_of(self.distance);
        while position < end {
            if self.revisions.len() == MAX {
                let mut is_kept = false;
                self.revisions.retain(|_| {
                    is_kept = !is_kept;
                    is_kept
                });
                // The number of samples was even, so this position is also a multiple of the doubled distance.
                self.distance *= 2;
            }

            let change = usize::try_from(position - self.count).unwrap_or(usize::MAX);
            self.revisions.push(index.change_revision(change));
            position += self.distance;
        }

        self.count = end;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_are_spread_over_all_versions() {
        let mut sample = VersionSample::<16>::default();
        let mut revision = 0;
        for versions in [1, 500, 1, 1, 2000, 3, 40] {
            let mut index = KeyIndex::default();
            for _ in 0..versions {
                revision += 1;
                index.put(
                    Revision {
                        main: revision,
                        sub: 0,
                    },
                    0,
                );
            }

            sample.add(&index, index.change_count());
        }

        assert_eq!(sample.count, 2546);
        let positions: Vec<i64> = sample
            .revisions
            .iter()
            .map(|revision| revision.main - 1)
            .collect();
        assert!((8..=16).contains(&positions.len()));

        let distance = positions[1];
        assert!(
            positions
                .iter()
                .zip(0..)
                .all(|(position, n)| *position == n * distance),
            "{positions:?}"
        );
        assert!(positions.last().expect("not empty") + distance >= 2546);
    }
}
