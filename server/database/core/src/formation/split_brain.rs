//! What a member does when other declared hosts run a second cluster with its CA, or a cluster that rejects it.
//!
//! Declared hosts never create a second cluster, but an administrator can: by restoring on two hosts, or by a restore or a
//! recovery whose old members return. Both clusters have the same CA, so clients cannot tell them apart. Their cluster
//! IDs differ, so their members never meet as Raft peers.
//!
//! **Invariant: of two serving clusters that reach each other, exactly one stops.** Neither history is known to be the
//! right one, so the larger cluster stays. A single stray host then cannot stop a site.

use kvorum_proto::kvorumpb::MemberHost;

use super::host_state::{HostState, is_same_cluster};

/// Returns the ID of the cluster for which the member `own` must be fenced, if there is one.
///
/// `hosts` has the state of every declared host, including this one.
#[must_use]
pub fn split_brain_winner(own: &MemberHost, hosts: &[HostState]) -> Option<u64> {
    let members = hosts.iter().filter_map(|state| match state {
        HostState::Member(member) if member.domain == own.domain => Some(member),
        _ => None,
    });
    let size = |id: u64| {
        members
            .clone()
            .filter(|member| member.cluster_id == id)
            .count()
    };
    let rank = |id: u64| (size(id), id);

    // Without a quorum, this member may be cut off from the rest of its cluster. Only a majority is then certain to be
    // the larger one.
    let is_superior = |id: &u64| {
        rank(*id) > rank(own.cluster_id) && (own.is_serving || 2 * size(*id) > hosts.len())
    };
    let serving = members.clone().filter(|member| member.is_serving);
    serving.map(|member| member.cluster_id).find(is_superior)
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
