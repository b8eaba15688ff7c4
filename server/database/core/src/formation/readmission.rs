//! What a declared host does with the files of a member that cannot run: stale, corrupt, fenced, or another site's.
//!
//! **Invariant: the files stay in place until an authoritative cluster has admitted the host, and only those of a corrupt
//! member that was not ahead of that cluster are ever deleted.** A cluster is authoritative if a majority of the hosts serve
//! it, if it is the member's own, or if it comes from a restore or a recovery and no other host has a cluster. A failed
//! local check or a wrong bootstrap secret therefore never moves the files by itself.

use bytes::Bytes;
use kvorum_proto::kvorumpb::JoinAccepted;

use super::host_list::DeclaredHost;
use super::host_state::{HostState, is_same_cluster};

/// Why a member cannot run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadmissionCause {
    /// A file is corrupt or missing, or has a fence.
    #[default]
    Corrupt,
    /// The files may be intact, but their member was removed, runs elsewhere too, or belongs to another host.
    Rejected,
    /// The files are intact, but a majority of the hosts serve a cluster with another CA. Wrong DNS records can feign
    /// that, so the member runs again once that majority is gone.
    Outvoted,
}

/// What unusable files still show of their member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[allow(clippy::struct_excessive_bools)]
pub struct OldMember {
    /// Why it cannot run.
    pub cause: ReadmissionCause,
    /// ID of its cluster; `None` if unreadable.
    pub cluster_id: Option<u64>,
    /// Trust domain of its CA; `None` if unreadable.
    pub domain: Option<Bytes>,
    /// Highest index that its log is known to have reached; `None` if unreadable.
    pub last_index: Option<u64>,
    /// True if there is a state store or a log.
    pub has_data: bool,
    /// True if it was fenced.
    pub is_fenced: bool,
    /// True if it knew no other member, and so could commit alone.
    pub was_alone: bool,
    /// True if it has reported lost writes, which no one has dismissed.
    pub has_reported_loss: bool,
    /// True if its cluster had none of the declared addresses, and has no record of this host's bootstrap secret.
    pub is_from_other_site: bool,
}

/// What becomes of the files after the host has joined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Disposal {
    /// The cluster has all their writes, so they are kept only until the next replacement, or until their space is needed.
    Bounded,
    /// They may hold other writes, so only an administrator removes them.
    Kept,
    /// Like `Kept`, and this site's clients may have made those writes, so that is reported as a loss.
    KeptAsLoss(SuspectedLoss),
}

/// Why kept files may hold writes of this site that its cluster lacks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SuspectedLoss {
    /// They have another CA, as when the hosts have created an empty cluster while their volumes were missing.
    OtherCa,
    /// They have another history, as from before a restore or a recovery.
    OtherHistory,
    /// Their log is longer than the cluster's, as when a majority was reverted.
    LongerLog,
}

impl OldMember {
    /// Returns the hosts of the cluster to join, or `None` if no cluster is authoritative. `others` has every declared host but
    /// this one.
    pub(super) fn choose_cluster(
        &self,
        others: &[(&DeclaredHost, &HostState)],
    ) -> Option<Vec<DeclaredHost>> {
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

        // Require a majority of all hosts. This host cannot be part of it, so with two hosts, the other one is
        // enough.
        let needed = others.len().min(others.len().div_ceil(2) + 1);
        let majority = clusters
            .clone()
            .find(|cluster| hosts_of(cluster).len() >= needed);
        if self.cause == ReadmissionCause::Outvoted {
            // Any other cluster is no reason to give up a member that can run.
            let other_ca = majority.filter(|cluster| self.domain.as_ref() != Some(&cluster.domain));
            return other_ca.map(hosts_of);
        }

        // A cluster may have fewer voters than there are declared hosts, and then serves without a majority of the hosts.
        // Accept such a cluster if it is the member's own.
        let own =
            || clusters.find(|cluster| self.was_follower_of(cluster.cluster_id, &cluster.domain));

        let chosen = majority.or_else(own).map(hosts_of);
        chosen.or_else(|| self.successor(others))
    }

    /// Returns the hosts of the cluster that a restore or a recovery has created with this site's CA, if all other hosts
    /// are known to have no cluster. It need not serve yet, because a restored cluster waits for a second voter.
    fn successor(&self, others: &[(&DeclaredHost, &HostState)]) -> Option<Vec<DeclaredHost>> {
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

    /// Decides what becomes of a host's unusable files, once a cluster has admitted the host as a new member.
    #[must_use]
    pub fn disposal(&self, cluster: &JoinAccepted) -> Disposal {
        if !self.has_data {
            return Disposal::Bounded;
        }

        let has_same_ca = self.domain.as_ref().map(|own| *own == cluster.domain);
        if has_same_ca == Some(false) && !self.is_from_other_site {
            return Disposal::KeptAsLoss(SuspectedLoss::OtherCa);
        }
        let is_other_history =
            self.was_alone || self.cluster_id.is_some_and(|own| own != cluster.cluster_id);
        if self.has_reported_loss || (has_same_ca == Some(true) && is_other_history) {
            return Disposal::KeptAsLoss(SuspectedLoss::OtherHistory);
        }

        // Raft preserves the writes of a follower only if no majority was reverted, which a longer log reveals.
        let is_comparable = self.was_follower_of(cluster.cluster_id, &cluster.domain);
        match self.last_index.filter(|_| is_comparable) {
            Some(last) if last > cluster.applied_index => {
                Disposal::KeptAsLoss(SuspectedLoss::LongerLog)
            }
            // A reverted cluster may have overtaken the log since, so intact files are never given up.
            Some(_) if self.cause == ReadmissionCause::Corrupt => Disposal::Bounded,
            _ => Disposal::Kept,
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

    fn domain(number: u64) -> Bytes {
        Bytes::from(number.to_string())
    }

    /// Returns every combination of what decides on the cluster to join.
    fn old_members() -> impl Iterator<Item = OldMember> {
        let causes = [
            ReadmissionCause::Corrupt,
            ReadmissionCause::Rejected,
            ReadmissionCause::Outvoted,
        ];
        causes.into_iter().flat_map(|cause| {
            (0..9 * 4_u64).map(move |case| OldMember {
                cause,
                cluster_id: Some(case / 4 % 3).filter(|id| *id > 0),
                domain: Some(case / 12).filter(|id| *id > 0).map(domain),
                is_fenced: case & 1 != 0,
                was_alone: case & 2 != 0,
                ..OldMember::default()
            })
        })
    }

    /// Returns `true` for a follower of the cluster with ID and trust domain 1.
    fn is_own(old: &OldMember) -> bool {
        old.cluster_id == Some(1)
            && old.domain == Some(domain(1))
            && !old.is_fenced
            && !old.was_alone
    }

    #[test]
    fn files_stay_unless_they_are_covered_and_a_possible_loss_is_reported() {
        for (old, case) in
            old_members().flat_map(|old| (0..24).map(move |case| (old.clone(), case)))
        {
            let old = OldMember {
                last_index: [None, Some(10), Some(11)][case / 8],
                has_data: case & 1 != 0,
                has_reported_loss: case & 2 != 0,
                is_from_other_site: case & 4 != 0,
                ..old
            };
            let disposal = old.disposal(&JoinAccepted {
                cluster_id: 1,
                domain: domain(1),
                applied_index: 10,
                ..JoinAccepted::default()
            });

            let is_covered = is_own(&old)
                && old.cause == ReadmissionCause::Corrupt
                && old.last_index == Some(10)
                && !old.has_reported_loss;
            assert_eq!(
                disposal == Disposal::Bounded,
                is_covered || !old.has_data,
                "{old:?}"
            );

            let is_displaced = old.domain == Some(domain(2)) && !old.is_from_other_site;
            let is_forked =
                old.domain == Some(domain(1)) && (old.was_alone || old.cluster_id == Some(2));
            let is_ahead = is_own(&old) && old.last_index == Some(11);
            assert_eq!(
                matches!(disposal, Disposal::KeptAsLoss(_)),
                old.has_data && (is_displaced || is_forked || is_ahead || old.has_reported_loss),
                "{old:?}"
            );
        }
    }

    /// Every combination of what the files show, with every state of two to five declared hosts.
    #[test]
    fn files_move_only_for_a_better_right() {
        for old in old_members() {
            // A host is silent, serves cluster 1, serves cluster 3, is a member of cluster 1 without a quorum, or waits.
            for (count, states) in
                (1..=4).flat_map(|count| (0..5_u64.pow(count)).map(move |states| (count, states)))
            {
                let kinds: Vec<u64> = (0..count)
                    .map(|host| states / 5_u64.pow(host) % 5)
                    .collect();
                let entry = |kind: &u64| {
                    let host = DeclaredHost {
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
                let expected = if old.cause == ReadmissionCause::Outvoted {
                    majority.filter(|kind| *kind == 2 || old.domain != Some(domain(1)))
                } else {
                    majority
                        .or((is_own(&old) && size(1) > 0).then_some(1))
                        .or(successor)
                };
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
