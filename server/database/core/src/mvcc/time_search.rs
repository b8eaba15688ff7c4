//! Finds the revision that a store had at a time, or says why that is not known.
//!
//! Times increase with the revision, unless a clock was set back. The clock was then wrong either before or after that step,
//! and the stamps do not say which. So a time has a revision only if no step concerns the changes on either side of it.

/// A clock may go back by this much without raising doubt, as when the next leader's clock differs a little.
const STEP_TOLERANCE_MS: i64 = 5000;

/// Number of candidates that an error names.
const CANDIDATES_MAX: usize = 8;

/// The state at a time is not known. Has the revisions that it may have been, oldest first.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
"the state at that time is not known, because a clock was set back or changes have no time; choose a revision instead, \
     such as {}",
.0.iter().map(i64::to_string).collect::<Vec<_>>().join(" or ")
)]
pub struct UnknownState(pub Vec<i64>);

/// A search that is given the time of every revision, oldest first. All times are in Unix milliseconds.
#[derive(Debug)]
pub struct TimeSearch {
    wanted_ms: i64,
    /// The last revision so far, and its time.
    last: (i64, Option<i64>),
    highest_ms: i64,
    /// Time of the first change after the wanted time.
    next_ms: Option<i64>,
    /// The last revision before that change.
    found: Option<i64>,
    is_in_doubt: bool,
    candidates: Vec<i64>,
}

impl TimeSearch {
    /// Starts a search for the revision that the store had at `wanted_ms`, in Unix milliseconds.
    #[must_use]
    pub const fn new(wanted_ms: i64) -> Self {
        Self {
            wanted_ms,
            last: (0, None),
            highest_ms: i64::MIN,
            next_ms: None,
            found: None,
            is_in_doubt: false,
            candidates: Vec::new(),
        }
    }

    /// Adds the next revision, whose time may be unknown. Returns `true` if the state at the wanted time includes it.
    pub fn add(&mut self, revision: i64, time_ms: Option<i64>) -> bool {
        let is_later = |time_ms: Option<i64>| time_ms > Some(self.wanted_ms);
        let is_behind = |other_ms: i64| {
            time_ms.is_some_and(|time_ms| time_ms.saturating_add(STEP_TOLERANCE_MS) < other_ms)
        };

        let (previous, previous_ms) = std::mem::replace(&mut self.last, (revision, time_ms));
        let is_crossing = is_later(time_ms) && !is_later(previous_ms);
        if previous > 0 && (is_crossing || previous_ms.is_some_and(is_behind)) {
            if self.candidates.len() == CANDIDATES_MAX {
                self.candidates.remove(0);
            }
            self.candidates.push(previous);
        }

        match self.next_ms {
            // If the clock was ahead, the change that seemed to come next may have been earlier.
            Some(next_ms) => self.is_in_doubt |= is_behind(next_ms),
            None if is_later(time_ms) => self.next_ms = time_ms,
            None => {
                // If the clock is behind, this change may have been later.
                self.is_in_doubt = time_ms.is_none() || is_behind(self.highest_ms);
                self.highest_ms = self.highest_ms.max(time_ms.unwrap_or(i64::MIN));
                self.found = Some(revision);
            }
        }
        self.next_ms.is_none()
    }

    /// Returns the revision that the store had at the wanted time, or `None` if all revisions are later. `now_ms` is
    /// the current time, which reveals a clock that was set back after the last revision.
    ///
    /// # Errors
    /// Returns the possible revisions if the result is ambiguous, because a clock was set back or changes have no time.
    pub fn finish(mut self, now_ms: i64) -> Result<Option<i64>, UnknownState> {
        self.add(i64::MAX, Some(now_ms.max(self.wanted_ms.saturating_add(1))));

        if self.is_in_doubt {
            return Err(UnknownState(self.candidates));
        }
        Ok(self.found)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::{Rng, seeds};

    use super::*;

    const HOUR_MS: i64 = 3_600_000;

    /// The first revision is 1.
    fn search(stamps: &[i64], wanted_ms: i64, now_ms: i64) -> Result<Option<i64>, UnknownState> {
        let mut search = TimeSearch::new(wanted_ms);
        for (revision, stamp) in (1..).zip(stamps) {
            search.add(revision, Some(*stamp));
        }
        search.finish(now_ms)
    }

    #[test]
    fn period_with_a_wrong_clock_never_gives_a_wrong_revision() {
        for seed in seeds(2000) {
            let mut rng = Rng::with_seed(seed);
            let count = rng.i64(2..40);
            let first_wrong = rng.i64(2..=count);
            let wrong = first_wrong..=rng.i64(first_wrong..=count);
            let offset_ms = [-HOUR_MS, 0, HOUR_MS][rng.usize(..3)];

            let stamp = |revision| {
                revision * 10_000
                    + if wrong.contains(&revision) {
                        offset_ms
                    } else {
                        0
                    }
            };
            let stamps: Vec<i64> = (1..=count).map(stamp).collect();
            for truth in 1..=count {
                match search(&stamps, truth * 10_000 + 1, (count + 1) * 10_000) {
                    Ok(found) => assert_eq!(found, Some(truth), "seed {seed}"),
                    Err(UnknownState(candidates)) => {
                        assert!(offset_ms != 0 && !candidates.is_empty(), "seed {seed}")
                    }
                }
            }
        }
    }

    #[test]
    fn small_or_distant_step_raises_no_doubt() {
        let failover = [10_000, 20_000, 18_000, 30_000];
        assert_eq!(search(&failover, 19_000, HOUR_MS), Ok(Some(1)));
        assert_eq!(search(&failover, 25_000, HOUR_MS), Ok(Some(3)));

        let corrected = [10_000, 90_000, 20_000, 100_000];
        assert_eq!(
            search(&corrected, 30_000, HOUR_MS),
            Err(UnknownState(vec![1, 2, 3]))
        );
        assert_eq!(search(&corrected, 200_000, HOUR_MS), Ok(Some(4)));
    }
}
