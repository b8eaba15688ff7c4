//! Fault injection and recovery. Start at `Simulation::inject_fault`.
//!
//! Network, disk and process faults are here. `files` damages files, and `lasting` has the faults that do not
//! end. `membership` and `upgrade` contain the operator's actions.

mod connections;
mod files;
mod lasting;
mod membership;
pub(crate) mod upgrade;

use crate::check::Checked;
use crate::client::ClientOp;
use crate::config::{Fault, Span, within};
use crate::member::Member;
use crate::simulation::{Event, MemberEvent, Simulation};

/// The end of a fault.
#[derive(Clone, Debug)]
pub(crate) enum FaultEnd {
    /// A paused member resumes.
    Resume(u64),
    /// These links are restored.
    Links(Vec<(u64, u64)>),
    /// A disk is no longer stalled, full or slow.
    Disk(u64),
    /// These links change state this many more times.
    Flap(Vec<(u64, u64)>, u32),
}

impl Simulation {
    /// Injects a random fault and schedules the next one.
    pub(crate) fn inject_fault(&mut self) -> Checked {
        if self.healing {
            return Ok(());
        }

        let mean = self.config.fault_every_us;
        let pause = within(&mut self.rng, (mean / 4, mean * 2));
        self.queue.after(pause, Event::Fault);
        self.start_new_members();

        let faults = self.config.faults.clone();
        let needs_image = faults.contains(&Fault::Revert) && self.stats.faults.is_empty();
        let fault = if needs_image {
            Fault::Revert
        } else {
            self.rng.pick(&faults)
        };
        self.stats.fault(fault);
        let ids: Vec<u64> = self
            .members
            .values()
            .filter(|m| !m.retired)
            .map(|m| m.id)
            .collect();
        if ids.is_empty() {
            return Ok(());
        }

        let id = self.rng.pick(&ids);
        match fault {
            Fault::Crash | Fault::Kill => {
                let power = fault == Fault::Crash;
                self.trace_line(id, || if power { "loses power" } else { "is killed" });
                if self.members.get(&id).is_some_and(|m| m.running.is_some()) {
                    self.crash(id, power);
                }
            }
            Fault::CrashAll => {
                self.trace_line("all", || "lose power");
                for id in self.up() {
                    self.crash(id, true);
                }
            }
            Fault::Reset => self.reset_connections(id),
            Fault::Refuse => self.refuse_connections(self.leader().unwrap_or(id)),
            Fault::Pause => self.pause(id, (50_000, 3_000_000)),
            Fault::PauseLeader => self.pause(self.leader().unwrap_or(id), (1_500_000, 6_000_000)),
            Fault::CutOneWay
            | Fault::CutPair
            | Fault::Isolate
            | Fault::IsolateLeader
            | Fault::Bridge
            | Fault::Flap => self.cut(fault, id, &ids),
            Fault::SlowDisk
            | Fault::StallDisk
            | Fault::SyncError
            | Fault::FullDisk
            | Fault::BitFlip => self.inject_disk_fault(fault, id),
            Fault::LogBitFlip | Fault::ZeroLogTail => return self.damage_log(fault, id),
            Fault::Revert => self.revert_first_member(),
            Fault::LoseFiles => self.lose_files(id),
            Fault::Copy => self.start_copy(id),
            Fault::ClockRate => self.change_clock(id),
            Fault::Transfer
            | Fault::AddLearner
            | Fault::Promote
            | Fault::Remove
            | Fault::RemoveLeader
            | Fault::Replace => self.change_members(fault),
            Fault::Upgrade => self.upgrade(),
            Fault::Rollback => self.roll_back(id),
            Fault::RaiseLevel => self.operator_call(ClientOp::RaiseLevel, id),
            Fault::GatedCommand => self.operator_call(ClientOp::GatedCommand, id),
        }

        Ok(())
    }

    fn pause(&mut self, id: u64, span: Span) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        if member.running.is_none() || member.paused {
            return;
        }

        member.paused = true;
        let us = within(&mut self.rng, span);
        self.trace_line(id, || format!("pauses for {} ms", us / 1000));
        self.queue.after(us, Event::EndFault(FaultEnd::Resume(id)));
    }

    fn cut(&mut self, fault: Fault, id: u64, ids: &[u64]) {
        let others: Vec<u64> = ids.iter().copied().filter(|o| *o != id).collect();
        if others.is_empty() {
            return;
        }

        let other = self.rng.pick(&others);
        let both = |a: u64, b: u64| vec![(a, b), (b, a)];
        let links: Vec<(u64, u64)> = match fault {
            Fault::CutOneWay => vec![(id, other)],
            Fault::CutPair | Fault::Flap => both(id, other),
            Fault::Bridge => {
                // `id` is the bridge: the others are in two halves.
                let half = others.len() / 2;
                let (left, right) = others.split_at(half);
                let pairs = left.iter().flat_map(|l| right.iter().map(|r| (*l, *r)));
                pairs.flat_map(|(l, r)| both(l, r)).collect()
            }
            _ => {
                let isolated = match fault {
                    Fault::IsolateLeader => self.leader().unwrap_or(id),
                    _ => id,
                };
                let rest = ids.iter().filter(|o| **o != isolated);
                rest.flat_map(|o| both(isolated, *o)).collect()
            }
        };
        self.trace_line("net", || format!("cuts {links:?}"));
        links.iter().for_each(|(from, to)| self.net.cut(*from, *to));
        self.stats.cuts += 1;

        let end = if fault == Fault::Flap {
            FaultEnd::Flap(links, 6)
        } else {
            FaultEnd::Links(links)
        };
        let us = within(&mut self.rng, (50_000, 5_000_000));
        self.queue.after(us, Event::EndFault(end));
    }

    fn inject_disk_fault(&mut self, fault: Fault, id: u64) {
        let us = within(&mut self.rng, (100_000, 4_000_000));
        if fault == Fault::BitFlip {
            crate::panics::note_bit_flip();
            return self.flip_bits(id);
        }

        let slow_us = within(&mut self.rng, (5_000, 60_000));
        let nth = self.rng.below(4);
        let on_log_disk = self.rng.one_in(2);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };

        match fault {
            Fault::SlowDisk => member.slow_us = slow_us,
            Fault::StallDisk => member.stalled = true,
            Fault::FullDisk => {
                member.full = true;
                member.disks.fill();
            }
            _ if on_log_disk => member.disks.log.fail_sync_at(nth),
            _ => member.disks.state.fail_sync_at(nth),
        }

        self.trace_line(id, || format!("{fault:?} for {} ms", us / 1000));
        if fault != Fault::SyncError {
            self.queue.after(us, Event::EndFault(FaultEnd::Disk(id)));
        }
    }

    /// Flips bits in a member's state store, unless that would leave no quorum of intact voters.
    fn flip_bits(&mut self, id: u64) {
        let voters = self.voters();
        let lost = |v: &&u64| self.members.get(v).is_none_or(Member::is_damaged);
        let bad = voters.iter().filter(lost).count();
        let allowed = voters.len().saturating_sub(1) / 2;
        let already_corrupt = self.members.get(&id).is_some_and(|m| m.bits_flipped);
        if !already_corrupt && bad >= allowed {
            return;
        }

        let flips = 1 + self.rng.below(8);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };

        for _ in 0..flips {
            let files = member.disks.state.dump();
            let Some((name, bytes)) = files.first().filter(|(_, b)| !b.is_empty()) else {
                return;
            };
            let offset = self.rng.below(bytes.len() as u64);
            let bit = u8::try_from(self.rng.below(8)).unwrap_or(0);
            // Cannot fail: the name and length come from the dump above.
            let _flipped = member.disks.state.flip_bit(name, offset, bit);
        }

        member.bits_flipped = true;
        self.trace_line(id, || {
            format!("has {flips} bits flipped in its state store")
        });
    }

    fn change_clock(&mut self, id: u64) {
        let spread = self.config.clock_permille;
        let permille = 1000 - spread + self.rng.below(2 * spread + 1);
        let now_us = self.now_us();
        if let Some(member) = self.members.get_mut(&id) {
            member.clock.set_speed(permille, now_us);
        }
    }

    /// Ends a fault.
    pub(crate) fn end_fault(&mut self, end: FaultEnd) -> Checked {
        match end {
            FaultEnd::Resume(id) => self.resume(id),
            FaultEnd::Links(links) => {
                self.trace_line("net", || format!("restores {links:?}"));
                links
                    .iter()
                    .for_each(|(from, to)| self.net.restore(*from, *to));
            }
            FaultEnd::Disk(id) => self.repair_disk(id),
            FaultEnd::Flap(links, left) => {
                let is_connected = left % 2 == 1;
                for (from, to) in &links {
                    if is_connected {
                        self.net.cut(*from, *to);
                    } else {
                        self.net.restore(*from, *to);
                    }
                }

                if left > 0 || is_connected {
                    let us = within(&mut self.rng, (20_000, 800_000));
                    let next = FaultEnd::Flap(links, left.saturating_sub(1));
                    self.queue.after(us, Event::EndFault(next));
                }
            }
        }
        Ok(())
    }

    pub(crate) fn resume(&mut self, id: u64) {
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };

        member.paused = false;
        self.trace_line(id, || "resumes");

        // The replica thread checks its clock first. Clients and peers use separate connections, so recent client
        // requests may overtake much older peer messages (etcd #20418). The stable sort keeps the order within each
        // group.
        let requests_first = self.config.pauses_unnoticed && self.rng.one_in(2);
        let mut held = self.held.remove(&id).unwrap_or_default();
        held.sort_by_key(|event| match event {
            Event::Member(_, _, MemberEvent::Tick) => 0,
            Event::Request(..) if requests_first => 1,
            _ => 2,
        });
        for event in held {
            self.queue.after(0, event);
        }
    }

    fn repair_disk(&mut self, id: u64) {
        if let Some(member) = self.members.get_mut(&id) {
            member.stalled = false;
            member.full = false;
            member.has_no_space = false;
            member.slow_us = 0;
            member.disks.clear_faults();
            self.trace_line(id, || "has a healthy disk again");
        }
    }

    /// Ends all faults and restarts every member that can run.
    pub(crate) fn heal(&mut self) -> Checked {
        self.healing = true;
        self.trace_line("all", || "faults end");
        self.net.end_faults();
        self.start_new_members();

        let ids: Vec<u64> = self.members.keys().copied().collect();
        for id in ids {
            self.repair_disk(id);
            if self.members.get(&id).is_some_and(|m| m.paused) {
                self.resume(id);
            }

            if self
                .members
                .get(&id)
                .is_some_and(|m| m.running.is_none() && !m.retired && m.incarnation > 0)
            {
                self.queue.after(1_000, Event::Start(id));
            }
        }

        for client in 0..self.clients.len() {
            self.queue.after(0, Event::Client(client));
        }
        Ok(())
    }
}
