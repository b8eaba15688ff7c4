//! Safety checks before a membership change is proposed. (etcd: mayAddMember, mayRemoveMember, mayPromoteMember in
//! server.go)

use std::collections::{BTreeMap, BTreeSet};

use kvorum_proto::kvorumpb::{self, member_op::Op};

use super::cluster_membership::ClusterMembership;
use crate::error::Error;
use crate::mutants::{self, Mutant};
use crate::types::{Index, MemberId};

/// Connectivity and replication progress used by the checks.
#[derive(Clone, Debug, Default)]
pub struct ReconfigContext {
    /// True if changes that could lose the quorum are rejected.
    pub strict: bool,
    /// Maximum number of learners.
    pub learners_max: usize,
    /// Member that runs the check.
    pub id: MemberId,
    /// Peers that have been connected without interruption for some time.
    pub stable: BTreeSet<MemberId>,
    /// Peers that are currently connected.
    pub connected: BTreeSet<MemberId>,
    /// On the leader: index of the last entry that each member, including the leader, is known to have.
    pub matched: BTreeMap<MemberId, Index>,
    /// Members that have the memory for a promotion; `None` if any member has.
    pub promotable: Option<BTreeSet<MemberId>>,
}

/// Fraction of the leader's log that a learner must have to be promoted, in tenths.
const READY_TENTHS: u64 = 9;

/// Checks a change on the member that receives the request. As in etcd, this uses that member's own connections,
/// because a new leader has not observed its peers for long enough.
///
/// # Errors
/// Returns an error if the change could lose the quorum.
pub fn check_connections(
    members: &ClusterMembership,
    change: &kvorumpb::MemberChange,
    context: &ReconfigContext,
) -> Result<(), Error> {
    let mut after = members.clone();
    let mut unused_writes = Vec::new();
    for op in change.ops.iter().map(|op| op.op.as_ref()) {
        match op {
            Some(Op::Add(_)) => context.check_add(&after, false)?,
            Some(Op::AddLearner(_)) => context.check_add(&after, true)?,
            Some(Op::Remove(id)) => context.check_remove(&after, MemberId(*id))?,
            Some(Op::Promote(_)) | None => {}
        }
        // This member's list may be outdated. The leader and the log check the rest.
        let _checked_later = after.apply_op(op, &mut unused_writes);
    }

    Ok(())
}

/// Checks a change on the leader before it is proposed.
///
/// # Errors
/// Returns an error if the change is invalid or could lose the quorum.
pub fn check(
    members: &ClusterMembership,
    change: &kvorumpb::MemberChange,
    context: &ReconfigContext,
) -> Result<(), Error> {
    let mut after = members.clone();
    let mut unused_writes = Vec::new();
    for op in &change.ops {
        let op = op.op.as_ref();
        match op {
            Some(Op::Add(_)) => context.check_started_to_add(&after)?,
            Some(Op::Remove(id)) if change.is_automatic && context.is_running(MemberId(*id)) => {
                return Err(Error::Unhealthy);
            }
            Some(Op::Remove(id)) => context.check_started_without(&after, MemberId(*id))?,
            Some(Op::Promote(id)) => context.check_promote(&after, MemberId(*id))?,
            Some(Op::AddLearner(_)) | None => {}
        }

        after.apply_op(op, &mut unused_writes)?;
        // Learners that are promoted automatically do not count toward the limit.
        let is_new_learner = matches!(op, Some(Op::AddLearner(new)) if !new.promote);
        if is_new_learner && after.permanent_learners().count() > context.learners_max {
            return Err(Error::TooManyLearners);
        }
    }

    after.check_voters()
}

const fn quorum(voters: usize) -> usize {
    voters / 2 + 1
}

/// Returns the number of voters and how many of them have started, that is, published their name. Excludes the member
/// `without`.
fn count_started(members: &ClusterMembership, without: Option<MemberId>) -> (usize, usize) {
    let rest = members.voters().filter(|m| Some(MemberId(m.id)) != without);
    rest.fold((0, 0), |(voters, started), m| {
        (voters + 1, started + usize::from(!m.name.is_empty()))
    })
}

impl ReconfigContext {
    fn is_running(&self, id: MemberId) -> bool {
        (id == self.id || self.connected.contains(&id))
            && !mutants::on(Mutant::ReplacedWhileConnected)
    }

    fn check_started_to_add(&self, members: &ClusterMembership) -> Result<(), Error> {
        let (voters, started) = count_started(members, None);
        // A cluster of one member can always grow; this is how a lost cluster is rebuilt.
        let is_single = voters == 1 && started == 1;
        if self.strict && started < quorum(voters + 1) && !is_single {
            return Err(Error::NotEnoughStarted);
        }
        Ok(())
    }

    fn check_add(&self, members: &ClusterMembership, learner: bool) -> Result<(), Error> {
        if !self.strict {
            return Ok(());
        }

        if !learner {
            self.check_started_to_add(members)?;
        }
        let voters = members.voters().count();
        if voters > 1 && self.count_stable(members) < quorum(voters + 1) {
            return Err(Error::Unhealthy);
        }

        Ok(())
    }

    fn check_started_without(
        &self,
        members: &ClusterMembership,
        id: MemberId,
    ) -> Result<(), Error> {
        if !self.strict || members.get(id).is_some_and(|m| m.is_learner) {
            return Ok(());
        }
        let (rest, started) = count_started(members, Some(id));
        if started < quorum(rest) {
            Err(Error::NotEnoughStarted)
        } else {
            Ok(())
        }
    }

    fn check_remove(&self, members: &ClusterMembership, id: MemberId) -> Result<(), Error> {
        self.check_started_without(members, id)?;
        let is_learner = members.get(id).is_some_and(|m| m.is_learner);

        // Removing a disconnected member is safe, because it does not contribute to the quorum anyway.
        let is_disconnected = id != self.id && !self.connected.contains(&id);
        if !self.strict || is_learner || is_disconnected {
            return Ok(());
        }

        let voters = members.voters().count();
        if self.count_stable(members) < 1 + quorum(voters.saturating_sub(1)) {
            return Err(Error::Unhealthy);
        }

        Ok(())
    }

    fn check_promote(&self, members: &ClusterMembership, id: MemberId) -> Result<(), Error> {
        let matched = self.matched.get(&id).ok_or(Error::MemberNotFound)?;
        let own_index = self.matched.get(&self.id).map_or(0, |index| index.0);
        if matched.0.saturating_mul(10) < own_index.saturating_mul(READY_TENTHS) {
            return Err(Error::LearnerNotReady);
        }

        let is_learner = members.get(id).is_some_and(|member| member.is_learner);
        if is_learner
            && self
                .promotable
                .as_ref()
                .is_some_and(|ids| !ids.contains(&id))
        {
            return Err(Error::LearnerNotReady);
        }

        let (voters, started) = count_started(members, None);
        if self.strict && started + 1 < quorum(voters + 1) {
            return Err(Error::NotEnoughStarted);
        }

        Ok(())
    }

    fn count_stable(&self, members: &ClusterMembership) -> usize {
        let is_stable = |id| id == self.id || self.stable.contains(&id);
        let voters = members.voters();
        voters.filter(|m| is_stable(MemberId(m.id))).count()
    }
}
