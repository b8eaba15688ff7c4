//! Tracks the keys with which clients connect to this member, to warn before the access of one ends.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use kvorum_core::ca::{CaState, access_end, self_issuer};
use kvorum_proto::kvorumpb::{ClientKey, KeyRenewal};
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use prometheus::GaugeVec;

use crate::handle::CaHandle;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of tracked keys; equal to the capacity of the CA's table.
const TRACKED_MAX: usize = 1 << 16;
/// Remaining time below which the status warns about a key.
const WARNING: Duration = DAY.saturating_mul(14);
/// Longest lifetime of a certificate without renewal whose end is not warned of.
const SHORT_GRANT_MAX: Duration = DAY.saturating_mul(30);
/// Maximum number of keys in the warning.
const NAMED_MAX: usize = 5;
const REMEDY: &str = "Issue new files and restart the client. Before the end, and unless it was issued with --ttl, \
                      `kvorum app renew` or `kvorum admin renew` in its directory is enough. Revoke one that is no longer needed.";

/// Held by a connection for as long as it is open.
#[derive(Clone, Debug, Default)]
pub(crate) struct OpenConnection(Arc<()>);

/// Use of one key. Times are whole seconds.
#[derive(Debug)]
struct KeyUse {
    first_handshake: Timestamp,
    last_handshake: Timestamp,
    /// Last time at which a connection was open.
    last_open: Timestamp,
    /// Source of the last handshake.
    address: IpAddr,
    connections: OpenConnection,
}

impl KeyUse {
    fn is_open(&self) -> bool {
        Arc::strong_count(&self.connections.0) > 1
    }
}

/// Keys that had a connection in the last day, by their digest. Shared by all listeners and the certificate manager.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeysInUse(Arc<Mutex<BTreeMap<[u8; 32], KeyUse>>>);

impl KeysInUse {
    /// Records that a client has connected with this key.
    pub(crate) fn connect(&self, key: [u8; 32], address: IpAddr, now: Timestamp) -> OpenConnection {
        let now = now.whole_second();
        let mut uses = self.0.lock();
        if uses.len() >= TRACKED_MAX && !uses.contains_key(&key) {
            return OpenConnection::default();
        }

        let used = uses.entry(key).or_insert_with(|| KeyUse {
            first_handshake: now,
            last_handshake: now,
            last_open: now,
            address,
            connections: OpenConnection::default(),
        });
        used.last_handshake = now;
        used.last_open = now;
        used.address = address;
        used.connections.clone()
    }

    pub(crate) fn last_connections(&self, now: Timestamp) -> Vec<([u8; 32], Timestamp)> {
        let last_open = |used: &KeyUse| if used.is_open() { now } else { used.last_open };
        let uses = self.0.lock();
        Vec::from_iter(uses.iter().map(|(digest, used)| (*digest, last_open(used))))
    }

    /// Updates the metric, and describes the keys in use whose access ends soon.
    pub(crate) fn report_expiry(
        &self,
        ca_state: &CaState,
        now: Timestamp,
        metric: &GaugeVec,
    ) -> Option<String> {
        let now = now.whole_second();
        let mut in_use = self.in_use(ca_state, now);
        in_use.sort_by_key(|(key, _)| access_end(key));

        // Each user's earliest end is set last.
        metric.reset();
        for (key, _) in in_use.iter().rev() {
            let gauge = metric.with_label_values(&[&key.user]);
            gauge.set(access_end(key) as f64);
        }

        let ending = in_use.iter().filter(|(key, _)| ends_soon(key, now));
        list(ending.map(|(key, address)| {
            format!("{} at {address} ({})", key.user, describe_end(key, now))
        }))
        .map(|names| {
            format!("The access of these clients ends soon, or has ended: {names}. {REMEDY}")
        })
    }

    /// Returns the keys in use with their last address, and evicts the others.
    ///
    /// A client that connects only now and then, such as a nightly job, counts for a day after each connection. That ends
    /// early when its user first connects with another key, which is how a restart with new files looks.
    fn in_use<'a>(&self, ca_state: &'a CaState, now: Timestamp) -> Vec<(&'a ClientKey, IpAddr)> {
        let mut uses = self.0.lock();
        for used in uses.values_mut().filter(|used| used.is_open()) {
            used.last_open = now;
        }
        uses.retain(|_, used| used.last_open.distance(now) < DAY);

        let recorded = uses.iter().filter_map(|(digest, used)| {
            let key = ca_state.client_keys.get(&digest[..])?;
            (!ca_state.is_key_revoked(key) && self_issuer(key).is_none()).then_some((key, used))
        });

        let mut newest = BTreeMap::new();
        for (key, used) in recorded.clone() {
            let arrival = (used.first_handshake, access_end(key));
            let latest = newest.entry(&key.user).or_insert(arrival);
            *latest = arrival.max(*latest);
        }

        let current = recorded.filter(|(key, used)| {
            used.is_open() || (used.last_handshake, access_end(key)) >= newest[&key.user]
        });
        current.map(|(key, used)| (key, used.address)).collect()
    }
}

impl CaHandle<'_> {
    /// Describes the users whose last key loses its access within a day, whether or not it is in use.
    #[must_use]
    pub fn describe_last_certificates(self) -> Option<String> {
        describe_last(&self.state(), self.handle.time().now.whole_second())
    }
}

fn describe_last(ca_state: &CaState, now: Timestamp) -> Option<String> {
    let accepted = ca_state.client_keys.values().filter(|key| {
        end(key) > now && self_issuer(key).is_none() && !ca_state.is_key_revoked(key)
    });
    let (due, lasting): (Vec<_>, Vec<_>) =
        accepted.partition(|key| end(key) < now + DAY && ends_soon(key, now));

    let lasting: BTreeSet<_> = lasting.iter().map(|key| &key.user).collect();
    let last = due.iter().filter(|key| !lasting.contains(&key.user));
    let names = list(last.map(|key| format!("{} ({})", key.user, describe_end(key, now))))?;
    Some(format!(
        "Client certificates that no running member has seen recently expire within a day: {names}. {REMEDY}"
    ))
}

/// Returns the last second of a key's access.
fn end(key: &ClientKey) -> Timestamp {
    Timestamp::from_unix_s(access_end(key))
}

fn describe_end(key: &ClientKey, now: Timestamp) -> String {
    let end = end(key);
    if end < now {
        format!("expired {end}")
    } else {
        end.to_string()
    }
}

/// Joins the first few names; `None` if there are none.
pub(super) fn list(mut all: impl Iterator<Item = String>) -> Option<String> {
    let mut names: Vec<String> = all.by_ref().take(NAMED_MAX).collect();
    let more = all.count();
    if more > 0 {
        names.push(format!("{more} more"));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Returns `true` if a key warrants a warning. One that is renewed regularly does only once its renewal is overdue.
fn ends_soon(key: &ClientKey, now: Timestamp) -> bool {
    // Whoever grants access for a short time and without renewal wants it to end, and a warning would last throughout.
    let lifetime = Duration::from_secs(
        (key.not_after_unix_s - key.issued_unix_s)
            .max(0)
            .unsigned_abs(),
    );
    if key.renewal() == KeyRenewal::None && lifetime <= SHORT_GRANT_MAX {
        return false;
    }

    let is_renewed = match key.renewal() {
        _ if key.replaced_unix_s != 0 => false,
        KeyRenewal::Managed | KeyRenewal::Timer => true,
        KeyRenewal::Holder => key.serial != key.series,
        KeyRenewal::None => false,
    };
    let warning = if is_renewed {
        WARNING.min(lifetime / 6)
    } else {
        WARNING
    };
    end(key) < now + warning
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY_S: i64 = 24 * 3600;
    const NOW: Timestamp = Timestamp::from_unix_s(100 * DAY_S);

    fn after(seconds: i64) -> Timestamp {
        Timestamp::from_unix_s(NOW.unix_s() + seconds)
    }

    /// Returns a state with a key for each user and remaining time. The digest of the n-th key is all n.
    fn state(keys: &[(&str, i64)]) -> CaState {
        let mut ca_state = CaState::default();
        for (byte, (user, remaining_s)) in (0_u8..).zip(keys) {
            let key = ClientKey {
                sha256: vec![byte; 32].into(),
                user: (*user).to_owned(),
                certified_until_unix_s: after(*remaining_s).unix_s(),
                ..ClientKey::default()
            };
            ca_state.client_keys.insert(key.sha256.clone(), key);
        }
        ca_state
    }

    #[test]
    fn names_only_users_without_a_lasting_key() {
        let ca_state = state(&[
            ("nightly", 7200),
            ("renewed", 7200),
            ("renewed", 90 * DAY_S),
            ("retired", -60),
            ("later", 2 * DAY_S),
        ]);

        let text = describe_last(&ca_state, NOW).expect("one is due");
        let expected = format!(": nightly ({}). ", after(7200));
        assert!(text.contains(&expected), "{text}");
    }

    #[test]
    fn short_grant_without_renewal_ends_without_a_warning() {
        let ending = |lifetime_s: i64, renewal: KeyRenewal| {
            let end_unix_s = after(3600).unix_s();
            let key = ClientKey {
                renewal: renewal.into(),
                issued_unix_s: end_unix_s - lifetime_s,
                not_after_unix_s: end_unix_s,
                certified_until_unix_s: end_unix_s,
                ..ClientKey::default()
            };
            ends_soon(&key, NOW)
        };

        assert!(!ending(3 * 3600, KeyRenewal::None));
        assert!(ending(3 * 3600, KeyRenewal::Holder));
        assert!(ending(90 * DAY_S, KeyRenewal::None));
    }

    #[test]
    fn warns_until_the_client_connects_with_its_new_key() {
        let ca_state = state(&[("shop", 7 * DAY_S), ("shop", 90 * DAY_S)]);
        let metric = GaugeVec::new(prometheus::Opts::new("end", "End."), &["user"]).expect("valid");
        let keys = KeysInUse::default();
        let warning = |after_s| keys.report_expiry(&ca_state, after(after_s), &metric);
        assert_eq!(warning(0), None, "no client uses the key");

        let old = keys.connect([0; 32], [10, 0, 0, 7].into(), NOW);
        let text = warning(2 * DAY_S).expect("the connection is open");
        assert!(text.contains("shop at 10.0.0.7 ("), "{text}");

        let _new = keys.connect([1; 32], [10, 0, 0, 8].into(), after(2 * DAY_S));
        assert!(warning(2 * DAY_S).is_some(), "one host has the old key");
        drop(old);
        assert_eq!(warning(2 * DAY_S), None);

        drop(keys.connect([0; 32], [10, 0, 0, 7].into(), after(3 * DAY_S)));
        assert!(warning(3 * DAY_S + 3600).is_some(), "a nightly job has it");
        assert_eq!(warning(4 * DAY_S), None);
    }
}
