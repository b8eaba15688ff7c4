//! Replicated member list.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::kvorumpb::{self, member_op::Op};
use prost::Message;

use crate::backend::MetadataWrite;
use crate::error::Error;
use crate::mutants::{self, Mutant};
use crate::types::MemberId;

/// Prefix of the meta keys of members. The value is an encoded `etcdserverpb.Member`.
const META_MEMBER: &str = "member/";
/// Prefix of the meta keys of removed members, whose IDs are never reused. The value is empty.
const META_REMOVED: &str = "removed/";
/// Prefix of the meta keys of learners to promote once they have caught up. The value is empty.
const META_PROMOTE: &str = "promote/";
/// Prefix of the meta keys of incarnations. The value is an 8-byte big-endian number.
const META_INCARNATION: &str = "incarnation/";
/// Prefix of the meta keys of arbiters. The value is empty.
const META_ARBITER: &str = "arbiter/";
/// Meta key of the number of voters that a new cluster waits for. The value is one byte.
const META_FOUNDERS: &str = "founders";

/// Role for which a member was added. Voters and arbiters are learners until they have caught up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Votes and serves clients.
    Voter,
    /// Does not vote until an administrator promotes it.
    Learner,
    /// Votes and stores all data, but serves no clients and does not keep leadership.
    Arbiter,
}

/// Members of the cluster, by ID, and the IDs of removed members (etcd: `RaftCluster`).
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClusterMembership {
    members: BTreeMap<MemberId, pb::Member>,
    removed: BTreeSet<MemberId>,
    pending_promotions: BTreeSet<MemberId>,
    incarnations: BTreeMap<MemberId, u64>,
    arbiters: BTreeSet<MemberId>,
    /// Number of voters from which a new cluster serves clients; `None` once it has had them.
    founders: Option<u8>,
}

impl ClusterMembership {
    /// Creates the member list of a new cluster, in which all members vote.
    #[must_use]
    pub fn initial(members: impl IntoIterator<Item = pb::Member>) -> Self {
        let members = members.into_iter().map(|m| (MemberId(m.id), m)).collect();
        Self {
            members,
            ..Self::default()
        }
    }

    /// Makes a new cluster serve no client until it has had this many voters. If its creator dies before that, no
    /// acknowledged write is lost with it.
    #[must_use]
    pub fn with_founders(mut self, voters: u8) -> Self {
        let is_reached = self.voters().count() >= voters.into();
        self.founders = (!is_reached && !mutants::on(Mutant::ServedWhileForming)).then_some(voters);
        self
    }

    /// Returns the number of voters that a new cluster is still waiting to reach.
    #[must_use]
    pub const fn awaited_founders(&self) -> Option<u8> {
        self.founders
    }

    /// Returns the members, sorted by ID.
    pub fn iter(&self) -> impl Iterator<Item = &pb::Member> {
        self.members.values()
    }

    /// Returns a copy of all members, sorted by ID.
    #[must_use]
    pub fn list(&self) -> Vec<pb::Member> {
        self.members.values().cloned().collect()
    }

    /// Looks up a member by ID.
    #[must_use]
    pub fn get(&self, id: MemberId) -> Option<&pb::Member> {
        self.members.get(&id)
    }

    /// Returns the incarnation that a member has published. Its presence proves that the member once had durable data.
    #[must_use]
    pub fn incarnation(&self, id: MemberId) -> Option<u64> {
        self.incarnations.get(&id).copied()
    }

    /// Returns the voters.
    pub fn voters(&self) -> impl Iterator<Item = &pb::Member> {
        self.iter().filter(|m| !m.is_learner)
    }

    /// Returns the role of a member, or `None` if it is not in the list.
    #[must_use]
    pub fn role(&self, id: MemberId) -> Option<Role> {
        let member = self.get(id)?;
        Some(if self.arbiters.contains(&id) {
            Role::Arbiter
        } else if member.is_learner && !self.pending_promotions.contains(&id) {
            Role::Learner
        } else {
            Role::Voter
        })
    }

    /// Returns the IDs of the arbiters, including those that are still learners.
    #[must_use]
    pub fn arbiters(&self) -> &BTreeSet<MemberId> {
        &self.arbiters
    }

    /// Checks that Raft has a voter, and that a voter serves clients.
    pub(super) fn check_voters(&self) -> Result<(), Error> {
        if self.voters().next().is_none() {
            Err(Error::NotEnoughStarted)
        } else if self
            .voters()
            .all(|m| self.arbiters.contains(&MemberId(m.id)))
        {
            Err(Error::OnlyArbitersLeft)
        } else {
            Ok(())
        }
    }

    /// Returns the learners.
    pub fn learners(&self) -> impl Iterator<Item = &pb::Member> {
        self.iter().filter(|m| m.is_learner)
    }

    /// Returns the learners that are not promoted automatically.
    pub fn permanent_learners(&self) -> impl Iterator<Item = &pb::Member> {
        self.learners()
            .filter(|m| self.role(MemberId(m.id)) == Some(Role::Learner))
    }

    /// Returns the learners to promote once they have caught up.
    pub fn pending_promotions(&self) -> impl Iterator<Item = MemberId> {
        self.pending_promotions.iter().copied()
    }

    /// Returns `true` if the member was removed. Its ID is never reused.
    #[must_use]
    pub fn is_removed(&self, id: MemberId) -> bool {
        self.removed.contains(&id)
    }

    /// Returns the IDs of removed members, which are never reused.
    #[must_use]
    pub fn removed(&self) -> &BTreeSet<MemberId> {
        &self.removed
    }

    /// Returns the complete state as writes to an empty meta table.
    #[must_use]
    pub fn to_metadata_writes(&self) -> Vec<MetadataWrite> {
        let members = self.iter().map(member_write);
        let removed = self
            .removed
            .iter()
            .map(|id| marker_write(META_REMOVED, *id));
        let promote = self
            .pending_promotions
            .iter()
            .map(|id| marker_write(META_PROMOTE, *id));

        let incarnations = self
            .incarnations
            .iter()
            .map(|(id, number)| incarnation_write(*id, *number));
        let arbiters = self
            .arbiters
            .iter()
            .map(|id| marker_write(META_ARBITER, *id));
        let founders = self
            .founders
            .map(|voters| MetadataWrite::MetaPut(META_FOUNDERS.into(), vec![voters].into()));

        members
            .chain(founders)
            .chain(removed)
            .chain(promote)
            .chain(incarnations)
            .chain(arbiters)
            .collect()
    }

    /// Loads one metadata row. Returns `false` if the key is not a membership key.
    pub fn restore(&mut self, key: &str, value: &Bytes) -> bool {
        if key == META_FOUNDERS {
            self.founders = value.first().copied();
            return true;
        }
        if key.starts_with(META_MEMBER) {
            if let Ok(member) = pb::Member::decode(value.clone()) {
                self.members.insert(MemberId(member.id), member);
            }
            return true;
        }
        if let Some(id) = key.strip_prefix(META_INCARNATION) {
            if let (Ok(id), Ok(number)) = (u64::from_str_radix(id, 16), value.as_ref().try_into()) {
                self.incarnations
                    .insert(MemberId(id), u64::from_be_bytes(number));
            }
            return true;
        }

        for (prefix, set) in [
            (META_REMOVED, &mut self.removed),
            (META_PROMOTE, &mut self.pending_promotions),
            (META_ARBITER, &mut self.arbiters),
        ] {
            if let Some(id) = key.strip_prefix(prefix) {
                set.extend(u64::from_str_radix(id, 16).ok().map(MemberId));
                return true;
            }
        }

        false
    }

    /// Applies a change of voters and learners atomically. Appends the metadata writes to persist to `writes`.
    ///
    /// # Errors
    /// Returns an error if the change is invalid. Every member reaches the same result, and the change must then not be
    /// passed to Raft either.
    pub fn apply_change(
        &mut self,
        change: &kvorumpb::MemberChange,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<Vec<pb::Member>, Error> {
        let mut after = self.clone();
        let mut new_writes = Vec::new();
        for op in &change.ops {
            after.apply_op(op.op.as_ref(), &mut new_writes)?;
        }

        after.check_voters()?;
        let voters = after.voters().count();
        if after
            .founders
            .take_if(|awaited| voters >= usize::from(*awaited))
            .is_some()
        {
            new_writes.push(MetadataWrite::MetaDelete(META_FOUNDERS.into()));
        }

        *self = after;
        writes.append(&mut new_writes);
        Ok(self.list())
    }

    pub(super) fn apply_op(
        &mut self,
        op: Option<&Op>,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<(), Error> {
        match op {
            Some(Op::Add(new)) => self.add(new, false, writes),
            Some(Op::AddLearner(new)) => self.add(new, true, writes),
            Some(Op::Remove(id)) => self.remove(MemberId(*id), writes),
            Some(Op::Promote(id)) => self.promote(MemberId(*id), writes),
            // An operation added in a later version.
            None => Err(Error::MemberNotFound),
        }
    }

    fn add(
        &mut self,
        new: &kvorumpb::NewMember,
        is_learner: bool,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<(), Error> {
        let id = MemberId(new.id);
        if self.is_removed(id) || new.id == 0 {
            return Err(Error::MemberNotFound);
        }
        if self.members.contains_key(&id) {
            return Err(Error::MemberExists);
        }
        if new.peer_urls.is_empty() {
            return Err(Error::MemberBadUrls);
        }

        self.check_urls(id, &new.peer_urls)?;
        let member = pb::Member {
            id: new.id,
            peer_urls: new.peer_urls.clone(),
            is_learner,
            ..Default::default()
        };
        writes.push(member_write(&member));
        if is_learner && new.promote {
            writes.push(marker_write(META_PROMOTE, id));
            self.pending_promotions.insert(id);
        }
        if new.arbiter {
            writes.push(marker_write(META_ARBITER, id));
            self.arbiters.insert(id);
        }

        self.members.insert(id, member);
        Ok(())
    }

    fn remove(&mut self, id: MemberId, writes: &mut Vec<MetadataWrite>) -> Result<(), Error> {
        if self.members.remove(&id).is_none() {
            return Err(Error::MemberNotFound);
        }

        writes.push(MetadataWrite::MetaDelete(meta_key(META_MEMBER, id)));
        writes.push(marker_write(META_REMOVED, id));
        self.removed.insert(id);
        if self.incarnations.remove(&id).is_some() {
            writes.push(MetadataWrite::MetaDelete(meta_key(META_INCARNATION, id)));
        }
        if self.arbiters.remove(&id) {
            writes.push(MetadataWrite::MetaDelete(meta_key(META_ARBITER, id)));
        }

        self.remove_pending_promotion(id, writes);
        Ok(())
    }

    fn promote(&mut self, id: MemberId, writes: &mut Vec<MetadataWrite>) -> Result<(), Error> {
        let member = self.members.get_mut(&id).ok_or(Error::MemberNotFound)?;
        if !member.is_learner {
            return Err(Error::MemberNotLearner);
        }
        member.is_learner = false;
        writes.push(member_write(member));
        self.remove_pending_promotion(id, writes);
        Ok(())
    }

    fn remove_pending_promotion(&mut self, id: MemberId, writes: &mut Vec<MetadataWrite>) {
        if self.pending_promotions.remove(&id) {
            writes.push(MetadataWrite::MetaDelete(meta_key(META_PROMOTE, id)));
        }
    }

    fn check_urls(&self, id: MemberId, urls: &[String]) -> Result<(), Error> {
        let others = self.iter().filter(|m| m.id != id.0);
        let mut used_urls = others.flat_map(|m| &m.peer_urls);
        if used_urls.any(|url| urls.contains(url)) {
            Err(Error::PeerUrlExists)
        } else {
            Ok(())
        }
    }

    /// Replaces the peer URLs of a member.
    ///
    /// # Errors
    /// Returns an error if the member does not exist or another member has one of the URLs.
    pub fn update(
        &mut self,
        update: &kvorumpb::MemberUpdate,
        writes: &mut Vec<MetadataWrite>,
    ) -> Result<Vec<pb::Member>, Error> {
        let id = MemberId(update.member_id);
        if !self.members.contains_key(&id) {
            return Err(Error::MemberNotFound);
        }

        self.check_urls(id, &update.peer_urls)?;
        if let Some(member) = self.members.get_mut(&id) {
            member.peer_urls.clone_from(&update.peer_urls);
            writes.push(member_write(member));
        }

        Ok(self.list())
    }

    /// Stores the name and client URLs that a member has published. Ignores members that are not in the list.
    pub fn publish(
        &mut self,
        attributes: &kvorumpb::PublishMember,
        writes: &mut Vec<MetadataWrite>,
    ) {
        let id = MemberId(attributes.member_id);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };

        member.name.clone_from(&attributes.name);
        // A new arbiter may publish before it has learned its role.
        if !self.arbiters.contains(&id) {
            member.client_urls.clone_from(&attributes.client_urls);
        }
        writes.push(member_write(member));
        if member.is_learner && attributes.promote && self.pending_promotions.insert(id) {
            writes.push(marker_write(META_PROMOTE, id));
        }

        if attributes.incarnation != 0 && !self.incarnations.contains_key(&id) {
            self.incarnations.insert(id, attributes.incarnation);
            writes.push(incarnation_write(id, attributes.incarnation));
        }
    }
}

fn incarnation_write(id: MemberId, incarnation: u64) -> MetadataWrite {
    let value = Bytes::copy_from_slice(&incarnation.to_be_bytes());
    MetadataWrite::MetaPut(meta_key(META_INCARNATION, id), value)
}

fn meta_key(prefix: &str, id: MemberId) -> String {
    format!("{prefix}{:016x}", id.0)
}

fn member_write(member: &pb::Member) -> MetadataWrite {
    let key = meta_key(META_MEMBER, MemberId(member.id));
    MetadataWrite::MetaPut(key, member.encode_to_vec().into())
}

fn marker_write(prefix: &str, id: MemberId) -> MetadataWrite {
    MetadataWrite::MetaPut(meta_key(prefix, id), Bytes::new())
}
