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

/// Task record with a `FormerCluster`. Only a recovery or a restore writes it.
pub const FORMER_CLUSTER_RECORD: &str = "former-cluster";

/// If a replaced cluster has served this much longer than its successor, then the successor is the one that returns, as
/// the forgotten host of a test does. Hosts that boot after one power failure are closer together.
const HEAD_START_MS: u64 = 3_600_000;

/// One of two clusters, as far as its members have responded.
#[derive(Default)]
struct Side {
    id: u64,
    size: usize,
    is_serving: bool,
    /// True if a member runs 0.5.0, which compares only sizes and IDs.
    has_old_member: bool,
    serving_ms: u64,
    recovered_unix_ms: i64,
    recovered_ago_ms: u64,
}

impl Side {
    fn of(cluster: &MemberHost, hosts: &[HostState]) -> Self {
        let mut side = Self {
            id: cluster.cluster_id,
            ..Self::default()
        };

        let members = hosts.iter().filter_map(HostState::member);
        for member in members.filter(|member| is_same_cluster(member, cluster)) {
            side.size += 1;
            side.is_serving |= member.is_serving;
            side.has_old_member |= member.serving_ms.is_none();
            side.serving_ms = side.serving_ms.max(member.serving_ms());
            side.recovered_unix_ms = side.recovered_unix_ms.max(member.recovered_unix_ms);
            side.recovered_ago_ms = side.recovered_ago_ms.max(member.recovered_ago_ms);
        }
        side
    }

    /// Returns `true` if `other` has replaced this cluster, and this one has not served throughout.
    fn returns_after(&self, other: &Self) -> bool {
        let head_start_ms = other.serving_ms.saturating_add(HEAD_START_MS);
        self.recovered_unix_ms < other.recovered_unix_ms
            && self.serving_ms < other.recovered_ago_ms.min(head_start_ms)
    }
}

/// Returns the ID of the cluster for which the member `own` must be fenced, if there is one.
///
/// `hosts` has the state of every host of the site, including this one.
#[must_use]
pub fn split_brain_winner(own: &MemberHost, hosts: &[HostState]) -> Option<u64> {
    let ours = Side::of(own, hosts);
    let wins = |theirs: &Side| {
        let is_dated = !ours.has_old_member && !theirs.has_old_member;
        if is_dated && (ours.returns_after(theirs) || theirs.returns_after(&ours)) {
            return ours.returns_after(theirs);
        }

        // In a tie, the cluster that was there first stays.
        let rank = |side: &Side| {
            let recovered = is_dated.then_some(side.recovered_unix_ms);
            (side.size, Reverse(recovered), side.id)
        };
        // Without a quorum, this member may be cut off from the rest of its cluster. Only a majority is then certain to be
        // the larger one.
        let is_certain = own.is_serving || 2 * theirs.size > hosts.len();
        theirs.is_serving && is_certain && rank(theirs) > rank(&ours)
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
        Some(MajorityRejection::OtherCa)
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
    use super::*;

    const HOSTS: u32 = 5;

    /// Cluster 2 has replaced cluster 1. Times are in minutes.
    #[test]
    fn replaced_cluster_stops_unless_it_has_served_throughout() {
        const MINUTE_MS: u64 = 60_000;
        let member = |cluster_id, serving: Option<u64>, recovered_ago: u64| MemberHost {
            cluster_id,
            is_serving: serving != Some(0),
            serving_ms: serving.map(|minutes| minutes * MINUTE_MS),
            recovered_unix_ms: i64::from(cluster_id == 2),
            recovered_ago_ms: recovered_ago * MINUTE_MS,
            ..MemberHost::default()
        };

        for (what, old, new, ago, stopped) in [
            ("returns", vec![Some(1), Some(1)], vec![9], 10, 1),
            ("returns alone", vec![Some(0)], vec![9], 10, 1),
            ("boots first", vec![Some(5), Some(5)], vec![0], 9000, 1),
            ("never stopped", vec![Some(99), Some(1)], vec![9], 10, 2),
            ("is as large", vec![Some(99), Some(99)], vec![9, 9], 10, 2),
            ("is smaller", vec![Some(99), Some(99)], vec![9; 3], 10, 1),
            ("meets a stray", vec![Some(99), Some(99)], vec![0], 9000, 2),
            ("meets a drill", vec![Some(1), Some(1)], vec![9], 0, 2),
            ("runs 0.5.0", vec![None, None], vec![9], 10, 2),
        ] {
            let old = old.into_iter().map(|serving| member(1, serving, 0));
            let new = new.into_iter().map(|serving| member(2, Some(serving), ago));
            let members = Vec::from_iter(old.chain(new));
            let hosts = Vec::from_iter(members.iter().cloned().map(HostState::Member));

            for own in &members {
                let stops = split_brain_winner(own, &hosts).is_some();
                assert_eq!(stops, own.cluster_id == stopped, "the old cluster {what}");
            }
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
