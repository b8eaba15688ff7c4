//! Membership: changes, published attributes, promotion of learners and the cluster version.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use kvorum_proto::kvorumpb::{
    Command, ElectionCause, MemberChange, PublishMember, SetClusterVersion, command::Op,
    forwarded_response::Response, member_op,
};

use super::Replica;
use super::forwarding::{PendingRequest, Requester};
use super::leader::internal_command;
use super::output::ReplicaOutput;
use super::request::ReplicaResponse;
use crate::command_result::CommandResult;
use crate::error::Error;
use crate::feature_level::{SupportedLevels, Unsupported};
use crate::membership::{
    PeerConnectivity, ReconfigContext, check, check_connections, next_cluster_version,
    next_promotion,
};
use crate::mvcc::MvccStore;
use crate::raft_log::Entry;
use crate::raft_node::decode_member_change;
use crate::types::{Index, MemberId, RequestId};

/// How long a voter must be continuously connected to count for strict checks, in milliseconds. (etcd: HealthInterval)
const STABLE_CONNECTION_MS: u64 = 5000;
/// Interval between comparisons of the members' versions, in milliseconds. (etcd: monitorVersionInterval)
const VERSION_INTERVAL_MS: u64 = 4000;
/// Longest pause of proposals before a removal, in election timeouts. A leader gives way after three.
const REMOVAL_PAUSE_MAX: u64 = 2;
/// Time from one pause to the next, as a multiple of their length, so that a retried removal does not starve writes.
const REMOVAL_PAUSE_SPACING: u64 = 5;

/// Attributes that this member publishes, and rules for membership changes.
#[derive(Clone, Debug, Default)]
pub struct MembershipOptions {
    /// Name of this member.
    pub name: String,
    /// Client URLs of this member.
    pub client_urls: Vec<String>,
    /// API version that this member supports, such as "3.6.0".
    pub version: String,
    /// True if changes that could lose the quorum are rejected.
    pub strict: bool,
    /// Maximum number of learners.
    pub learners_max: usize,
    /// True if this member, while a learner, is to be promoted once it has caught up.
    pub auto_promote: bool,
}

/// Version and feature levels reported by a peer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerBuild {
    /// etcd API version, followed by that of kvorum: "3.6.0+kvorum.0.5.0".
    pub version: String,
    /// Supported feature levels.
    pub levels: SupportedLevels,
}

impl PeerBuild {
    /// Returns the version of kvorum, such as "0.5.0".
    #[must_use]
    pub fn kvorum_version(&self) -> &str {
        Self::kvorum_version_in(&self.version)
    }

    /// Returns the version of kvorum in the version that a peer reports.
    #[must_use]
    pub fn kvorum_version_in(reported: &str) -> &str {
        let parts = reported.split_once("+kvorum.");
        parts.map_or(reported, |(_, version)| version)
    }
}

#[derive(Debug)]
struct PendingChange {
    requester: Requester,
    change: MemberChange,
    since_ms: u64,
    /// True once this leader has tried to transfer leadership because the change removes it.
    transfer_attempted: bool,
    /// End of the pause of proposals in which the remaining voters can catch up.
    paused_until_ms: Option<u64>,
}

/// Connectivity and versions of the peers, and pending membership changes.
#[derive(Debug)]
pub(super) struct MembershipController {
    options: MembershipOptions,
    publish_at_ms: u64,
    version_at_ms: u64,
    /// Earliest time of the next leadership transfer, if this member is an arbiter.
    transfer_at_ms: u64,
    /// Earliest time of the next pause for a removal.
    pause_at_ms: u64,
    connectivity: PeerConnectivity,
    /// Builds of the members to which a connection is open.
    builds: BTreeMap<MemberId, PeerBuild>,
    /// Changes that wait for the previous one, as Raft applies one at a time.
    pending_changes: VecDeque<PendingChange>,
    /// As in [`ReconfigContext`].
    promotable: Option<BTreeSet<MemberId>>,
}

impl MembershipController {
    pub(super) fn new(options: MembershipOptions, idle_timeout_ms: u64) -> Self {
        Self {
            options,
            publish_at_ms: 0,
            version_at_ms: 0,
            transfer_at_ms: 0,
            pause_at_ms: 0,
            connectivity: PeerConnectivity::new(idle_timeout_ms),
            builds: BTreeMap::new(),
            pending_changes: VecDeque::new(),
            promotable: None,
        }
    }

    /// Returns the build of a peer, if a connection to it is open.
    pub(super) fn build(&self, peer: MemberId) -> Option<&PeerBuild> {
        self.builds.get(&peer)
    }
}

/// Result of a membership change from the log.
#[derive(Debug)]
pub(super) struct MembershipChangeResult {
    /// The change as it was requested.
    pub(super) change: MemberChange,
    /// Result for the client.
    pub(super) result: Result<CommandResult, Error>,
}

impl Replica {
    /// Records a new connection to a peer, and the peer's build.
    pub fn on_connected(&mut self, peer: MemberId, build: PeerBuild, now_ms: u64) {
        self.membership.connectivity.record_connected(peer, now_ms);
        self.membership.builds.insert(peer, build);
    }

    /// Records that a peer is no longer connected.
    pub fn on_disconnected(&mut self, peer: MemberId) {
        self.membership.connectivity.record_disconnected(peer);
        self.membership.builds.remove(&peer);
    }

    /// Records a peer's notice that this member was removed. The leader may never send this member the commit of that
    /// change, so clients that requested the removal through this member get their response now.
    pub fn on_removal_notice(&mut self, by: MemberId, out: &mut ReplicaOutput) {
        // In a sole voter's own history, no other member can have committed its removal. The notice thus comes from
        // another history, which this member has forked from.
        if self.commits_alone() {
            self.forked_from = Some(by);
            return;
        }

        self.node.on_removal_notice(by);
        out.removed = true;
        let own = self.id();
        let mut members = self.state_machine.members().list();
        members.retain(|member| member.id != own.0);
        for id in self.pending_requests.complete_removals(own) {
            let removed = Ok(CommandResult::Members(members.clone()));
            out.responses.push((id, ReplicaResponse::Applied(removed)));
        }
    }

    /// Records that a peer has sent a message.
    pub(super) fn on_peer_message(&mut self, from: MemberId, now_ms: u64) {
        self.membership.connectivity.record_message(from, now_ms);
    }

    pub(super) fn tick_membership(&mut self, now_ms: u64) {
        if now_ms >= self.membership.publish_at_ms && self.leadership.leader != 0 {
            self.publish_attributes(now_ms);
        }
        if self.confirmed_term.is_some() {
            if now_ms >= self.membership.version_at_ms {
                self.update_cluster_version(now_ms);
            }
            self.promote_learners(now_ms);
            self.tick_upgrade(now_ms);
            self.transfer_from_arbiter(now_ms);
        }
    }

    pub(super) fn is_arbiter(&self) -> bool {
        self.state_machine.members().arbiters().contains(&self.id())
    }

    /// Transfers the leadership of an arbiter as soon as a data member has caught up.
    fn transfer_from_arbiter(&mut self, now_ms: u64) {
        if !self.is_arbiter()
            || now_ms < self.membership.transfer_at_ms
            || !self
                .successor()
                .is_some_and(|id| self.node.is_caught_up(id))
        {
            return;
        }

        // A failing transfer blocks proposals for an election timeout, so leave them time between attempts.
        self.membership.transfer_at_ms = now_ms + 3 * self.options.election_timeout_ms;
        self.transfer_leadership(ElectionCause::Arbiter);
    }

    /// Collects the state that the membership checks need.
    fn reconfig_context(&self, now_ms: u64) -> ReconfigContext {
        let m = &self.membership;
        let progress = self.node.progress();
        let mut matched: BTreeMap<MemberId, Index> =
            progress.iter().map(|p| (p.id, p.matched)).collect();
        matched.insert(self.id(), self.node.committed());

        ReconfigContext {
            strict: m.options.strict,
            learners_max: m.options.learners_max,
            id: self.id(),
            stable: m.connectivity.connected_for(now_ms, STABLE_CONNECTION_MS),
            connected: m.connectivity.connected_for(now_ms, 0),
            matched,
            promotable: m.promotable.clone(),
        }
    }

    /// Limits promotions to the members that can hold the keys. With `None`, any member can.
    pub fn set_promotable(&mut self, members: Option<BTreeSet<MemberId>>) {
        self.membership.promotable = members;
    }

    /// Checks a membership change requested by a client of this member and forwards it to the leader.
    pub(super) fn request_local_change(
        &mut self,
        change: MemberChange,
        now_ms: u64,
        out: &mut ReplicaOutput,
    ) {
        let context = self.reconfig_context(now_ms);
        match check_connections(self.state_machine.members(), &change, &context) {
            Ok(()) => self
                .pending_requests
                .add(PendingRequest::Change(change), now_ms),
            Err(error) => {
                let id = RequestId(change.request_id);
                out.respond(id, ReplicaResponse::Rejected(error));
            }
        }
    }

    /// Queues a membership change on the leader.
    pub(super) fn queue_change(&mut self, requester: Requester, change: MemberChange, now_ms: u64) {
        self.membership.pending_changes.push_back(PendingChange {
            requester,
            change,
            since_ms: now_ms,
            transfer_attempted: false,
            paused_until_ms: None,
        });
    }

    /// Proposes the next membership changes, once the previous one is finished.
    pub(super) fn propose_changes(&mut self, now_ms: u64, out: &mut ReplicaOutput) {
        let timeout_ms = self.options.request_timeout_ms;

        // Raft ignores a change while another one is pending, and drops proposals during a transfer, so the changes
        // wait in the queue. If this member stops leading meanwhile, `stop_leading` returns them to their requesters.
        while self.confirmed_term.is_some()
            && self.node.leadership().is_leader
            && !self.node.is_transferring_leadership()
            && !self.node.has_pending_change()
            && let Some(next) = self.membership.pending_changes.pop_front()
        {
            // After the timeout, the client has given up and may have requested another change. Proposing this one now
            // could undo that, so it is dropped.
            if now_ms.saturating_sub(next.since_ms) >= timeout_ms {
                continue;
            }

            let context = self.reconfig_context(now_ms);

            // Earlier changes and lost connections may have made this change unsafe while it was queued, so it is
            // checked only now.
            let mut result = check(self.state_machine.members(), &next.change, &context);
            if result.is_ok()
                && !next.transfer_attempted
                && self.transfer_before_removal(&next.change)
            {
                let deferred = PendingChange {
                    transfer_attempted: true,
                    ..next
                };
                return self.membership.pending_changes.push_front(deferred);
            }

            // Under load, a follower is almost always a few entries behind. Proposals therefore pause until both
            // remaining voters have the whole log, and the change is rejected only if that does not happen in time.
            if result.is_ok() && self.node.would_leave_single_copy(&next.change) {
                let paused_until_ms = next.paused_until_ms.or_else(|| self.begin_pause(now_ms));
                if paused_until_ms.is_some_and(|until_ms| now_ms < until_ms) {
                    let deferred = PendingChange {
                        paused_until_ms,
                        ..next
                    };
                    return self.membership.pending_changes.push_front(deferred);
                }
                result = Err(Error::Unhealthy);
            }

            match result.and_then(|()| self.node.propose_change(&next.change)) {
                Ok(()) => self.membership.pause_at_ms = 0,
                // `NotLeader` makes the requester send the change to the next leader.
                Err(error) => {
                    self.respond_to(next.requester, Response::Rejected(error.code()), out)
                }
            }
        }
    }

    /// Returns the end of a pause that starts now, or `None` if one has recently been in vain.
    fn begin_pause(&mut self, now_ms: u64) -> Option<u64> {
        if now_ms < self.membership.pause_at_ms {
            return None;
        }

        // Client writes wait during the pause, and their timeout keeps running. The pause takes at most half of it, so
        // that they can still commit afterward.
        let longest_ms = REMOVAL_PAUSE_MAX * self.timeouts.election_ms();
        let length_ms = longest_ms.min(self.options.request_timeout_ms / 2);
        self.membership.pause_at_ms = now_ms + REMOVAL_PAUSE_SPACING * length_ms;
        Some(now_ms + length_ms)
    }

    /// Returns `true` while proposals must wait for the removal of one of three voters.
    ///
    /// The leaving voter and one other are a majority, but the removal would leave a single copy of what they commit, and
    /// one damaged log would lose it. So both others get the whole log first, and no write follows until the removal is
    /// applied, also under a new leader.
    pub(super) fn is_paused_for_removal(&self) -> bool {
        let next = self.membership.pending_changes.front();
        next.is_some_and(|next| next.paused_until_ms.is_some()) || self.node.is_shrinking_to_two()
    }

    /// Starts a leadership transfer if the change removes this leader, so that the cluster needs no election timeout.
    /// The change then goes to the successor, or is proposed here if the transfer fails.
    fn transfer_before_removal(&mut self, change: &MemberChange) -> bool {
        let removal = Some(member_op::Op::Remove(self.id().0));
        if !change.ops.iter().any(|op| op.op == removal) {
            return false;
        }
        self.transfer_leadership(ElectionCause::Stopped);
        self.node.is_transferring_leadership()
    }

    /// Returns the queued changes to their members when this one stops leading.
    pub(super) fn return_pending_changes(&mut self, out: &mut ReplicaOutput) {
        for pending in std::mem::take(&mut self.membership.pending_changes) {
            let not_leader = Response::Rejected(Error::NotLeader.code());
            self.respond_to(pending.requester, not_leader, out);
        }
    }

    /// Promotes learners that have requested it and have caught up.
    fn promote_learners(&mut self, now_ms: u64) {
        let members = self.state_machine.members();
        if members.pending_promotions().next().is_none()
            || self.node.has_pending_change()
            || self.node.is_transferring_leadership()
        {
            return;
        }

        let context = self.reconfig_context(now_ms);
        if let Some(promotion) = next_promotion(members, &context, self.node.committed()) {
            // Fails only if this member has just stopped leading.
            let _proposed = self.node.propose_change(&promotion);
        }
    }

    /// Returns `true` if this member is a voter or learner.
    pub(super) fn is_member(&self) -> bool {
        self.node.is_member()
    }

    /// Applies a membership change to the member list. Returns `None` for the second half of a joint change.
    pub(super) fn change_members(
        &mut self,
        store: &mut MvccStore,
        entry: &Entry,
    ) -> Result<Option<MembershipChangeResult>, Unsupported> {
        let Some(change) = decode_member_change(entry)? else {
            return Ok(None);
        };
        let result = self.state_machine.change_members(store, &change);
        self.node
            .set_arbiters(self.state_machine.members().arbiters());
        Ok(Some(MembershipChangeResult { change, result }))
    }

    /// Publishes this member's name and client URLs if they have changed, and its incarnation.
    pub(super) fn publish_attributes(&mut self, now_ms: u64) {
        self.membership.publish_at_ms = now_ms + self.options.election_timeout_ms;
        let options = &self.membership.options;
        let id = self.id();
        let members = self.state_machine.members();
        let member = members.get(id);
        let is_learner = member.is_some_and(|m| m.is_learner);

        // A member that has just joined may not have applied the entry that added it. It is then missing from its own
        // list, and is treated as a learner.
        let promote = options.auto_promote && (is_learner || member.is_none());
        let needs_promotion = promote && !members.pending_promotions().any(|pending| pending == id);

        // Clients discover endpoints from the member list. An arbiter serves no clients, so it publishes no URLs.
        let client_urls = if self.is_arbiter() {
            &[]
        } else {
            &options.client_urls[..]
        };

        let is_published =
            member.is_some_and(|m| m.name == options.name && m.client_urls == client_urls);
        let incarnation = self.unpublished_incarnation();
        if is_published && !needs_promotion && incarnation.is_none() {
            return;
        }

        let publish = internal_command(Op::Publish(PublishMember {
            member_id: id.0,
            name: options.name.clone(),
            client_urls: client_urls.to_vec(),
            promote,
            incarnation: incarnation.unwrap_or(0),
        }));
        self.propose_internal(publish, now_ms);
    }

    /// Updates the cluster version if all members support a newer one, or if it is not set yet.
    pub(super) fn update_cluster_version(&mut self, now_ms: u64) {
        self.membership.version_at_ms = now_ms + VERSION_INTERVAL_MS;
        let m = &self.membership;
        let own = self.id();
        let version_of = |id: MemberId| {
            if id == own {
                Some(m.options.version.as_str())
            } else {
                m.build(id).map(|build| build.version.as_str())
            }
        };

        let all = self.node.progress();
        let others = all.iter().map(|p| version_of(p.id));
        let versions = others.chain([version_of(own)]);
        let new_version = next_cluster_version(self.state_machine.cluster_version(), versions);
        if let Some(version) = new_version {
            let set = internal_command(Op::ClusterVersion(SetClusterVersion { version }));
            self.propose_internal(set, now_ms);
        }
    }

    fn propose_internal(&mut self, command: Command, now_ms: u64) {
        assert!(
            self.is_enabled(&command),
            "the feature level is checked first"
        );
        if self.leadership.is_leader {
            self.commands.push(command);
        } else {
            self.pending_requests
                .add(PendingRequest::Command(command), now_ms);
        }
    }
}
