//! Denied requests: the permission that one lacked, and their log.

use std::collections::BTreeMap;

use kvorum_admin_api::applications::describe_permission;
use kvorum_admin_api::{ByteString, GrantedAccess, KeyPermission, KeyRange};
use kvorum_core::auth::{AuthInfo, AuthStore, RequiredPermission};
use kvorum_core::mvcc::interval::Interval;

const KEY_BYTES_MAX: usize = 256;
/// Users, and different denials of each, that are logged in an interval.
const USERS_MAX: usize = 100;
const PER_USER_MAX: usize = 10;
const LOG_INTERVAL_MS: i64 = 60_000;

/// Limits the log of denials, which any client with credentials can cause at any rate.
#[derive(Debug, Default)]
pub(super) struct DenialLog {
    interval_start_ms: i64,
    /// The method and the missing permission of what was logged in this interval, by user.
    logged: BTreeMap<String, Vec<(String, Option<KeyPermission>)>>,
}

impl DenialLog {
    /// Returns the missing permission as text if the denial is to be logged.
    pub(super) fn admit(
        &mut self,
        user: &str,
        method: &str,
        missing: Option<&KeyPermission>,
        now_ms: i64,
    ) -> Option<String> {
        if now_ms - self.interval_start_ms >= LOG_INTERVAL_MS {
            self.interval_start_ms = now_ms;
            self.logged.clear();
        }
        if self.logged.len() >= USERS_MAX && !self.logged.contains_key(user) {
            return None;
        }

        let logged = self.logged.entry(user.to_owned()).or_default();
        let denial = (method.to_owned(), missing.cloned());
        if logged.len() >= PER_USER_MAX || logged.contains(&denial) {
            return None;
        }

        logged.push(denial);
        Some(missing.map(describe_permission).unwrap_or_default())
    }
}

/// Returns the first permission for keys that the user lacks.
#[must_use]
pub fn missing_permission(
    store: &AuthStore,
    user: &str,
    required: &[RequiredPermission<'_>],
) -> Option<KeyPermission> {
    let caller = AuthInfo::native_user(user, store.revision());
    let mut missing = required
        .iter()
        .filter(|required| store.authorize(&caller, &[**required]).is_err());
    let (access, interval) = missing.find_map(|required| match *required {
        RequiredPermission::Read(interval) => Some((GrantedAccess::Read, interval)),
        RequiredPermission::Write(interval) => Some((GrantedAccess::Write, interval)),
        _ => None,
    })?;

    let (key, range_end) = match interval {
        Interval::Key(key) => (key, None),
        Interval::FromKey(key) => (key, Some(&[0][..])),
        Interval::Range(key, end) => (key, Some(end)),
    };
    let truncate = |key: &[u8]| ByteString::new(key.get(..KEY_BYTES_MAX).unwrap_or(key));
    let keys = KeyRange {
        key: truncate(key),
        range_end: range_end.map(truncate),
    };
    Some(KeyPermission { keys, access })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flood_is_bounded_and_hides_no_other_user() {
        let mut log = DenialLog::default();
        let mut is_logged = |user: &str, method: usize, now_ms| {
            log.admit(user, &method.to_string(), None, now_ms).is_some()
        };

        let flood = (0..10_000).filter(|method| is_logged("noisy", *method, 0));
        assert_eq!(flood.count(), PER_USER_MAX);
        assert!(is_logged("quiet", 0, 1));
        assert!(!is_logged("quiet", 0, 2), "logged already");
        assert!(is_logged("quiet", 0, LOG_INTERVAL_MS), "a minute later");

        let names = (0..1000).filter(|user| is_logged(&user.to_string(), 0, LOG_INTERVAL_MS));
        assert_eq!(names.count(), USERS_MAX - 1);
    }
}
