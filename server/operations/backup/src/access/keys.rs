//! The keys of clients in a restore. The CA is the latest one, so it has keys that the chosen state lacks.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::{CaState, merge_timelines, revocation, self_issuer, serials};
use kvorum_core::membership::ClusterMembership;
use kvorum_member::SiteState;
use kvorum_proto::kvorumpb::revocation::Subject;
use kvorum_proto::kvorumpb::{CaOp, CertificateKind, ClientKey, ca_op::Op};
use kvorum_types::Timestamp;

/// Name under which the revocations of a restore are listed.
const BY: &str = "restore";

/// Returns the first of `cas`, with the revocations of all that the `chosen` state has not lifted. It also gets their records of
/// applications' keys, without which those could be neither listed nor revoked as a series.
pub(crate) fn combine_keys(cas: &[&CaState], chosen: &SiteState, now: Timestamp) -> CaState {
    let cas = Vec::from_iter(cas.iter().map(|ca| chosen.ca.without_lifted(ca)));
    let mut combined = merge_timelines(&cas, 0).ca;
    combined.take_lifts_of(&chosen.ca);

    for other in &cas {
        for key in other.client_keys.values() {
            // A record would give access to a key that is accepted only with one.
            let root = |ca: &CaState| ca.roots.get(&key.root).map(|root| root.der.clone());
            let is_accepted = root(&combined).is_some_and(|der| root(other) == Some(der))
                && !combined.is_compromised(key.root)
                && !combined.is_revoked_by_date(&key.user, key.issued_unix_s)
                && key.not_after_unix_s > now.unix_s();
            // With a record, only the revocation of the series counts.
            let is_partly_revoked = !combined.is_serial_revoked(&key.series)
                && serials(key).any(|serial| combined.is_serial_revoked(serial));

            if is_accepted && !is_partly_revoked && !is_administrator(key, &chosen.auth) {
                let record = combined.client_keys.entry(key.sha256.clone());
                record.or_insert_with(|| key.clone());
            }
        }
    }
    combined
}

fn is_administrator(key: &ClientKey, auth: &AuthStore) -> bool {
    key.kind() == CertificateKind::Admin || auth.is_root(&key.user)
}

/// Adds the revocations of the `chosen` state to `ca`, because a thief may have lifted them. Also revokes the administrators'
/// keys among `later` that were issued since, because they carry their rights themselves.
pub(crate) fn withhold_keys<'a>(
    ca: &mut CaState,
    auth: &AuthStore,
    chosen: &CaState,
    later: impl Iterator<Item = &'a ClientKey>,
    now: Timestamp,
) {
    *ca = merge_timelines(&[ca.clone(), chosen.clone()], 0).ca;

    let known = series_of(chosen);
    for key in later.filter(|key| !known.contains(&key.series)) {
        if is_administrator(key, auth) && self_issuer(key).is_none() {
            revoke(ca, key, now);
        }
    }
}

/// Lifts the revocations that only the deletion of a user of the `chosen` state has caused. Call [`withhold_keys`] afterward.
pub(crate) fn reinstate_keys(ca: &mut CaState, chosen: &SiteState, now: Timestamp) {
    let since: BTreeMap<Bytes, i64> = ca
        .revoked_serials()
        .filter_map(|revocation| match &revocation.subject {
            Some(Subject::Serial(serial)) => Some((serial.clone(), revocation.since_unix_s)),
            _ => None,
        })
        .collect();
    let has_access = |user: &str| {
        let mut keys = chosen.ca.client_keys.values();
        chosen.auth.user(user).is_some()
            || keys.any(|key| key.user == user && !chosen.ca.is_key_revoked(key))
    };
    let lifted = ca.reinstate_deleted_keys(has_access);

    let mut deleted_unix_s: BTreeMap<&str, i64> = BTreeMap::new();
    for key in &lifted {
        let time = since.get(&key.series).copied();
        if let Some(time) = time.filter(|_| !chosen.ca.is_serial_revoked(&key.series)) {
            let first = deleted_unix_s.entry(&key.user).or_insert(time);
            *first = time.min(*first);
        }
    }

    // A key that was issued after the first deletion belongs to a later user of that name, and would get the earlier one's roles.
    let known = series_of(&chosen.ca);
    for key in ca.client_keys.clone().values() {
        let is_namesake = deleted_unix_s.get(&*key.user).is_some_and(|deleted| {
            key.created_unix_s >= *deleted && since.get(&key.series) != Some(deleted)
        });
        if is_namesake && !known.contains(&key.series) {
            revoke(ca, key, now);
        }
    }
}

fn series_of(ca: &CaState) -> BTreeSet<&Bytes> {
    ca.client_keys.values().map(|key| &key.series).collect()
}

/// Without a record in `ca`, the certificates of a key are identified only by their serial numbers.
fn revoke(ca: &mut CaState, key: &ClientKey, now: Timestamp) {
    for serial in serials(key) {
        if ca.is_serial_revoked(&key.series) && ca.client_keys.contains_key(&key.sha256) {
            return;
        }
        if ca.is_serial_revoked(serial) {
            continue;
        }

        let change = CaOp {
            now_unix_s: now.unix_s(),
            op: Some(Op::Revoke(revocation(Subject::Serial(serial.clone()), BY))),
        };
        // This fails only if there is no CA, or its table is full. The report shows the result.
        let _ = ca.apply(&change, &ClusterMembership::default(), &mut Vec::new());
    }
}
