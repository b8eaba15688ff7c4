//! Recently denied requests, so that an administrator can see which permission an application lacks.
//!
//! Any client with credentials can cause denials at any rate. They therefore stay in this member's memory, with a fixed
//! share for each user, and never enter the Raft log.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use kvorum_admin_api::applications::{Denial, RejectedCertificate};
use kvorum_admin_api::{ByteString, GrantedAccess, KeyPermission, KeyRange};
use kvorum_core::auth::{AuthInfo, AuthStore, RequiredPermission};
use kvorum_core::mvcc::interval::Interval;
use kvorum_types::Timestamp;
use parking_lot::Mutex;

const USERS_MAX: usize = 100;
/// Different denials that are kept for a user. This also limits the log lines per user and interval.
const PER_USER_MAX: usize = 10;
const KEY_BYTES_MAX: usize = 256;
const LOG_INTERVAL: Duration = Duration::from_secs(60);
const RETENTION: Duration = Duration::from_hours(24);

/// Request that lacked a permission.
#[derive(Clone, Copy, Debug)]
pub struct DeniedRequest<'a> {
    pub caller: &'a AuthInfo,
    pub address: Option<IpAddr>,
    /// RPC method, such as `Range`.
    pub operation: &'a str,
    /// All permissions that the request needs.
    pub required: &'a [RequiredPermission<'a>],
}

/// Recently denied requests of a member's clients.
#[derive(Debug, Default)]
pub struct Denials(Mutex<DenialTable>);

impl Denials {
    /// Records a denial, and logs it unless it repeats a recent one. `store` has the permissions that were checked.
    pub fn record(&self, request: DeniedRequest<'_>, store: &AuthStore, now: Timestamp) {
        let DeniedRequest {
            caller,
            address,
            operation,
            required,
        } = request;

        let Some(user) = caller.user_name() else {
            return;
        };

        let denial = Denial {
            user: user.chars().take(KEY_BYTES_MAX).collect(),
            operation: operation.to_owned(),
            missing: first_missing(store, user, required),
            certificate: None,
            count: 1,
            last_unix_ms: now.whole_second().unix_ms(),
            address: address
                .map(|address| address.to_canonical().to_string())
                .unwrap_or_default(),
        };
        if self.0.lock().add(denial.clone()) {
            let missing = denial.describe_missing().escape_debug().to_string();
            tracing::warn!(
                user = denial.user,
                operation,
                missing,
                address = denial.address,
                "permission denied"
            );
        }
    }

    /// Records a connection that was rejected for a user's certificate. The listener has logged it.
    pub fn record_certificate(
        &self,
        user: &str,
        certificate: RejectedCertificate,
        address: IpAddr,
        now: Timestamp,
    ) {
        self.0.lock().add(Denial {
            user: user.to_owned(),
            operation: "Connect".to_owned(),
            missing: None,
            certificate: Some(certificate),
            count: 1,
            last_unix_ms: now.whole_second().unix_ms(),
            address: address.to_canonical().to_string(),
        });
    }

    /// Returns the denials of the last day that would happen again with the permissions in `store`.
    #[must_use]
    pub fn current(&self, store: &AuthStore, now: Timestamp) -> Vec<Denial> {
        let table = self.0.lock();
        let all = table.0.values().flat_map(|user| &user.recent);
        let current = all.filter(|denial| {
            Timestamp::from_unix_ms(denial.last_unix_ms).distance(now) < RETENTION
                && !is_resolved(store, denial)
        });
        current.cloned().collect()
    }
}

/// Recent denials by user.
#[derive(Debug, Default)]
struct DenialTable(BTreeMap<String, UserDenials>);

#[derive(Debug, Default)]
struct UserDenials {
    /// Newest first.
    recent: VecDeque<Denial>,
    /// Those that were logged since `interval_start`.
    logged: Vec<Denial>,
    interval_start: Timestamp,
}

impl DenialTable {
    /// Adds one denied request. Returns `true` if it is to be logged.
    fn add(&mut self, mut denial: Denial) -> bool {
        if self.0.len() >= USERS_MAX && !self.0.contains_key(&denial.user) {
            let last_ms = |user: &UserDenials| user.recent.front().map(|last| last.last_unix_ms);
            let oldest = self
                .0
                .iter()
                .min_by_key(|(_, user)| last_ms(user))
                .expect("the table is full")
                .0
                .clone();
            self.0.remove(&oldest);
        }

        let user = self.0.entry(denial.user.clone()).or_default();
        let denied = Timestamp::from_unix_ms(denial.last_unix_ms);
        if denied.distance(user.interval_start) >= LOG_INTERVAL {
            user.interval_start = denied;
            user.logged.clear();
        }
        let is_logged = user.logged.len() < PER_USER_MAX
            && !user.logged.iter().any(|logged| logged.is_like(&denial));
        if is_logged {
            user.logged.push(denial.clone());
        }

        let earlier = user
            .recent
            .iter()
            .position(|earlier| earlier.is_like(&denial))
            .and_then(|index| user.recent.remove(index));
        denial.count += earlier.map_or(0, |earlier| earlier.count);
        user.recent.push_front(denial);
        user.recent.truncate(PER_USER_MAX);
        is_logged
    }
}

/// Returns the first permission for keys that the user lacks.
fn first_missing(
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

/// Returns `true` if the user has since got the permission that a request lacked.
fn is_resolved(store: &AuthStore, denial: &Denial) -> bool {
    denial
        .missing
        .as_ref()
        .is_some_and(|KeyPermission { keys, access }| {
            let key = keys.key.bytes();
            let range_end = keys
                .range_end
                .as_ref()
                .map(ByteString::bytes)
                .unwrap_or_default();
            let required = match access {
                GrantedAccess::Read => RequiredPermission::read(&key, &range_end),
                _ => RequiredPermission::write(&key, &range_end),
            };
            first_missing(store, &denial.user, &[required]).is_none()
        })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn denial(user: &str, operation: usize, last_unix_ms: i64) -> Denial {
        Denial {
            user: user.to_owned(),
            operation: operation.to_string(),
            count: 1,
            last_unix_ms,
            ..Denial::default()
        }
    }

    #[test]
    fn flood_is_bounded_and_hides_no_other_user() {
        let mut denials = DenialTable::default();
        assert!(denials.add(denial("quiet", 0, 0)));
        assert!(!denials.add(denial("quiet", 0, 1)), "logged already");

        let logged = (0..10_000).filter(|key| denials.add(denial("noisy", *key, 2)));
        assert_eq!(logged.count(), PER_USER_MAX);
        assert_eq!(denials.0["noisy"].recent.len(), PER_USER_MAX);
        assert_eq!(denials.0["quiet"].recent[0].count, 2);
        assert!(denials.add(denial("quiet", 0, 60_000)), "a minute later");

        for user in 0..1000 {
            denials.add(denial(&user.to_string(), 0, 70_000));
        }
        assert_eq!(denials.0.len(), USERS_MAX);
    }
}
