//! The CA of a restore from backups with several timelines.
//!
//! The newest timeline need not know most: a reverted disk, or a recovery from a member that was behind, starts one from
//! an older state. **Invariant: a restore keeps the revocations of every timeline, and undoes no lockout unless the
//! administrator has chosen a timeline without it.**

use kvorum_proto::kvorumpb::{Revocation, revocation::Subject};

use super::client_keys::serials;
use super::removed_members::self_issuer;
use super::revocation_cause::is_by_administrator;
use super::{CaState, RevocationCause};

/// The CA to restore. Timelines are given by their index.
#[derive(Clone, Debug)]
pub struct MergedCa {
    /// The CA of the timeline `base`, with the revocations of all others.
    pub ca: CaState,
    /// The timeline whose keys and settings apply.
    pub base: usize,
    /// True if `ca` has an administrator's revocation from another timeline, which the timeline `base` has missed or
    /// undone.
    pub has_added_revocations: bool,
    /// A timeline with a lockout that `ca` lacks.
    pub missed_lockout: Option<usize>,
}

/// Merges the last CA state of each timeline, newest first. `chosen` is the one that the administrator has named, else 0.
///
/// Keys cannot be merged, and the timeline with the most lockouts is not preferred: a thief can have written it.
///
/// # Panics
/// Panics if `chosen` is not an index of `timelines`.
#[must_use]
pub fn merge_timelines(timelines: &[CaState], chosen: usize) -> MergedCa {
    let base = timelines
        .iter()
        .position(|ca| !lacks_lockout_of(ca, &timelines[chosen]))
        .unwrap_or(chosen);
    let mut ca = timelines[base].clone();

    let domain = timelines[base].trust_domain();
    let related = timelines
        .iter()
        .filter(|other| other.trust_domain() == domain);
    let mut has_added_revocations = false;
    for other in related.clone() {
        let keys = other.client_keys.values();
        let deleted = keys.filter(|key| other.is_key_of_deleted_user(key));
        for revocation in deleted.map(|key| &other.revoked_serials[&key.series]) {
            has_added_revocations |= ca.adopt_revocation(revocation.clone());
        }

        // Every restore removes all members, so the revocation of their own certificates adds nothing.
        for revocation in other.revoked_serials().chain(other.revoked_users.values()) {
            let is_news = !revocation.is_by_removal || is_by_administrator(revocation);
            has_added_revocations |= ca.adopt_revocation(revocation.clone()) && is_news;
        }
        other
            .date_revocations
            .values()
            .for_each(|row| ca.adopt_date_revocation(row));
    }

    // A key that one timeline has revoked can have been replaced in another. Unless `ca` has the new key in that series, its
    // certificates are told only by their serial numbers.
    for key in related.flat_map(|other| other.client_keys.values()) {
        let own = ca.client_keys.get(&key.sha256);
        let is_missed = |series: &Revocation| {
            RevocationCause::of(series, Some(key)) != RevocationCause::Withheld
                && own.is_none_or(|own| own.series != key.series)
        };
        let series = ca.revoked_serials.get(&key.series).cloned();
        let Some(series) = series.filter(is_missed) else {
            continue;
        };

        for serial in serials(key) {
            let is_added = ca.adopt_revocation(Revocation {
                subject: Some(Subject::Serial(serial.clone())),
                not_after_unix_s: key.certified_until_unix_s,
                ..series.clone()
            });
            has_added_revocations |= is_added && self_issuer(key).is_none();
        }
    }

    MergedCa {
        missed_lockout: timelines
            .iter()
            .position(|other| lacks_lockout_of(&ca, other)),
        ca,
        base,
        has_added_revocations,
    }
}

pub(super) fn lacks_lockout_of(ca: &CaState, other: &CaState) -> bool {
    // Each lockout generates a root, which tells it from a lockout of another host in another timeline.
    let id = other.metadata.first_safe_root;
    let roots = ca.roots.get(&id).zip(other.roots.get(&id));
    let has_diverged = roots.is_some_and(|(own, other)| own.der != other.der);

    ca.trust_domain() == other.trust_domain()
        && (ca.access_epoch() < other.access_epoch() || has_diverged)
}

impl CaState {
    /// Adds a revocation, or its causes to one that is effective already. Returns `true` if it was not effective.
    fn adopt_revocation(&mut self, revocation: Revocation) -> bool {
        let is_new = match &revocation.subject {
            Some(Subject::User(user)) => !self.is_user_revoked(user),
            Some(Subject::Serial(serial)) => !self.is_serial_revoked(serial),
            None => false,
        };

        if is_new {
            self.insert_revocation(revocation);
        } else if let Some(Subject::Serial(serial)) = &revocation.subject
            && let Some(known) = self.revoked_serials.get_mut(serial)
        {
            known.is_by_removal |= revocation.is_by_removal;
            if is_by_administrator(&revocation) && !is_by_administrator(known) {
                known.revoked_by = revocation.revoked_by;
            }
        }
        is_new
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use kvorum_proto::kvorumpb::ClientKey;

    use super::*;

    const FIRST: &[u8] = b"first";
    const RENEWAL: &[u8] = b"renewal";
    /// With and without a revoked user, with a revoked or a renewed certificate, and after up to two lockouts.
    const KINDS: u64 = 2 * 2 * 3;

    fn timeline(kind: u64) -> CaState {
        let revocation = |subject| Revocation {
            subject: Some(subject),
            ..Revocation::default()
        };

        let mut ca = CaState::default();
        ca.metadata.withdrawals = kind / 4;
        if kind & 1 != 0 {
            ca.insert_revocation(revocation(Subject::User("thief".into())));
        }
        if kind & 2 != 0 {
            ca.insert_revocation(revocation(Subject::Serial(FIRST.into())));
        } else {
            let renewal = ClientKey {
                sha256: RENEWAL.into(),
                id: RENEWAL.into(),
                serial: RENEWAL.into(),
                series: FIRST.into(),
                ..ClientKey::default()
            };
            ca.client_keys.insert(RENEWAL.into(), renewal);
        }
        ca
    }

    #[test]
    fn one_lockout_does_not_stand_in_for_another() {
        let [first, second] = ["first", "second"].map(|root| {
            let mut ca = timeline(4);
            ca.metadata.first_safe_root = ca.add_root(&root.into(), &Bytes::new(), 0);
            ca
        });
        let merged = merge_timelines(&[first.clone(), first, second], 1);
        assert_eq!((merged.base, merged.missed_lockout), (0, Some(2)));
    }

    #[test]
    fn no_timeline_brings_back_access_silently() {
        for case in 0..KINDS.pow(3) {
            let all = [0, 1, 2].map(|digit| timeline(case / KINDS.pow(digit) % KINDS));
            let is_revoked = all.iter().any(|ca| ca.is_serial_revoked(FIRST));
            let is_user_revoked = all.iter().any(|ca| ca.is_user_revoked("thief"));
            let last_epoch = all.iter().map(CaState::access_epoch).max();

            for chosen in 0..all.len() {
                let merged = merge_timelines(&all, chosen);
                let ca = &merged.ca;
                assert_eq!(ca.is_user_revoked("thief"), is_user_revoked, "{case}");
                assert_eq!(ca.is_serial_revoked(FIRST), is_revoked, "{case}");
                if all.iter().any(|ca| ca.client_keys.contains_key(RENEWAL)) {
                    let is_rejected = match ca.client_keys.get(RENEWAL) {
                        Some(key) => ca.is_key_revoked(key),
                        None => ca.is_serial_revoked(RENEWAL),
                    };
                    assert_eq!(is_rejected, is_revoked, "{case}");
                }

                assert!(
                    merged.base <= chosen && ca.access_epoch() >= all[chosen].access_epoch(),
                    "{case}"
                );
                assert_eq!(
                    merged.missed_lockout.is_some(),
                    Some(ca.access_epoch()) < last_epoch,
                    "{case}"
                );
                assert_eq!(
                    merged.has_added_revocations,
                    *ca != all[merged.base],
                    "{case}"
                );
            }
        }
    }
}
