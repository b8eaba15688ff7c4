//! Failed login counters that earlier versions keep in the replicated state.
//!
//! This version neither proposes nor reads them. It must still apply them like the other members during an upgrade, or
//! its state digest would differ. The counters expire a day after the last failure.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of failed logins at which the backoff starts.
const BACKOFF_THRESHOLD: u32 = 5;
const BACKOFF_INITIAL_MS: i64 = 1000;
const BACKOFF_MAX_MS: i64 = 15 * 60 * 1000;
/// Time without a failed login after which the counter resets, in milliseconds.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of subjects. The one whose backoff ends first is evicted first.
pub(super) const SUBJECTS_MAX: usize = 1024;

/// Failed logins of one subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailedLogins {
    /// Number of failed logins.
    pub count: u32,
    /// Time of the last failure, in milliseconds since the Unix epoch.
    pub last_unix_ms: i64,
}

impl FailedLogins {
    fn backoff_ms(self) -> i64 {
        let doublings = self.count.checked_sub(BACKOFF_THRESHOLD);
        doublings.map_or(0, |n| (BACKOFF_INITIAL_MS << n.min(20)).min(BACKOFF_MAX_MS))
    }

    const fn blocked_until_unix_ms(self, backoff_ms: i64) -> i64 {
        self.last_unix_ms.saturating_add(backoff_ms)
    }

    /// Returns the time until the next attempt is allowed, in milliseconds.
    #[must_use]
    pub fn retry_after_ms(self, now_ms: i64) -> i64 {
        let backoff_ms = self.backoff_ms();
        let remaining_ms = self
            .blocked_until_unix_ms(backoff_ms)
            .saturating_sub(now_ms);
        // The clock of the member that recorded the failure may be ahead.
        remaining_ms.clamp(0, backoff_ms)
    }

    /// Returns the counter with one more failure.
    #[must_use]
    pub const fn incremented(self, now_ms: i64) -> Self {
        Self {
            count: self.count.saturating_add(1),
            last_unix_ms: now_ms,
        }
    }
}

/// Failed logins by subject.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginThrottle(BTreeMap<Arc<str>, FailedLogins>);

impl LoginThrottle {
    /// Returns a subject's counter, or an empty one if it has expired.
    #[must_use]
    pub fn get(&self, subject: &str, now_ms: i64) -> FailedLogins {
        let stored = self.0.get(subject).copied().unwrap_or_default();
        if stored.last_unix_ms.abs_diff(now_ms) > RETENTION_MS {
            FailedLogins::default()
        } else {
            stored
        }
    }

    /// Sets a subject's counter. Returns the subject that was evicted to make space, if any.
    pub fn set(&mut self, subject: &str, failed: FailedLogins) -> Option<Arc<str>> {
        if failed.count == 0 {
            self.0.remove(subject);
            return None;
        }

        self.0.insert(subject.into(), failed);
        if self.0.len() <= SUBJECTS_MAX {
            return None;
        }

        let others = self.0.iter().filter(|(other, _)| ***other != *subject);
        let first =
            others.min_by_key(|(_, failed)| failed.blocked_until_unix_ms(failed.backoff_ms()));
        let first = first.map(|(other, _)| Arc::clone(other))?;
        self.0.remove(&first);
        Some(first)
    }

    /// Removes and returns the subjects whose last failed login was before `unix_ms`.
    pub(super) fn remove_older(&mut self, unix_ms: i64) -> Vec<Arc<str>> {
        let older = self
            .0
            .extract_if(.., |_, failed| failed.last_unix_ms < unix_ms);
        older.map(|(subject, _)| subject).collect()
    }
}
