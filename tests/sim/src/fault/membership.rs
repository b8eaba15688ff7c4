//! Adds and removes members, as an operator would.

use kvorum_core::MemberId;
use kvorum_core::replica::Replica;
use kvorum_proto::kvorumpb::{MemberChange, MemberOp, NewMember, member_op::Op};

use crate::client::ClientOp;
use crate::config::Fault;
use crate::member::{Member, url};
use crate::simulation::{Event, Simulation};

/// Maximum cluster size.
const MEMBERS_MAX: usize = 7;
/// Client index for the operator's calls, which belong to no client.
const OPERATOR: usize = usize::MAX;

fn op(op: Op) -> MemberOp {
    MemberOp { op: Some(op) }
}

impl Simulation {
    /// Returns the running member with the highest applied index.
    pub(crate) fn most_advanced(&self) -> Option<u64> {
        let running = self
            .members
            .values()
            .filter(|m| m.running.is_some() && !m.retired && !m.is_reverted);
        let applied = |m: &&Member| m.running.as_ref().map(|r| r.replica.applied());
        running.max_by_key(applied).map(|m| m.id)
    }

    /// Returns `true` if the voters with intact files no longer form a quorum. The simulated operator may remove one
    /// member while another's files become corrupt, and a real cluster would then need manual recovery.
    pub(crate) fn quorum_lost_to_corruption(&self) -> bool {
        let is_present = |id: MemberId| self.members.get(&id.0).is_none_or(|m| !m.retired);
        let most_advanced = self.most_advanced().and_then(|id| self.members.get(&id));
        let running = most_advanced.and_then(|m| m.running.as_ref());
        let is_outvoted = running.is_some_and(|r| !r.replica.node().has_quorum(is_present));

        // A member with a torn log waits for every voter, including one that will never return.
        let mut replicas = self
            .members
            .values()
            .filter_map(|m| Some(&m.running.as_ref()?.replica));
        let is_waiting =
            replicas.any(|r| r.has_log_loss() && !r.node().voters().into_iter().all(is_present));
        self.stats.corrupt_members > 0 && (is_outvoted || is_waiting)
    }

    /// Returns the voters, as known by the most advanced member.
    pub(crate) fn voters(&self) -> Vec<u64> {
        let Some(replica) = self.most_advanced_replica() else {
            return Vec::new();
        };
        replica.node().voters().iter().map(|v| v.0).collect()
    }

    /// Returns all members, as known by the most advanced member.
    pub(crate) fn member_ids(&self) -> Vec<u64> {
        let Some(replica) = self.most_advanced_replica() else {
            return Vec::new();
        };
        let members = replica.state_machine().members();
        members.iter().map(|m| m.id).collect()
    }

    fn most_advanced_replica(&self) -> Option<&Replica> {
        let member = self.members.get(&self.most_advanced()?)?;
        Some(&member.running.as_ref()?.replica)
    }

    /// Starts members that have been added.
    pub(crate) fn start_new_members(&mut self) {
        let member_ids = self.member_ids();
        for id in member_ids {
            if self
                .members
                .get(&id)
                .is_some_and(|m| m.incarnation == 0 && !m.retired)
            {
                self.queue.after(1_000, Event::Start(id));
            }
        }
    }

    /// Requests a membership change or leadership transfer.
    pub(crate) fn change_members(&mut self, fault: Fault) {
        let up = self.up();
        if up.is_empty() {
            return;
        }

        let contact = self.rng.pick(&up);
        let voters = self.voters();
        let learners: Vec<u64> = self
            .member_ids()
            .into_iter()
            .filter(|id| !voters.contains(id))
            .collect();

        let leader = self.leader();
        let ops = match fault {
            Fault::Transfer => match leader {
                Some(leader) => {
                    let to = self.rng.pick(&voters);
                    return self.operator_call(ClientOp::Transfer(to), leader);
                }
                None => return,
            },
            Fault::AddLearner
                if voters.len() + learners.len() < MEMBERS_MAX && learners.len() < 2 =>
            {
                vec![self.add_learner_op()]
            }
            Fault::Promote if !learners.is_empty() => {
                vec![op(Op::Promote(self.rng.pick(&learners)))]
            }
            Fault::Remove | Fault::RemoveLeader => {
                match self.pick_removable(&voters, &learners, fault, leader) {
                    Some(id) => vec![op(Op::Remove(id))],
                    None => return,
                }
            }
            Fault::Replace => match self.pick_removable(&voters, &learners, fault, leader) {
                Some(id) => vec![op(Op::Remove(id)), self.add_learner_op()],
                None => return,
            },
            _ => return,
        };
        self.stats.changes += 1;

        let change = MemberChange {
            is_automatic: false,
            admission: None,
            requester: None,
            request_id: 0,
            ops,
            caller: None,
        };
        self.operator_call(ClientOp::Change(change), contact);
    }

    /// Sends the request of a corrupt copy to another member, while the original runs and follows the leader.
    pub(super) fn start_copy(&mut self, id: u64) {
        let others: Vec<u64> = self.up().into_iter().filter(|other| *other != id).collect();
        let original = self.members.get_mut(&id);
        let is_serving = |m: &&mut Member| {
            m.running
                .as_ref()
                .is_some_and(|r| r.replica.has_caught_up())
        };
        let Some(original) = original.filter(|m| is_serving(m) && !others.is_empty()) else {
            return;
        };

        original.is_copied = true;
        self.trace_line(id, || "has a copy that requests its replacement");
        let change = MemberChange {
            ops: vec![op(Op::Remove(id)), self.add_learner_op()],
            is_automatic: true,
            admission: None,
            ..MemberChange::default()
        };
        let contact = self.rng.pick(&others);
        self.operator_call(ClientOp::Change(change), contact);
    }

    pub(crate) fn operator_call(&mut self, op: ClientOp, contact: u64) {
        self.call(OPERATOR, op, contact);
    }

    fn add_learner_op(&mut self) -> MemberOp {
        let id = self.next_member;
        self.next_member += 1;
        let member = Member::new(id, &self.config, &mut self.rng);
        self.members.insert(id, member);
        op(Op::AddLearner(NewMember {
            id,
            peer_urls: vec![url(id)],
            promote: self.rng.one_in(2),
            arbiter: false,
        }))
    }

    /// Selects a member that can be removed: lost members first, and never so many that the rest has no quorum.
    fn pick_removable(
        &mut self,
        voters: &[u64],
        learners: &[u64],
        fault: Fault,
        leader: Option<u64>,
    ) -> Option<u64> {
        let is_lost = |id: &u64| {
            self.members
                .get(id)
                .is_none_or(|m| m.retired || m.bits_flipped)
        };
        if let Some(lost) = voters.iter().chain(learners).find(|id| is_lost(id)) {
            return Some(*lost);
        }
        if fault == Fault::RemoveLeader {
            return leader.filter(|l| voters.len() > 1 && voters.contains(l));
        }
        if !learners.is_empty() && self.rng.one_in(2) {
            return Some(self.rng.pick(learners));
        }

        (voters.len() > 1).then(|| self.rng.pick(voters))
    }
}
