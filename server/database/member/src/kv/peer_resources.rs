//! Every member has to store each write, so a write is admitted by the disks and the memory of the other members too.
//!
//! Peers report both in their pongs. This module passes the reports on to [`full_disk`](super::full_disk) and to the memory's
//! capacity check.

use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::PeerResources;

use crate::duty::{Duty, Failure, Needs};
use crate::handle::MemberHandle;
use crate::state::memory::index_limits::IndexReport;
use crate::state::memory::usage::MemoryUsage;

/// Limits writes to what the other members can store.
#[derive(Debug)]
pub struct PeerLimits;

impl Duty for PeerLimits {
    const NAME: &'static str = "apply the limits of the other members";
    /// Each step admits a part of the reported space again, so a report must have time to show the last one's writes.
    const INTERVAL: Duration = Duration::from_secs(3);
    const NEEDS: Needs = Needs::Nothing;

    async fn step(&mut self, member: &MemberHandle) -> Result<(), Failure> {
        member.apply_peer_resources();
        Ok(())
    }
}

impl MemberHandle {
    fn apply_peer_resources(&self) {
        let peers = self.peers();
        let report = |id: MemberId| {
            let peer = peers.iter().find(|peer| peer.id == id)?;
            peer.resources.filter(|_| peer.is_connected)
        };
        let own_id = self.identity().member_id;
        let members = self.members();
        let ids = members.iter().map(|member| MemberId(member.id));
        let others: Vec<_> = ids.filter(|id| *id != own_id).collect();

        let (index_bytes, leases) = self.shared.irreclaimable_stored();
        let own = &self.shared.memory;
        let index_reports = members.iter().map(|member| {
            let sizes = match MemberId(member.id) {
                id if id == own_id => Some((
                    self.shared.options.index_bytes_max,
                    own.pool.capacity_bytes(),
                )),
                id => report(id)
                    .map(|peer| (index_limit_bytes(peer), memory_usage(peer).capacity_bytes)),
            };
            let pool_bytes = sizes.map_or(0, |(_, pool_bytes)| pool_bytes);
            IndexReport {
                id: member.id,
                is_voter: !member.is_learner,
                limit_bytes: sizes.map(|(limit_bytes, _)| limit_bytes),
                room_bytes: pool_bytes.saturating_sub(own.lease_bytes(leases)),
            }
        });
        let is_current = self.is_ready() && self.leader() != 0;
        own.set_index_reports(&Vec::from_iter(index_reports), index_bytes, is_current);

        let memory = others
            .iter()
            .map(|id| (id.0, report(*id).map(memory_usage)));
        self.set_peer_memory(&Vec::from_iter(memory));

        let space = others
            .iter()
            .filter_map(|id| Some((*id, report(*id)?.put_bytes)));
        self.set_peer_space(space.collect());
    }
}

fn index_limit_bytes(report: PeerResources) -> usize {
    match report.index_limit_bytes {
        0 => memory_usage(report).capacity_bytes,
        bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
    }
}

fn memory_usage(report: PeerResources) -> MemoryUsage {
    MemoryUsage::reported(
        report.memory_capacity_bytes,
        report.memory_stored_bytes,
        report.memory_standing_bytes,
    )
}
