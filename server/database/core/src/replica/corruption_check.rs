//! Corruption check: the leader proposes a check entry, every member reports its state digest at that entry, and the
//! leader notifies members that differ from the majority.

use std::collections::{BTreeMap, VecDeque};

use super::output::Divergence;
use crate::types::MemberId;

/// Maximum number of checks to keep.
const CHECKS_MAX: usize = 8;

/// Digests at the last checks.
#[derive(Debug, Default)]
pub(super) struct CorruptionChecker {
    /// Index of each check and this member's digest there.
    own_digests: VecDeque<(u64, u64)>,
    /// Digests reported by all members, by index of the check. Only on the leader.
    reports: BTreeMap<u64, BTreeMap<MemberId, u64>>,
}

/// Result of a check.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CorruptionCheckResult {
    /// Digest of the majority, and the members that differ from it.
    MinorityDiffers(u64, Vec<MemberId>),
    /// No digest has a majority.
    NoMajority,
}

impl CorruptionChecker {
    pub(super) fn record_own(&mut self, index: u64, digest: u64) {
        self.own_digests.push_back((index, digest));
        if self.own_digests.len() > CHECKS_MAX {
            self.own_digests.pop_front();
        }
        while self.reports.len() > CHECKS_MAX {
            self.reports.pop_first();
        }
    }

    pub(super) fn own_digest(&self, index: u64) -> Option<u64> {
        let found = self.own_digests.iter().find(|(at, _)| *at == index);
        found.map(|(_, digest)| *digest)
    }

    /// Records a reported digest. Returns a result once a majority is known or impossible.
    pub(super) fn record_report(
        &mut self,
        index: u64,
        from: MemberId,
        digest: u64,
        voters: &[MemberId],
    ) -> Option<CorruptionCheckResult> {
        let reports = self.reports.entry(index).or_default();
        reports.insert(from, digest);

        // Learners report too, and are notified if they differ, but only voters count toward the majority.
        let votes = |value: u64| {
            let agree = |v: &&MemberId| reports.get(v) == Some(&value);
            voters.iter().filter(agree).count()
        };
        let majority = reports
            .values()
            .copied()
            .find(|d| votes(*d) * 2 > voters.len());

        match majority {
            Some(majority) => {
                let differs = |(_, d): &(&MemberId, &u64)| **d != majority;
                let differing: Vec<MemberId> =
                    reports.iter().filter(differs).map(|(m, _)| *m).collect();
                (!differing.is_empty())
                    .then_some(CorruptionCheckResult::MinorityDiffers(majority, differing))
            }
            None => {
                let all = voters.iter().all(|v| reports.contains_key(v));
                all.then_some(CorruptionCheckResult::NoMajority)
            }
        }
    }

    /// Discards all reports after a leader change.
    pub(super) fn clear_reports(&mut self) {
        self.reports.clear();
    }

    /// Returns a divergence if this member's digest at the check differs from the majority's `digest`.
    pub(super) fn check_majority_digest(&self, index: u64, digest: u64) -> Option<Divergence> {
        let own = self.own_digest(index)?;
        (own != digest).then_some(Divergence::MinorityDiffers { index })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ALL: [MemberId; 3] = [MemberId(1), MemberId(2), MemberId(3)];

    #[test]
    fn reports_minority_once_majority_agrees() {
        let mut digests = CorruptionChecker::default();
        assert_eq!(digests.record_report(9, ALL[0], 7, &ALL), None);
        assert_eq!(digests.record_report(9, ALL[1], 8, &ALL), None);
        let result = digests.record_report(9, ALL[2], 7, &ALL);
        assert_eq!(
            result,
            Some(CorruptionCheckResult::MinorityDiffers(7, vec![ALL[1]]))
        );
    }

    #[test]
    fn reports_missing_majority() {
        let mut digests = CorruptionChecker::default();
        for (member, digest) in ALL.into_iter().zip([1, 2]) {
            assert_eq!(digests.record_report(9, member, digest, &ALL), None);
        }
        assert_eq!(
            digests.record_report(9, ALL[2], 3, &ALL),
            Some(CorruptionCheckResult::NoMajority)
        );
    }
}
