//! Failed logins as earlier versions count them in the replicated state.
//!
//! This version neither proposes nor reads such counts. It must still apply them like the other members during an
//! upgrade, or its state digest would differ. The table empties a day after the last one.

use std::collections::BTreeMap;
use std::sync::Arc;

/// Wrong passwords without a pause.
const FREE: u32 = 5;
const PAUSE_FIRST_MS: i64 = 1000;
const PAUSE_MAX_MS: i64 = 15 * 60 * 1000;
/// Time without a wrong password after which the earlier ones no longer count, milliseconds.
const RETENTION_MS: u64 = 24 * 60 * 60 * 1000;
/// Maximum number of subjects. The one whose pause ends first is forgotten first.
pub(super) const SUBJECTS_MAX: usize = 1024;

/// Failed logins of one subject.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FailedLogins {
    /// Number of wrong passwords.
    pub count: u32,
    /// Time of the last one, milliseconds since 1970.
    pub last_unix_ms: i64,
}

impl FailedLogins {
    fn pause_ms(self) -> i64 {
        let doublings = self.count.checked_sub(FREE);
        doublings.map_or(0, |n| (PAUSE_FIRST_MS << n.min(20)).min(PAUSE_MAX_MS))
    }

    const fn free_unix_ms(self, pause_ms: i64) -> i64 {
        self.last_unix_ms.saturating_add(pause_ms)
    }

    /// Returns the time until the next try is allowed, milliseconds.
    #[must_use]
    pub fn retry_after_ms(self, now_ms: i64) -> i64 {
        let pause_ms = self.pause_ms();
        let left_ms = self.free_unix_ms(pause_ms).saturating_sub(now_ms);
        // The clock of the member that counted may be ahead.
        left_ms.clamp(0, pause_ms)
    }

    /// Returns the failed logins with one more.
    #[must_use]
    pub const fn and_another(self, now_ms: i64) -> Self {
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
    /// Returns the failed logins of a subject that still count.
    #[must_use]
    pub fn get(&self, subject: &str, now_ms: i64) -> FailedLogins {
        let stored = self.0.get(subject).copied().unwrap_or_default();
        if stored.last_unix_ms.abs_diff(now_ms) > RETENTION_MS {
            FailedLogins::default()
        } else {
            stored
        }
    }

    /// Sets the failed logins of a subject. Returns another subject if that had to be forgotten for it.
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
        let first = others.min_by_key(|(_, failed)| failed.free_unix_ms(failed.pause_ms()));
        let first = first.map(|(other, _)| Arc::clone(other))?;
        self.0.remove(&first);
        Some(first)
    }

    /// Removes and returns the subjects whose last failed login was before a time.
    pub(super) fn remove_older(&mut self, unix_ms: i64) -> Vec<Arc<str>> {
        let older = self.0.extract_if(.., |_, it| it.last_unix_ms < unix_ms);
        older.map(|(subject, _)| subject).collect()
    }
}
