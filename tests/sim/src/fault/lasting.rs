//! Progress: while a majority of the voters is healthy, writes commit, even if the fault of the leader never ends.

use kvorum_core::replica::PeerChannel;

use crate::check::{Checked, fail};
use crate::simulation::Simulation;

/// Time for the cluster to commit again.
const PROGRESS_US: u64 = 40_000_000;
/// Entries that must be committed. More than can be in flight when the fault starts.
const ENTRIES: u64 = 40;

#[derive(Clone, Copy, Debug)]
enum LastingFault {
    /// The state store cannot be flushed, and the memory for unflushed data is used up.
    NoSpace,
    StalledDisk,
    Isolated,
    /// Its links carry heartbeats, but no entries.
    LosesEntries,
    /// It can send, but not receive.
    Deaf,
}

impl Simulation {
    /// Gives the leader of a healed cluster a fault, and checks for progress before that fault ends.
    pub(crate) fn check_progress_despite_fault(&mut self) -> Checked {
        use LastingFault as F;

        let voters = self.voters();
        let is_healthy = |id: &u64| {
            let member = self.members.get(id).filter(|m| !m.is_damaged());
            let running = member.and_then(|m| m.running.as_ref());
            running.is_some_and(|r| {
                r.replica.has_caught_up() && !r.replica.node().has_pending_change()
            })
        };
        let Some(leader) = self
            .leader()
            .filter(|_| voters.len() >= 3 && voters.iter().all(is_healthy))
        else {
            return Ok(());
        };

        let fault = self.rng.pick(&[
            F::NoSpace,
            F::StalledDisk,
            F::Isolated,
            F::LosesEntries,
            F::Deaf,
        ]);
        self.trace_line(leader, || format!("has the lasting fault {fault:?}"));
        self.stats.lasting_faults += 1;
        self.start_lasting_fault(fault, leader);

        let goal = self.oracle.last() + ENTRIES;
        if !self.run_until(self.now_us() + PROGRESS_US, |sim| sim.oracle.last() >= goal)? {
            return fail(format!(
                "progress: no commits while member {leader} has the fault {fault:?}; {}",
                self.describe_members()
            ));
        }

        self.heal()
    }

    fn start_lasting_fault(&mut self, fault: LastingFault, id: u64) {
        let others: Vec<u64> = self
            .members
            .keys()
            .copied()
            .filter(|other| *other != id)
            .collect();
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };

        match fault {
            LastingFault::NoSpace => member.has_no_space = true,
            LastingFault::StalledDisk => member.stalled = true,
            LastingFault::LosesEntries => self.net.blocked = Some((id, PeerChannel::Append)),
            LastingFault::Deaf => others.iter().for_each(|other| self.net.cut(*other, id)),
            LastingFault::Isolated => others.iter().for_each(|other| {
                self.net.cut(*other, id);
                self.net.cut(id, *other);
            }),
        }
    }
}
