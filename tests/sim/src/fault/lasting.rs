//! Progress: while a majority of the voters is healthy, writes commit, even if the fault of the leader never ends.

use kvorum_core::replica::PeerChannel;

use crate::check::{Checked, fail};
use crate::config::{Span, within};
use crate::simulation::Simulation;

/// Time for the cluster to commit again.
const PROGRESS_US: u64 = 40_000_000;
/// Entries that must be committed. More than can be in flight when the fault starts.
const ENTRIES: u64 = 40;
/// Sync latencies of slow disks: longer than the election timeout, or than twice that.
const SLOW_SYNCS_US: [Span; 2] = [(1_100_000, 2_500_000), (2_000_000, 2_500_000)];
/// Time for a new leader to commit its first entry, if its quorum includes a slow disk.
const SLOW_ELECTION_US: u64 = 30_000_000;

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

        if self.rng.one_in(4) {
            return self.check_election_with_slow_disks(leader, &voters);
        }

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

    /// Stops the leader while so many followers are slow that every quorum needs one of them.
    fn check_election_with_slow_disks(&mut self, leader: u64, voters: &[u64]) -> Checked {
        let mut followers = voters.to_vec();
        followers.retain(|id| *id != leader);
        let span = self.rng.pick(&SLOW_SYNCS_US);
        while followers.len() > voters.len() / 2 {
            let id = followers.swap_remove(self.rng.index(followers.len()));
            let slow_us = within(&mut self.rng, span);
            self.trace_line(id, || format!("syncs in {} ms", slow_us / 1000));
            self.members.get_mut(&id).expect("is a voter").slow_us = slow_us;
        }

        // The slow members may or may not have measured their disks by then, and may have writes queued.
        let delay_us = self.rng.below(2 * span.1);
        self.run_until(self.now_us() + delay_us, |_| false)?;

        let is_power_loss = self.rng.one_in(2);
        self.trace_line(leader, || "stops");
        self.stop(leader, is_power_loss);
        self.stats.lasting_faults += 1;

        let has_committed = |sim: &Self| {
            let mut running = sim.members.values().filter_map(|m| m.running.as_ref());
            running.any(|running| running.replica.is_ready_leader())
        };
        if !self.run_until(self.now_us() + SLOW_ELECTION_US, has_committed)? {
            return fail(format!(
                "progress: no leader while a slow disk is needed for a quorum; {}",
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
