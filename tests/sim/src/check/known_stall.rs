//! The one stall that is an accepted limit (`guarantees.md`): the log of one of two voters is corrupted while a learner
//! is being promoted.
//!
//! The damaged voter may have lost entries that it committed together with the promoted member. It therefore votes only
//! once that member has reported its log in a vote request. But that member has not applied its promotion, and a learner
//! requests no votes. The other voter cannot win an election alone.

use std::collections::BTreeSet;

use kvorum_core::MemberId;

use crate::simulation::Simulation;

/// What a running member knows of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct MemberView {
    id: MemberId,
    is_leader: bool,
    /// Its log was damaged, and it still waits to learn what it has lost.
    has_lost_entries: bool,
    /// Members whose reports it needs for that.
    awaited: BTreeSet<MemberId>,
    voters: BTreeSet<MemberId>,
    /// Members that the unapplied entries of its log make voters.
    promoted: BTreeSet<MemberId>,
}

/// Returns `true` if these members, which make no progress, are in exactly this situation.
pub(crate) fn matches(members: &[MemberView]) -> bool {
    let find = |id: &MemberId| members.iter().find(|member| member.id == *id);

    let blocks_election = |damaged: &MemberView, intact: &MemberView| {
        let is_promoted_learner = |id: &MemberId| {
            let is_promoted = damaged.promoted.contains(id) || intact.promoted.contains(id);
            is_promoted && find(id).is_some_and(|member| !member.voters.contains(id))
        };

        damaged.has_lost_entries
            && !intact.has_lost_entries
            && intact.voters == BTreeSet::from([damaged.id, intact.id])
            && !damaged.awaited.is_empty()
            && damaged.awaited.iter().all(is_promoted_learner)
    };

    let mut pairs = members
        .iter()
        .flat_map(|one| members.iter().map(move |other| (one, other)));
    members.iter().all(|member| !member.is_leader)
        && pairs.any(|(one, other)| blocks_election(one, other))
}

impl Simulation {
    /// Returns the views of the running members.
    pub(crate) fn observe_members(&self) -> Vec<MemberView> {
        let views = self.members.values().filter_map(|member| {
            let replica = &member.running.as_ref()?.replica;
            let voters = BTreeSet::from_iter(replica.node().voters());
            let possible_voters = replica.node().possible_voters().unwrap_or_default();

            Some(MemberView {
                id: MemberId(member.id),
                is_leader: replica.leadership().is_leader,
                has_lost_entries: member.has_damaged_log && replica.has_log_loss(),
                awaited: replica.awaited_voters(),
                promoted: &possible_voters - &voters,
                voters,
            })
        });
        views.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_condition_is_necessary() {
        let ids = |ids: &[u64]| ids.iter().copied().map(MemberId).collect::<BTreeSet<_>>();
        let view = |id, promoted: &[u64]| MemberView {
            id: MemberId(id),
            is_leader: false,
            has_lost_entries: id == 1,
            awaited: ids(if id == 1 { &[3] } else { &[] }),
            voters: ids(&[1, 2]),
            promoted: ids(promoted),
        };
        let stall = vec![view(1, &[]), view(2, &[3]), view(3, &[])];
        let matches_after = |change: &dyn Fn(&mut Vec<MemberView>)| {
            let mut members = stall.clone();
            change(&mut members);
            matches(&members)
        };

        assert!(matches(&stall));
        assert!(matches_after(
            &|all| all[0].promoted = std::mem::take(&mut all[1].promoted)
        ));

        assert!(!matches_after(&|all| all[0].awaited.clear()));
        assert!(!matches_after(&|all| all[0].awaited = ids(&[2, 3])));
        assert!(!matches_after(&|all| all[0].has_lost_entries = false));
        assert!(!matches_after(&|all| all[1].has_lost_entries = true));
        assert!(!matches_after(&|all| all[1].is_leader = true));
        assert!(!matches_after(&|all| all[1].promoted.clear()));
        assert!(!matches_after(&|all| all[1].voters = ids(&[1, 2, 4])));
        assert!(!matches_after(&|all| all[2].voters = ids(&[1, 2, 3])));
        assert!(!matches_after(&|all| drop(all.pop())));
    }
}
