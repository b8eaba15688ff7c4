//! Tracks the certificates that clients present to this member, for expiry warnings and root CA rotation.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kvorum_admin_api::format;
use kvorum_core::ca::{CaState, SEEN_CERTIFICATES_MAX, first_serial, self_issuer};
use kvorum_proto::kvorumpb::{CertificateEntry, CertificatesSeen, ca_op::Op};
use parking_lot::Mutex;
use prometheus::GaugeVec;

use super::managed::MANAGED_ISSUER;
use crate::handle::MemberHandle;

const DAY_S: i64 = 24 * 3600;
/// Maximum number of tracked serials; equal to the capacity of the CA's certificate table.
const TRACKED_MAX: usize = 1 << 16;
/// How often certificates are reported again during a grace period, but at least once an hour.
const REPORTS_PER_GRACE_PERIOD: i64 = 40;
const REPORT_INTERVAL_MAX_S: i64 = 3600;
/// Remaining lifetime below which the status warns about a certificate.
const WARNING_S: i64 = 14 * DAY_S;
/// Time that clients are given to reload a replaced certificate.
const RELOAD_S: i64 = 60;
/// Maximum number of users in the warning.
const NAMED_MAX: usize = 5;
const REMEDY: &str = "Run `kvorum app renew` or reissue the application's credentials, and reload the client. Revoke \
                      a certificate that is no longer needed.";

/// Last use of a certificate, in Unix seconds.
#[derive(Clone, Copy, Debug)]
struct LastUse {
    handshake_s: i64,
    connection_s: i64,
}

/// Certificates used in the last day, by serial. Shared by all listeners and the certificate manager.
#[derive(Clone, Debug, Default)]
pub(crate) struct SeenCertificates(Arc<Mutex<BTreeMap<Vec<u8>, LastUse>>>);

impl SeenCertificates {
    /// Records that a client has connected with this certificate.
    pub(crate) fn note_handshake(&self, serial: &[u8], now_s: i64) {
        let mut seen = self.0.lock();
        if seen.len() < TRACKED_MAX || seen.contains_key(serial) {
            let used = LastUse {
                handshake_s: now_s,
                connection_s: now_s,
            };
            seen.insert(serial.to_vec(), used);
        }
    }

    /// Records that a connection with this certificate is still open.
    pub(crate) fn note_connection(&self, serial: &[u8], now_s: i64) {
        let mut seen = self.0.lock();
        let has_space = seen.len() < TRACKED_MAX;
        match seen.get_mut(serial) {
            Some(used) => used.connection_s = now_s,
            None if has_space => {
                let used = LastUse {
                    handshake_s: 0,
                    connection_s: now_s,
                };
                seen.insert(serial.to_vec(), used);
            }
            None => {}
        }
    }

    /// During a rotation, returns a report of the old root's certificates that are still in use. Repeats until applied.
    pub(crate) fn report_old_root(&self, ca_state: &CaState) -> Option<Op> {
        let rotation = ca_state.rotation()?;
        let interval_s =
            (rotation.grace_s / REPORTS_PER_GRACE_PERIOD).clamp(1, REPORT_INTERVAL_MAX_S);

        let seen = self.0.lock();
        let unreported = seen.iter().filter(|(serial, used)| {
            let known = ca_state.old_root_certificate(serial);
            used.connection_s >= rotation.started_unix_s
                && known.is_some_and(|row| {
                    used.connection_s >= row.seen_unix_s.saturating_add(interval_s)
                })
        });
        let serials = unreported.map(|(serial, _)| Bytes::from(serial.clone()));
        let serials: Vec<_> = serials.take(SEEN_CERTIFICATES_MAX).collect();
        (!serials.is_empty()).then_some(Op::CertificatesSeen(CertificatesSeen { serials }))
    }

    /// Updates the metric, and describes the certificates in use that expire soon.
    pub(crate) fn report_expiry(
        &self,
        ca_state: &CaState,
        now_s: i64,
        metric: &GaugeVec,
    ) -> Option<String> {
        let in_use = self.first_to_expire(ca_state, now_s);
        metric.reset();
        for (user, entry) in &in_use {
            metric
                .with_label_values(&[user])
                .set(entry.not_after_unix_s as f64);
        }

        let expiring: Vec<_> = in_use
            .values()
            .copied()
            .filter(|entry| expires_soon(entry, now_s))
            .collect();
        let names = list(&expiring, now_s)?;
        Some(format!(
            "Client certificates that were used in the last day expire soon or have expired: {names}. {REMEDY}"
        ))
    }

    /// Returns each user's earliest-expiring certificate in use, and evicts unused entries.
    fn first_to_expire<'a>(
        &self,
        ca_state: &'a CaState,
        now_s: i64,
    ) -> BTreeMap<&'a str, &'a CertificateEntry> {
        let mut seen = self.0.lock();
        seen.retain(|_, used| used.connection_s.abs_diff(now_s) < DAY_S.unsigned_abs());
        if seen.is_empty() {
            return BTreeMap::new();
        }

        let successors = ca_state.certificates.values();
        let replaced_s: BTreeMap<&Bytes, i64> = successors
            .flat_map(|next| next.replaces.iter().map(|old| (old, next.issued_unix_s)))
            .collect();
        let mut first = BTreeMap::new();

        for (serial, used) in seen.iter() {
            let Some(entry) = ca_state.certificates.get(&serial[..]) else {
                continue;
            };

            // A connection that predates the replacement does not mean that the client failed to load the new files.
            let is_replaced = replaced_s
                .get(&entry.serial)
                .is_some_and(|at| used.handshake_s <= at + RELOAD_S);
            let is_revoked =
                ca_state.is_serial_revoked(serial) || ca_state.is_user_revoked(&entry.subject);
            if !is_replaced && !is_revoked && self_issuer(entry).is_none() {
                let known: &mut &CertificateEntry =
                    first.entry(entry.subject.as_str()).or_insert(entry);
                *known = std::cmp::min_by_key(*known, entry, |entry| entry.not_after_unix_s);
            }
        }

        first
    }
}

impl MemberHandle {
    /// Describes the users whose last client certificate expires within a day, whether or not it is in use.
    #[must_use]
    pub fn describe_last_certificates(&self) -> Option<String> {
        describe_last(&self.ca().state(), self.time().now_s())
    }
}

fn describe_last(ca_state: &CaState, now_s: i64) -> Option<String> {
    let valid = ca_state.certificates.values().filter(|entry| {
        entry.not_after_unix_s > now_s
            && self_issuer(entry).is_none()
            && !ca_state.is_serial_revoked(&entry.serial)
            && !ca_state.is_user_revoked(&entry.subject)
    });
    let is_due = |entry: &CertificateEntry| {
        entry.not_after_unix_s - now_s < DAY_S && expires_soon(entry, now_s)
    };

    let due = valid.clone().filter(|entry| is_due(entry));
    let mut due: BTreeMap<_, _> = due.map(|entry| (&entry.subject, entry)).collect();
    if due.is_empty() {
        return None;
    }
    for entry in valid.filter(|entry| !is_due(entry)) {
        due.remove(&entry.subject);
    }

    let due: Vec<_> = due.into_values().collect();
    let names = list(&due, now_s)?;
    Some(format!(
        "Client certificates that no running member has seen recently expire within a day: {names}. {REMEDY}"
    ))
}

/// Names the users and expiry times of certificates; `None` if there are none.
fn list(entries: &[&CertificateEntry], now_s: i64) -> Option<String> {
    let describe = |entry: &&CertificateEntry| {
        let moment = format::moment(entry.not_after_unix_s * 1000);
        if entry.not_after_unix_s < now_s {
            format!("{} (expired {moment})", entry.subject)
        } else {
            format!("{} ({moment})", entry.subject)
        }
    };

    let mut names: Vec<String> = entries.iter().take(NAMED_MAX).map(describe).collect();
    if entries.len() > NAMED_MAX {
        names.push(format!("{} more", entries.len() - NAMED_MAX));
    }
    (!names.is_empty()).then(|| names.join(", "))
}

/// Returns `true` if a certificate warrants a warning. Automatically renewed ones do only once renewal is overdue.
fn expires_soon(entry: &CertificateEntry, now_s: i64) -> bool {
    let is_automatic = entry.issued_by == MANAGED_ISSUER || first_serial(entry) != entry.serial;
    let warning_s = if is_automatic {
        WARNING_S.min((entry.not_after_unix_s - entry.issued_unix_s) / 6)
    } else {
        WARNING_S
    };
    entry.not_after_unix_s - now_s < warning_s
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_only_users_without_a_lasting_certificate() {
        let now_s = 100 * DAY_S;
        let mut ca_state = CaState::default();
        for (serial, subject, remaining_s, issued_by) in [
            (1_u8, "nightly", 7200, "root"),
            (2, "renewed", 7200, "root"),
            (3, "renewed", 90 * DAY_S, "root"),
            (4, "automatic", 7200, MANAGED_ISSUER),
            (5, "retired", -60, "root"),
            (6, "later", 2 * DAY_S, "root"),
        ] {
            let entry = CertificateEntry {
                serial: vec![serial].into(),
                subject: subject.into(),
                issued_unix_s: now_s - 600,
                not_after_unix_s: now_s + remaining_s,
                issued_by: issued_by.into(),
                ..CertificateEntry::default()
            };
            ca_state.certificates.insert(entry.serial.clone(), entry);
        }

        let text = describe_last(&ca_state, now_s).expect("one is due");
        let expected = format!(": nightly ({}). ", format::moment((now_s + 7200) * 1000));
        assert!(text.contains(&expected), "{text}");
    }
}
