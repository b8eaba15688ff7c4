//! What a member does when other hosts run a second cluster with its CA, or a cluster that rejects it.
//!
//! Hosts never create a second cluster by themselves, but an administrator can: by restoring on two hosts, or by a restore or
//! a recovery whose old members return. Both clusters have the same CA, so clients cannot tell them apart. Their cluster
//! IDs differ, so their members never meet as Raft peers.
//!
//! **Invariant: of two serving clusters that reach each other, exactly one stops.** A cluster that returns after it was
//! replaced is outdated, so it stops. Otherwise, neither history is known to be the right one, and the larger cluster stays.
//! A single stray host then cannot stop a site that is running.

use std::cmp::Reverse;

use kvorum_proto::kvorumpb::MemberHost;

use super::host_state::{HostState, is_same_cluster};

/// The cluster that has served this much longer since a replacement is the one in use, and the other is the one that returns,
/// as the forgotten host of a test does. Hosts that boot after one power failure are closer together.
const HEAD_START_MS: u64 = 3_600_000;
/// Difference of two clocks that the delay of a response can explain, in milliseconds.
const SKEW_MIN_MS: u64 = 30_000;
/// Age of its CA until which a cluster may have been created only because the hosts' volumes were missing, in milliseconds.
const NEW_CLUSTER_MS: u64 = 7 * 24 * 3_600_000;

/// The members of one of two clusters, as far as they have responded.
struct Side<'a> {
    id: u64,
    members: Vec<&'a MemberHost>,
}

impl<'a> Side<'a> {
    fn of(cluster: &MemberHost, hosts: &'a [HostState]) -> Self {
        let members = hosts.iter().filter_map(HostState::member);
        Self {
            id: cluster.cluster_id,
            members: Vec::from_iter(members.filter(|member| is_same_cluster(member, cluster))),
        }
    }

    fn is_serving(&self) -> bool {
        self.members.iter().any(|member| member.is_serving)
    }

    fn recovered_unix_ms(&self) -> i64 {
        let times = self.members.iter().map(|member| member.recovered_unix_ms);
        times.max().unwrap_or(0)
    }

    /// Returns whether this cluster served at the replacement that `claimant` reports, and for how long it has served since.
    fn service_since(&self, claimant: &MemberHost) -> (bool, u64) {
        let (mut was_serving, mut longest_ms) = (false, 0);
        for member in &self.members {
            let now_ms = member.now_unix_ms;
            let replaced_ms = if now_ms.abs_diff(claimant.now_unix_ms) < SKEW_MIN_MS {
                claimant.replaced_unix_ms
            } else {
                let shifted_ms = claimant.replaced_unix_ms.saturating_add(now_ms);
                shifted_ms.saturating_sub(claimant.now_unix_ms)
            };

            // A host without a hardware clock resumes at the time of its shutdown. If its clock is behind, it may thus have been
            // right before an outage, and the replacement may be as late as the claimant says.
            let latest_ms = replaced_ms.max(claimant.replaced_unix_ms);

            let mut total_ms = 0_u64;
            for period in &member.served {
                was_serving |=
                    period.start_unix_ms <= replaced_ms && latest_ms < period.end_unix_ms;

                let is_current = period.end_unix_ms == u64::MAX;
                let from_ms = if is_current { replaced_ms } else { latest_ms };
                let start_ms = period.start_unix_ms.max(from_ms);
                let length_ms = period.end_unix_ms.min(now_ms).saturating_sub(start_ms);
                total_ms = total_ms.saturating_add(length_ms);
            }
            longest_ms = longest_ms.max(total_ms);
        }
        (was_serving, longest_ms)
    }

    /// Returns `true` if `other` has replaced this cluster.
    fn returns_after(&self, other: &Self) -> bool {
        let mut members = other.members.iter();
        let claimant = members.find(|member| member.replaced_unix_ms != 0);
        let is_earlier = self.recovered_unix_ms() < other.recovered_unix_ms();
        let Some(claimant) = claimant.filter(|_| is_earlier) else {
            return false;
        };

        let (was_serving, own_ms) = self.service_since(claimant);
        let (_, others_ms) = other.service_since(claimant);
        if was_serving {
            own_ms.saturating_add(HEAD_START_MS) < others_ms
        } else {
            own_ms < others_ms.saturating_add(HEAD_START_MS)
        }
    }
}

/// Returns the ID of the cluster for which the member `own` must be fenced, if there is one.
///
/// `hosts` has the state of every host of the site, including this one.
#[must_use]
pub fn split_brain_winner(own: &MemberHost, hosts: &[HostState]) -> Option<u64> {
    let ours = Side::of(own, hosts);
    let wins = |theirs: &Side<'_>| {
        if ours.returns_after(theirs) || theirs.returns_after(&ours) {
            return ours.returns_after(theirs);
        }

        // In a tie, the cluster that was there first stays.
        let rank = |side: &Side<'_>| {
            let recovered = side.recovered_unix_ms();
            (side.members.len(), Reverse(recovered), side.id)
        };
        // Without a quorum, this member may be cut off from the rest of its cluster. Only a majority is then certain to be
        // the larger one.
        let is_certain = own.is_serving || 2 * theirs.members.len() > hosts.len();
        theirs.is_serving() && is_certain && rank(theirs) > rank(&ours)
    };

    let members = hosts.iter().filter_map(HostState::member);
    let rivals = members.filter(|member| is_rival(member, own));
    let winner = rivals.map(|rival| Side::of(rival, hosts)).find(wins)?;
    Some(winner.id)
}

/// Returns `true` if two members have the same CA, but belong to different clusters.
#[must_use]
pub fn is_rival(first: &MemberHost, second: &MemberHost) -> bool {
    first.domain == second.domain && first.cluster_id != second.cluster_id
}

/// Why a member's files are rejected by the cluster that a majority of the declared hosts serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MajorityRejection {
    /// The files are from another site or from before this one was reset, or the addresses lead to another site.
    OtherCa,
    /// That cluster is new, and the member's own is older and has no quorum. If both are this site's, the hosts have probably
    /// created the new one while their volumes were missing.
    NewerCa,
    /// The cluster has removed the member.
    Removed,
    /// The member and its cluster no longer accept each other's certificates.
    Untrusted,
}

/// Returns why the member `own` must make way for a new one on its host, if it must.
///
/// `hosts` has the state of every declared host. `is_untrusted` means that the member has no connection to any peer, and
/// that certificates are the lasting cause.
#[must_use]
pub fn rejection_by_majority(
    own: &MemberHost,
    hosts: &[HostState],
    is_untrusted: bool,
) -> Option<MajorityRejection> {
    let serving = hosts.iter().filter_map(HostState::serving);
    let members_of = |cluster| {
        serving
            .clone()
            .filter(move |member| is_same_cluster(member, cluster))
    };
    let majority = serving
        .clone()
        .find(|cluster| 2 * members_of(cluster).count() > hosts.len())?;

    if majority.domain != own.domain {
        let created_ms = majority.ca_created_unix_ms;
        let is_new = majority.now_unix_ms.saturating_sub(created_ms) < NEW_CLUSTER_MS;
        if is_new && own.ca_created_unix_ms < created_ms && !own.is_serving {
            Some(MajorityRejection::NewerCa)
        } else {
            Some(MajorityRejection::OtherCa)
        }
    } else if majority.cluster_id != own.cluster_id {
        // A different cluster with the same CA is a split brain, and `split_brain_winner` decides which of the two stops.
        None
    } else if members_of(majority).any(|member| member.has_removed_sender) {
        Some(MajorityRejection::Removed)
    } else {
        is_untrusted.then_some(MajorityRejection::Untrusted)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::ServedPeriod;

    use super::*;

    const HOSTS: u32 = 5;
    const MINUTE_MS: u64 = 60_000;
    /// Time of the replacement, and of the queries. Like the periods below, they are in minutes.
    const REPLACED: u64 = 1000;
    const NOW: u64 = 2000;

    type Served<'a> = &'a [(u64, u64)];

    /// Returns a member whose clock is ahead by `skew`. A period that ends at `NOW` continues.
    fn dated(cluster_id: u64, served: Served<'_>, skew: u64) -> MemberHost {
        let time = |minutes| (minutes + skew) * MINUTE_MS;
        let period = |&(start, end): &(u64, u64)| ServedPeriod {
            start_unix_ms: time(start),
            end_unix_ms: if end == NOW { u64::MAX } else { time(end) },
        };

        MemberHost {
            cluster_id,
            is_serving: served.last().is_some_and(|(_, end)| *end == NOW),
            now_unix_ms: time(NOW),
            recovered_unix_ms: i64::from(cluster_id == 2),
            replaced_unix_ms: if cluster_id == 2 { time(REPLACED) } else { 0 },
            served: served.iter().map(period).collect(),
            ..MemberHost::default()
        }
    }

    #[track_caller]
    fn assert_stops(members: &[MemberHost], stopped: Option<u64>, what: &str) {
        let hosts = Vec::from_iter(members.iter().cloned().map(HostState::Member));
        for own in members {
            let stops = split_brain_winner(own, &hosts).is_some();
            let must_stop = Some(own.cluster_id) == stopped;
            assert_eq!(stops, must_stop, "the old cluster {what}");
        }
    }

    /// Cluster 2 has one member, and has replaced cluster 1, which has two.
    #[test]
    fn replaced_cluster_stops_if_it_was_down_and_is_not_the_one_in_use() {
        const ALWAYS: Served<'_> = &[(1001, NOW)];
        const JUST_NOW: Served<'_> = &[(1999, NOW)];

        #[rustfmt::skip]
        let cases: [(&str, Served<'_>, Served<'_>, Option<u64>); 10] = [
            ("returns",                     &[(0, 990), (1999, NOW)],              ALWAYS,   Some(1)),
            ("returns without a quorum",    &[(0, 990)],                           ALWAYS,   Some(1)),
            ("boots first",                 &[(0, 990), (1995, NOW)],              JUST_NOW, Some(1)),
            ("is back before a restart",    &[(0, 990), (1800, NOW)], &[(1001, 1998), (1999, NOW)], Some(1)),
            ("was stopped late",            &[(0, 1005), (1999, NOW)],             ALWAYS,   Some(1)),
            ("never stopped",               &[(0, NOW)],                           ALWAYS,   Some(2)),
            ("restarts beside a copy",      &[(0, 1990), (1999, NOW)],             ALWAYS,   Some(2)),
            ("restarts before a stray",     &[(0, 990), (1010, 1990), (1999, NOW)], JUST_NOW, Some(2)),
            ("boots together with a stray", &[(0, 1990)],                          JUST_NOW, None),
            ("has lost its history",        &[(1999, NOW)],                        ALWAYS,   Some(1)),
        ];

        for (what, old, new, stopped) in cases {
            for skew in [0, 500] {
                let old = dated(1, old, skew);
                assert_stops(&[old.clone(), old, dated(2, new, 0)], stopped, what);
            }
        }
    }

    #[test]
    fn clock_that_has_stood_still_does_not_hide_an_outage() {
        // By the clock that is right, the replacement was at 1500.
        let cases: [(&str, Served<'_>, u64); 2] = [
            ("seems to have restarted", &[(0, 1490), (1491, NOW)], 1),
            ("never stopped", &[(0, NOW)], 2),
        ];

        for (what, old, stopped) in cases {
            let (old, new) = (dated(1, old, 0), dated(2, &[(1001, NOW)], 500));
            assert_stops(&[old.clone(), old, new], Some(stopped), what);
        }
    }

    #[test]
    fn copy_whose_clock_is_ahead_does_not_stop_a_cluster_that_has_paused_since() {
        let old = dated(1, &[(0, 1990), (1991, NOW)], 0);
        let copies: [(Served<'_>, u64); 2] = [(&[(1001, NOW)], 1), (&[(1999, NOW)], 500)];

        for (served, skew) in copies {
            let members = [old.clone(), old.clone(), dated(2, served, skew)];
            assert_stops(&members, Some(2), "has paused");
        }
    }

    #[test]
    fn size_decides_without_a_replacement() {
        let (old, new) = (dated(1, &[(0, NOW)], 0), dated(2, &[(1001, NOW)], 0));
        let returned = dated(1, &[(1999, NOW)], 0);
        let drill = MemberHost {
            replaced_unix_ms: 0,
            ..new.clone()
        };

        for (what, members, stopped) in [
            ("is as large", vec![&old, &new], 2),
            ("is smaller", vec![&old, &new, &new], 1),
            ("has a new member", vec![&old, &returned, &new], 2),
            ("meets a drill", vec![&returned, &returned, &drill], 2),
        ] {
            let members = Vec::from_iter(members.into_iter().cloned());
            assert_stops(&members, Some(stopped), what);
        }
    }

    #[test]
    fn only_a_new_cluster_is_suspected_of_replacing_an_older_one_by_mistake() {
        let member = |domain: u8, created_ms, is_serving| MemberHost {
            domain: vec![domain].into(),
            is_serving,
            now_unix_ms: 2 * NEW_CLUSTER_MS,
            ca_created_unix_ms: created_ms,
            ..MemberHost::default()
        };

        let recent_ms = 2 * NEW_CLUSTER_MS - MINUTE_MS;
        for (own, created_ms, expected) in [
            (member(1, 1, false), recent_ms, MajorityRejection::NewerCa),
            (member(1, 1, true), recent_ms, MajorityRejection::OtherCa),
            (member(1, 1, false), 2, MajorityRejection::OtherCa),
            (
                member(1, recent_ms + 1, false),
                recent_ms,
                MajorityRejection::OtherCa,
            ),
        ] {
            let other = member(2, created_ms, true);
            let hosts = [own.clone(), other.clone(), other].map(HostState::Member);
            assert_eq!(rejection_by_majority(&own, &hosts, false), Some(expected));
        }
    }

    /// Every assignment of five hosts to two clusters, one with another CA, or none, with and without a quorum.
    #[test]
    fn exactly_one_of_two_serving_clusters_stops() {
        for case in 0..4_u64.pow(HOSTS + 1) {
            let member = |cluster_id: u64| MemberHost {
                cluster_id,
                domain: vec![u8::from(cluster_id == 3)].into(),
                is_serving: cluster_id == 3 || case & cluster_id != 0,
                ..MemberHost::default()
            };
            let state = |id: &u64| match id {
                0 => HostState::Unknown(String::new()),
                _ => HostState::Member(member(*id)),
            };
            let ids: Vec<u64> = (1..=HOSTS).map(|host| case / 4_u64.pow(host) % 4).collect();
            let hosts: Vec<_> = ids.iter().map(state).collect();

            let count = |id| ids.iter().filter(|found| **found == id).count();
            let serves = |id| count(id) > 0 && member(id).is_serving;
            let stops = |id| count(id) > 0 && split_brain_winner(&member(id), &hosts).is_some();

            assert!(!stops(3), "{hosts:?}");
            for own in (1..=3).filter(|own| count(*own) > 0) {
                let is_outvoted = (1..=3)
                    .any(|other| (own == 3) != (other == 3) && serves(other) && count(other) >= 3);
                let rejection = rejection_by_majority(&member(own), &hosts, false);
                assert_eq!(
                    rejection,
                    is_outvoted.then_some(MajorityRejection::OtherCa),
                    "{hosts:?}"
                );
            }
            if serves(1) && serves(2) {
                assert_ne!(stops(1), stops(2), "{hosts:?}");
            }
            for (own, other) in [(1, 2), (2, 1)] {
                // A cluster that is still forming must not get the chance to serve later.
                if count(own) > 0 && count(other) >= 3 && serves(other) {
                    assert!(stops(own), "{hosts:?}");
                }
                if stops(own) {
                    let unseen = if serves(own) { 0 } else { count(0) };
                    assert!(
                        serves(other) && count(other) >= count(own) + unseen,
                        "{hosts:?}"
                    );
                }
            }
        }
    }
}
