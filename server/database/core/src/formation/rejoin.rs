//! What a fleet host does with the files of a member that cannot run: stale, corrupt, fenced, or another site's.
//!
//! **Invariant: the files stay in place until an authoritative cluster has admitted the host, and are never deleted
//! unless that cluster is certain to have their writes.** A cluster is authoritative if a majority of the hosts serve
//! it, if it is the member's own, or if it comes from a restore or a recovery and no other host has a cluster. A failed
//! local check or a wrong bootstrap secret therefore never moves the files by itself.

use bytes::Bytes;

use super::host_list::FleetHost;
use super::host_state::{HostState, is_same_cluster};

/// What unusable files still show of their member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)]
pub struct OldMember {
    /// ID of its cluster; `None` if unreadable.
    pub cluster_id: Option<u64>,
    /// Trust domain of its CA; `None` if unreadable.
    pub domain: Option<Bytes>,
    /// True if there is a state store or a log.
    pub has_data: bool,
    /// True if it was fenced.
    pub is_fenced: bool,
    /// True if it knew no other member, and so could commit alone.
    pub was_alone: bool,
    /// True if it has reported lost writes, which no one has dismissed.
    pub has_reported_loss: bool,
}

/// What becomes of the files after the host has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// The cluster has all their writes, so they are kept only until the next replacement.
    Bounded,
    /// They may hold other writes, so only an administrator removes them.
    Kept,
    /// Like `Kept`, and this site's clients may have made those writes, so that is reported as a loss.
    KeptAsLoss,
}

impl OldMember {
    /// Returns the hosts of the cluster to join, or `None` if no cluster is authoritative. `others` has every fleet host but
    /// this one.
    pub(super) fn choose_cluster(
        &self,
        others: &[(&FleetHost, &HostState)],
    ) -> Option<Vec<FleetHost>> {
        let serving = others
            .iter()
            .filter_map(|(host, state)| Some((*host, state.serving()?)));
        let hosts_of = |cluster| -> Vec<_> {
            let hosts = serving
                .clone()
                .filter(|(_, other)| is_same_cluster(other, cluster));
            hosts.map(|(host, _)| host.clone()).collect()
        };
        let mut clusters = serving.clone().map(|(_, cluster)| cluster);

        // Require a majority of all hosts. This host cannot be part of it, so in a fleet of two, the other one is
        // enough.
        let needed = others.len().min(others.len().div_ceil(2) + 1);
        let majority = clusters
            .clone()
            .find(|cluster| hosts_of(cluster).len() >= needed);
        // A cluster may have fewer voters than the fleet has hosts, and then serves without a majority of the hosts.
        // Accept such a cluster if it is the member's own.
        let own =
            || clusters.find(|cluster| self.was_follower_of(cluster.cluster_id, &cluster.domain));

        let chosen = majority.or_else(own).map(hosts_of);
        chosen.or_else(|| self.successor(others))
    }

    /// Returns the hosts of the cluster that a restore or a recovery has created with this site's CA, if all other hosts
    /// are known to have no cluster. It need not serve yet, because a restored cluster waits for a second voter.
    fn successor(&self, others: &[(&FleetHost, &HostState)]) -> Option<Vec<FleetHost>> {
        let mut members = Vec::new();
        for (host, state) in others {
            match state {
                HostState::Member(member) => members.push((*host, member)),
                HostState::Empty(_) => {}
                HostState::Unknown(_) | HostState::OtherSecret => return None,
            }
        }

        let (_, cluster) = members.first()?;
        let is_successor = self.domain.as_ref() == Some(&cluster.domain)
            && self.cluster_id.is_some_and(|own| own != cluster.cluster_id)
            && members
                .iter()
                .all(|(_, other)| is_same_cluster(other, cluster));
        is_successor.then(|| members.iter().map(|(host, _)| (*host).clone()).collect())
    }

    /// Decides on the files, once the cluster with this ID and trust domain has admitted the host.
    #[must_use]
    pub fn disposal(&self, cluster_id: u64, domain: &Bytes) -> Disposal {
        let is_other_history =
            self.was_alone || self.cluster_id.is_some_and(|own| own != cluster_id);
        if !self.has_data {
            Disposal::Bounded
        } else if self.has_reported_loss
            || (self.domain.as_ref() == Some(domain) && is_other_history)
        {
            Disposal::KeptAsLoss
        } else if self.was_follower_of(cluster_id, domain) {
            Disposal::Bounded
        } else {
            Disposal::Kept
        }
    }

    /// Returns `true` if it is certain that the member acknowledged only what this cluster had committed.
    fn was_follower_of(&self, cluster_id: u64, domain: &Bytes) -> bool {
        self.cluster_id == Some(cluster_id)
            && self.domain.as_ref() == Some(domain)
            && !self.is_fenced
            && !self.was_alone
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::MemberHost;

    use super::*;

    /// Every combination of what the files show, with every state of two to five fleet hosts.
    #[test]
    fn files_move_only_for_a_better_right_and_stay_unless_they_are_covered() {
        let domain = |number: u64| Bytes::from(number.to_string());
        for case in 0..9 * 16_u64 {
            let old = OldMember {
                cluster_id: Some(case / 16 % 3).filter(|id| *id > 0),
                domain: Some(case / 48).filter(|id| *id > 0).map(domain),
                has_data: case & 1 != 0,
                is_fenced: case & 2 != 0,
                was_alone: case & 4 != 0,
                has_reported_loss: case & 8 != 0,
            };
            let is_own =
                old.cluster_id == Some(1) && old.domain == Some(domain(1)) && case & 6 == 0;
            let is_covered = !old.has_data || (is_own && !old.has_reported_loss);
            assert_eq!(
                old.disposal(1, &domain(1)) == Disposal::Bounded,
                is_covered,
                "{old:?}"
            );

            // A host is silent, serves cluster 1, serves cluster 3, is a member of cluster 1 without a quorum, or waits.
            for (count, states) in
                (1..=4).flat_map(|count| (0..5_u64.pow(count)).map(move |states| (count, states)))
            {
                let kinds: Vec<u64> = (0..count)
                    .map(|host| states / 5_u64.pow(host) % 5)
                    .collect();
                let entry = |kind: &u64| {
                    let host = FleetHost {
                        name: kind.to_string(),
                        host: String::new(),
                        port: 1,
                        is_arbiter: false,
                    };
                    let member = MemberHost {
                        cluster_id: 1,
                        domain: domain(if *kind == 2 { 3 } else { 1 }),
                        is_serving: *kind != 3,
                        ..MemberHost::default()
                    };
                    (
                        host,
                        match kind {
                            0 => HostState::Unknown(String::new()),
                            4 => HostState::Empty(Default::default()),
                            _ => HostState::Member(member),
                        },
                    )
                };
                let others: Vec<_> = kinds.iter().map(entry).collect();
                let chosen = old.choose_cluster(
                    &others
                        .iter()
                        .map(|(host, state)| (host, state))
                        .collect::<Vec<_>>(),
                );

                let size = |kind| kinds.iter().filter(|other| **other == kind).count();
                let majority = [1, 2]
                    .into_iter()
                    .find(|kind| size(*kind) == kinds.len() || 2 * size(*kind) > kinds.len() + 1);
                let has_successor = old.cluster_id == Some(2)
                    && old.domain == Some(domain(1))
                    && size(0) + size(2) == 0;
                let successor = kinds
                    .iter()
                    .copied()
                    .find(|kind| has_successor && *kind != 4);
                let expected = majority
                    .or((is_own && size(1) > 0).then_some(1))
                    .or(successor);
                let chosen = chosen.map(|hosts| hosts[0].name.clone());
                assert_eq!(
                    chosen,
                    expected.map(|kind| kind.to_string()),
                    "{old:?} {kinds:?}"
                );
            }
        }
    }
}
