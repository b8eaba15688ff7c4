//! Every member has to store each write, so a write is admitted by the disks and the memory of the other members too.
//!
//! Peers report both in their pongs. This module passes the reports on to [`full_disk`](super::full_disk) and to the memory's
//! capacity check.

use std::time::Duration;

use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::PeerResources;

use crate::duty::{Duty, Failure, Needs};
use crate::handle::MemberHandle;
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
        let ids = self.members().into_iter().map(|member| MemberId(member.id));
        let others: Vec<_> = ids.filter(|id| *id != self.identity().member_id).collect();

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

fn memory_usage(report: PeerResources) -> MemoryUsage {
    MemoryUsage::reported(
        report.memory_capacity_bytes,
        report.memory_stored_bytes,
        report.memory_standing_bytes,
    )
}
