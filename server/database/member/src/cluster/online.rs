//! The one definition of "online", for `status`, `can-restart`, the health checks, systemd and the console.
//!
//! A member is online if it can help to commit a write. That is stricter than *connected*, which decides whether a member
//! may be replaced: one with a stalled disk is not online, but it still has its data.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_core::MemberId;
use kvorum_core::membership::ClusterMembership;
use kvorum_peer::stalled_since;

use crate::handle::ClusterHandle;
use crate::state::MemberState;

/// Time after which a member that this one has reached would have connected back.
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// Why a member is not online.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Offline {
    /// It has not been connected since this time.
    Unreachable(Instant),
    /// It responds, but has not followed this member's leader since this time.
    CutOff(Instant),
    /// It responds, but has been unable to store log entries or a snapshot since this time, for at least 10 seconds.
    DiskStalled(Instant),
    /// Like `DiskStalled`, for lack of space.
    DiskFull(Instant),
}

impl Offline {
    /// Returns the time since which the member has taken no part in commits.
    #[must_use]
    pub const fn since(self) -> Instant {
        match self {
            Self::Unreachable(since)
            | Self::CutOff(since)
            | Self::DiskStalled(since)
            | Self::DiskFull(since) => since,
        }
    }

    const fn of_disk(since: Instant, is_full: bool) -> Self {
        if is_full {
            Self::DiskFull(since)
        } else {
            Self::DiskStalled(since)
        }
    }
}

/// See [`ClusterHandle::offline`].
pub(crate) fn offline(shared: &MemberState, id: MemberId) -> Option<Offline> {
    if id == shared.identity.member_id {
        let since = stalled_since(shared.storage_wait())?;
        return Some(Offline::of_disk(since, shared.lacks_disk_space()));
    }

    let mut peers = shared.peers.statuses().into_iter();
    let peer = peers.find(|peer| peer.id == id)?;
    if !peer.is_connected {
        return Some(Offline::Unreachable(peer.since));
    }

    // A member that cannot write its log may also miss an election, so the disk is the cause.
    let stalled = peer
        .stalled_since
        .map(|since| Offline::of_disk(since, peer.is_disk_full));
    stalled.or(peer.cut_off_since().map(Offline::CutOff))
}

impl ClusterHandle<'_> {
    /// Returns why a member, which may be this one, is not online; `None` if it is.
    #[must_use]
    pub fn offline(self, id: MemberId) -> Option<Offline> {
        offline(&self.handle.shared, id)
    }

    /// Describes what this member observes while it has no data yet, or while no member reaches its peer port. Returns
    /// `None` otherwise.
    #[must_use]
    pub fn describe_wait(self) -> Option<String> {
        let transport = &self.handle.shared.peers;
        let mut connected = self.handle.peers();
        connected.retain(|peer| peer.is_connected);

        let is_overdue = connected
            .iter()
            .any(|peer| peer.since.elapsed() >= CALLBACK_TIMEOUT);
        // A voter that has a leader is reached by it, even if the streams are being replaced at this moment.
        let is_reached = self.handle.leader() != 0 && !self.handle.is_learner();
        if is_overdue && !is_reached && !transport.has_inbound_stream() {
            return Some(format!(
                "This member can connect to the cluster, but no member has connected back to {}. Check that the firewall \
                 allows that port, and that the other hosts can reach that address.",
                transport.own_urls().join(" or ")
            ));
        }
        if !self.handle.members().is_empty() {
            return None;
        }

        let observed = if connected.is_empty() {
            "cannot connect to any other member. Check that they are running, and that their peer ports are open"
        } else if self.handle.leader() == 0 {
            "has not heard from a leader"
        } else {
            "waits for a snapshot from the leader"
        };
        let error = connected
            .iter()
            .find_map(|peer| peer.snapshots.last_error.as_deref());
        let cause = error.map_or_else(String::new, |error| {
            format!(" The last transfer failed: {error}.")
        });
        Some(format!(
            "This member has no data yet, and {observed}.{cause}"
        ))
    }

    /// Returns the number of voters that are online, and of all voters.
    #[must_use]
    pub fn online_voters(self) -> (usize, usize) {
        let mut voters = self.handle.members();
        voters.retain(|member| !member.is_learner);
        let online = voters
            .iter()
            .filter(|voter| self.offline(MemberId(voter.id)).is_none());
        (online.count(), voters.len())
    }
}

impl ClusterHandle<'_> {
    /// Returns the member list in the form that the rules of the state machine use.
    #[must_use]
    pub fn member_table(self) -> ClusterMembership {
        ClusterMembership::initial(self.handle.members())
    }

    /// Returns the members that this member is not connected to.
    #[must_use]
    pub fn unreachable_members(self) -> Vec<MemberId> {
        let connected: BTreeSet<MemberId> = self
            .handle
            .peers()
            .into_iter()
            .filter(|peer| peer.is_connected)
            .map(|peer| peer.id)
            .collect();
        let own = self.handle.shared.identity.member_id;
        let ids = self.handle.members().into_iter().map(|m| MemberId(m.id));
        ids.filter(|id| *id != own && !connected.contains(id))
            .collect()
    }
}
