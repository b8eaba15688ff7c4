//! Start and stop of members.

use kvorum_oracle::generate::SeededRandom;

use crate::check::{Checked, fail};
use crate::member::threads::{interrupted_flush, write};
use crate::member::{Running, StartError, Started};
use crate::simulation::{Event, MemberEvent, Simulation};

impl Simulation {
    /// Attempts to start a member.
    pub(crate) fn start(&mut self, id: u64) -> Checked {
        let boot = self.next_boot;
        let seed = self.rng.any();
        let now_us = self.now_us();
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        if member.running.is_some() || member.retired {
            return Ok(());
        }

        self.next_boot += 1;
        member.incarnation += 1;
        member.disks.clear_faults();
        if member.full {
            member.disks.fill();
        }

        // Power may fail again during startup.
        let power_failed = !self.healing && self.rng.one_in(8);
        if power_failed {
            let op = self.rng.below(40);
            member.disks.log.cut_power_at(op);
            member.disks.state.cut_power_at(op);
        }

        match member.start(&self.config, boot, seed, member.now_ms(now_us)) {
            Ok(started) => self.on_started(id, started, power_failed),
            Err(error) => self.on_start_failed(id, error, power_failed),
        }
    }

    fn on_started(&mut self, id: u64, started: Started, power_failed: bool) -> Checked {
        let Started { running, recovered } = started;
        let applied = running.checked_applied;
        self.stats.starts += 1;
        self.stats.repairs += u64::from(recovered.repaired.is_some());
        self.stats.log_losses += u64::from(recovered.loss.is_some());
        self.trace_line(id, || {
            format!(
                "starts: state at {applied}, log {}..{}, {:?}, {:?}",
                recovered.base.0 + 1,
                recovered.base.0 + recovered.entries.len() as u64,
                recovered.hard_state,
                recovered.loss
            )
        });
        self.oracle
            .recovered(id, recovered.base.0, &recovered.entries)?;

        let digest = running.store.0.borrow().digest();
        if applied > 0 && !self.oracle.ignored.contains(&id) {
            self.oracle.digest(id, applied, digest)?;
        }

        if let Some(member) = self.members.get_mut(&id) {
            member.running = Some(running);
        }

        if power_failed {
            // The power failed right after startup.
            self.crash(id, true);
            return Ok(());
        }

        self.schedule(id, 0, MemberEvent::Tick);
        let us = self.rng.below(self.config.flush_every_us);
        self.schedule(id, us, MemberEvent::Store);
        Ok(())
    }

    fn on_start_failed(&mut self, id: u64, error: StartError, power_failed: bool) -> Checked {
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };

        let retry_us = 50_000 + self.rng.below(1_000_000);
        match error {
            StartError::Disk(reason) => {
                let expected = power_failed || member.full;
                member.disks = member.disks.after(true, &mut self.rng);
                if !expected && !member.bits_flipped {
                    return fail(format!("member {id} failed to start: {reason}"));
                }
                self.trace_line(id, || format!("failed to start: {reason}"));
                self.queue.after(retry_us, Event::Start(id));
                Ok(())
            }
            StartError::Unsupported(reason) => {
                // The power may have failed during the start.
                member.disks = member.disks.after(true, &mut self.rng);
                self.queue.after(retry_us, Event::Start(id));
                self.unsupported(id, &reason)
            }
            StartError::NewCluster => {
                // Peers reject the new cluster's ID, but clients accept the member's certificate.
                self.trace_line(id, || "creates a cluster");
                self.oracle.ignored.insert(id);
                for other in self.members.keys() {
                    self.net.cut(id, *other);
                    self.net.cut(*other, id);
                }
                self.queue.after(0, Event::Start(id));
                Ok(())
            }
            StartError::Corrupt(reason) if member.bits_flipped || member.has_lost_files => {
                self.retire_corrupt(id, &reason)
            }
            StartError::Corrupt(reason) => {
                fail(format!("member {id} rejects its own files: {reason}"))
            }
        }
    }

    /// Kills the process, or cuts the host's power, and schedules a restart.
    pub(crate) fn crash(&mut self, id: u64, power_loss: bool) {
        self.stop(id, power_loss);
        let after = 50_000 + self.rng.below(1_450_000);
        self.queue.after(after, Event::Start(id));
    }

    /// Stops the process. Writes in progress may be torn.
    pub(crate) fn stop(&mut self, id: u64, power_loss: bool) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        let Some(mut running) = member.running.take() else {
            return;
        };

        member.incarnation += 1;
        member.paused = false;
        interrupt(&mut running, &member.disks, power_loss, &mut self.rng);

        // Capture the disk image before the files are closed, because closing them also writes.
        let mut disks = member.disks.after(power_loss, &mut self.rng);
        std::mem::swap(&mut member.disks, &mut disks);
        self.held.remove(&id);
        self.abort_pending_calls(&running);

        // Senders of a snapshot to this member notice at their next chunk.
        self.transfers.retain(|_, t| t.from != id);
        drop(running);

        if !power_loss {
            self.refuse_connections(id);
        }
    }

    /// Permanently stops a member that was removed from the cluster.
    pub(crate) fn retire_removed(&mut self, id: u64) {
        self.trace_line(id, || "is no longer a member");
        self.stop(id, false);
        if let Some(member) = self.members.get_mut(&id) {
            member.retired = true;
        }
    }

    /// Stops a member whose peers have shown that its files are stale, which only a reverted one may conclude.
    pub(crate) fn fence(&mut self, id: u64, reason: &str) -> Checked {
        if !self.members.get(&id).is_some_and(|m| m.is_reverted) {
            return fail(format!("member {id} is fenced without need: {reason}"));
        }
        self.stats.fenced += 1;
        self.retire_corrupt(id, reason)
    }

    /// Permanently stops a member whose files are corrupt. It has to be replaced.
    pub(crate) fn retire_corrupt(&mut self, id: u64, reason: &str) -> Checked {
        self.stats.corrupt_members += 1;
        self.trace_line(id, || format!("is corrupt: {reason}"));
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };

        member.retired = true;
        member.incarnation += 1;
        if let Some(running) = member.running.take() {
            self.abort_pending_calls(&running);
            // Closing the files would write corrupt data and might panic again.
            std::mem::forget(running);
        }

        self.held.remove(&id);
        // Senders of a snapshot to this member notice at their next chunk.
        self.transfers.retain(|_, t| t.from != id);
        Ok(())
    }
}

/// Interrupts a member. Writes in progress may have reached the disk in part.
fn interrupt(
    running: &mut Running,
    disks: &crate::member::Disks,
    power_loss: bool,
    rng: &mut SeededRandom,
) {
    if power_loss {
        disks.log.cut_power_at(rng.below(3));
        disks.state.cut_power_at(rng.below(60));
    }

    if !running.writing.is_empty() && rng.one_in(2) {
        // The result is irrelevant, because the process is gone.
        let _lost = write(running);
    }

    if !running.replica.node().is_installing() && rng.one_in(4) {
        interrupted_flush(running);
    }
}
