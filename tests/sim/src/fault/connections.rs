//! Connections that are reset or refused: by the host of a dead process, or by a firewall in front of a live one.

use kvorum_core::MemberId;

use crate::check::{Checked, fail};
use crate::config::{Profile, within};
use crate::member::{ELECTION_TICKS, TICK_MS};
use crate::simulation::{Event, Simulation};

/// Delay of the transport's first reconnection.
const RECONNECT_US: (u64, u64) = (10_000, 30_000);
const ELECTION_US: u64 = ELECTION_TICKS * TICK_MS * 1000;

impl Simulation {
    /// Breaks the connection from one member to another. It is back with the other's next message.
    fn reset_connection(&mut self, from: u64, to: u64) {
        if let Some((running, _)) = self.running(from, self.now_us()) {
            running.connected.remove(&to);
            running.replica.on_disconnected(MemberId(to));
        }
        self.unreachable(from, to);
    }

    fn peers_of(&self, id: u64) -> Vec<u64> {
        self.up().into_iter().filter(|peer| *peer != id).collect()
    }

    /// Resets all connections of a member.
    pub(super) fn reset_connections(&mut self, id: u64) {
        for peer in self.peers_of(id) {
            self.reset_connection(peer, id);
            self.reset_connection(id, peer);
        }
    }

    /// Refuses the next connection of every peer that can reach a member's host.
    pub(crate) fn refuse_connections(&mut self, id: u64) {
        for from in self.peers_of(id) {
            if self.net.passes(from, id) {
                let us = within(&mut self.rng, RECONNECT_US) + 3 * self.net.latency_us();
                self.queue.after(us, Event::Refused { from, to: id });
            }
        }
    }

    pub(crate) fn on_refused(&mut self, from: u64, to: u64) {
        self.trace_line(from, || format!("has a connection to {to} refused"));
        self.reset_connection(from, to);
        if let Some((running, now_ms)) = self.running(from, self.now_us()) {
            running.replica.on_refused(MemberId(to), now_ms);
        }
    }

    /// Checks, in a cluster without other faults, that only the crash of the leader causes an early election.
    pub(crate) fn check_failover(&mut self) -> Checked {
        if self.config.params.profile != Profile::Calm {
            return Ok(());
        }

        // A member that has just started follows no leader, and would be the second vote.
        self.wait_caught_up()?;
        let Some(leader) = self.leader() else {
            return fail("progress: no leader in a cluster without faults");
        };

        let elections = self.oracle.elections();
        let followers = self.peers_of(leader);
        let follower = self.rng.pick(&followers);
        self.reset_connections(leader);
        self.net.cut(leader, follower);
        self.net.cut(follower, leader);
        self.on_refused(follower, leader);
        self.run_until(self.now_us() + ELECTION_US, |_| false)?;
        self.net.restore_all();
        self.run_until(self.now_us() + ELECTION_US, |_| false)?;
        if self.oracle.elections() != elections {
            return fail("no harm: a reset or one bad link has caused an election");
        }

        // No election timeout can expire this early. The rest of the election depends on the disks.
        let deadline_us = self.now_us() + ELECTION_US / 2;
        let term = self.highest_term();
        self.trace_line(leader, || "is killed");
        self.stop(leader, false);
        if !self.run_until(deadline_us, |sim| sim.highest_term() > term)? {
            let members = self.describe_members();
            return fail(format!("progress: no election after a crash; {members}"));
        }

        self.heal()?;
        self.wait_caught_up()
    }

    fn wait_caught_up(&mut self) -> Checked {
        let has_caught_up = |sim: &Self| {
            let mut running = sim.members.values().map(|m| m.running.as_ref());
            running.all(|r| r.is_some_and(|r| r.replica.has_caught_up()))
        };
        if !self.run_until(self.now_us() + 30 * ELECTION_US, has_caught_up)? {
            return fail(format!(
                "progress: a member lags; {}",
                self.describe_members()
            ));
        }
        Ok(())
    }

    fn highest_term(&self) -> Option<u64> {
        let running = self.members.values().filter_map(|m| m.running.as_ref());
        running.map(|r| r.replica.leadership().term.0).max()
    }
}
