//! Recognizes keys that change constantly, such as heartbeats.

use kvorum_admin_api::changes::ENTRY_GAP_MS;
use kvorum_core::Error;

use crate::inspect::{Inspector, stamps};

/// Number of latest changes, and their longest average interval in milliseconds. A person may edit a key ten times in
/// an hour, so a slower rate has to last longer.
const RATES: [(usize, u64); 2] = [(10, 60_000), (50, 15 * 60_000)];
/// Number of intervals without a change after which a key has stopped changing, and the minimum of that time.
const MISSED_INTERVALS: u64 = 3;
const SILENCE_MIN_MS: u64 = 1000;
/// Number of changes from which a burst that has ended would still crowd out other keys.
const LONG_BURST: usize = 1000;

/// Rate of a key that changes constantly, or did so until its latest change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChangeRate {
    /// Average time between its latest changes, in milliseconds.
    pub interval_ms: u64,
    /// False if it has stopped changing.
    pub is_ongoing: bool,
}

impl ChangeRate {
    /// Returns `true` if the key is likely to change while a person reads a preview.
    #[must_use]
    pub const fn outpaces_preview(self) -> bool {
        self.is_ongoing && self.interval_ms <= RATES[0].1
    }
}

impl Inspector {
    /// Returns the rate of a key, if it changes constantly. May read the disk.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn change_rate(&self, key: &[u8]) -> Result<Option<ChangeRate>, Error> {
        let earlier = |distance| self.store().index().earlier_change(key, distance);
        let time = |revision| Ok::<_, Error>(stamps::unix_ms(self.stamp(revision)?.as_ref()));

        for (changes, interval_max_ms) in RATES {
            let Some((first, last)) = earlier(changes - 1).zip(earlier(0)) else {
                break;
            };
            let Some((first_ms, last_ms)) = time(first)?.zip(time(last)?) else {
                break;
            };

            let interval_ms = last_ms.abs_diff(first_ms) / (changes as u64 - 1);
            if interval_ms > interval_max_ms {
                continue;
            }

            let silence_ms = self.handle.time().now.unsigned_ms().saturating_sub(last_ms);
            let is_ongoing = silence_ms <= SILENCE_MIN_MS.max(MISSED_INTERVALS * interval_ms);
            // A short burst that has ended is one entry anyway, and may be just what the user is looking for.
            let is_short_burst = interval_ms < ENTRY_GAP_MS && earlier(LONG_BURST).is_none();
            return Ok((is_ongoing || !is_short_burst).then_some(ChangeRate {
                interval_ms,
                is_ongoing,
            }));
        }
        Ok(None)
    }
}
