//! The keys of clients on a way back, and the revocations of all states.

use bytes::Bytes;
use kvorum_core::administrators::has_own_rights;
use kvorum_core::auth::AuthStore;
use kvorum_core::ca::{CaState, access_end, merge_timelines, self_issuer, serials};
use kvorum_member::SiteState;
use kvorum_types::Timestamp;

use super::sources::{Later, Review, Source, Start};

/// Returns the CA with the revocations of all `sources`. A key that is not valid in both the chosen and the `latest` states is
/// withheld. `auth` has the resulting users.
pub(super) fn remaining_keys(
    start: &Start<'_>,
    sources: &[Later],
    latest: &[SiteState],
    auth: &AuthStore,
    now: Timestamp,
) -> CaState {
    let mut ca = with_revocations(start, sources);
    ca.separate_revoked_keys();

    ca.limit_sections(start.chosen_ca);
    latest.iter().for_each(|state| ca.limit_sections(&state.ca));

    // Without a record, a withheld key could be neither listed nor accepted.
    if start.review == Review::ByAdministrator {
        let others = latest.iter().map(|state| &state.ca);
        for other in others.chain([start.chosen_ca]) {
            add_records(&mut ca, other, now);
        }
    }

    let is_reinstating = start.reinstated_below > 0;
    let is_in_both = |digest: &Bytes| {
        start.chosen_ca.client_keys.contains_key(digest)
            && (is_reinstating || start.ca.client_keys.contains_key(digest))
    };

    let mut withheld = Vec::new();
    for key in ca.client_keys.values_mut() {
        let last = latest.last().and_then(|state| {
            let record = state.ca.client_keys.get(&key.sha256)?;
            Some((record, &state.auth))
        });
        if let Some((record, _)) = last.filter(|_| key.replaced_unix_s == 0) {
            key.replaced_unix_s = record.replaced_unix_s;
        }

        // An administrator's key can have rights of its own in one state, and those of its user in the other.
        let is_demoted =
            last.is_some_and(|(record, auth)| record.uses_role && !auth.is_root(&key.user));
        let chosen = start.chosen_ca.client_keys.get(&key.sha256);
        let is_administrator_in_both = if chosen.is_some_and(has_own_rights) {
            !is_demoted
        } else {
            start.auth.is_root(&key.user) && last.is_some_and(|(record, _)| has_own_rights(record))
        };
        if is_administrator_in_both && !auth.is_root(&key.user) {
            key.uses_role = false;
        }

        let is_valid = is_in_both(&key.sha256) && !(is_demoted && has_own_rights(key));
        if !is_valid && self_issuer(key).is_none() {
            withheld.push(key.sha256.clone());
        }
    }
    ca.withhold_keys(&withheld, now.unix_s());
    ca
}

/// Combines the revocations, except for those that the chosen state has lifted. A later lift does not count against a state that
/// has the revocation, because a thief may have made it.
fn with_revocations(start: &Start<'_>, sources: &[Later]) -> CaState {
    let chosen = start.chosen_ca;
    let applicable = |later: &Later| {
        let mut ca = chosen.applicable_part_of(&later.state.ca, &start.survivors);
        // These files may be those of a drill, or of a restore to a wrong point. Neither has ended what it has withheld.
        if matches!(later.source, Source::OldFiles { .. }) {
            ca.release_keys_of(chosen);
        }
        ca
    };
    let merge = |first: Vec<CaState>, is_reinstated: bool| {
        let selected = sources.iter().filter(|later| {
            (later.state.auth.revision() < start.reinstated_below) == is_reinstated
        });
        let all = Vec::from_iter(first.into_iter().chain(selected.map(applicable)));
        merge_timelines(&all, 0).ca
    };

    let mut ca = merge(vec![chosen.without_lifted(start.ca)], true);
    ca.take_lifts_of(chosen);
    if start.reinstated_below > 0 {
        let users = start.base.unwrap_or(start.auth);
        ca.reinstate_deleted_keys(|user| {
            let mut keys = chosen.client_keys.values();
            users.user(user).is_some()
                || keys.any(|key| key.user == user && !chosen.is_key_revoked(key))
        });
    }
    merge(vec![ca, chosen.clone()], false)
}

/// Adds the records that only `other` has, unless the access of their keys has ended.
fn add_records(ca: &mut CaState, other: &CaState, now: Timestamp) {
    if other.trust_domain() != ca.trust_domain() || other.lacks_lockout_of(ca) {
        return;
    }

    for key in other.client_keys.values() {
        // With a record, only the revocation of the series counts.
        let is_partly_revoked = !ca.is_serial_revoked(&key.series)
            && serials(key).any(|serial| ca.is_serial_revoked(serial));
        let has_ended = is_partly_revoked
            || ca.is_revoked_by_date(&key.user, key.issued_unix_s)
            || access_end(key) < now.unix_s();

        if !has_ended && self_issuer(key).is_none() {
            let record = ca.client_keys.entry(key.sha256.clone());
            record.or_insert_with(|| key.clone());
        }
    }
}
