//! Damage to a member's files, other than by a crash: flipped bits and zeroed blocks in the log, missing or stale files,
//! and a reverted disk.
//!
//! No write may be lost as long as one member is damaged at a time, so that is what these faults do. The one exception
//! is a flipped bit in a last frame without a sync marker, which counts as a torn write. It occurs only where the other
//! voters have that frame's entries.

use kvorum_storage::{Disk as _, MemDisk, OpenMode};

use crate::check::{Checked, fail};
use crate::config::{Fault, Profile, within};
use crate::member::Disks;
use crate::simulation::{Event, Simulation};

const BLOCK: usize = 4096;
const FRAME_HEADER_LEN: u64 = 48;
/// Time from its first contact with a voter within which a reverted member must stop.
const FENCE_US: u64 = 5_000_000;

/// A frame of the log, or the remains of one in a recycled file.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Frame {
    sequence: u64,
    file: String,
    offset: u64,
    len: u64,
}

/// Returns the frames on a disk, oldest first.
fn frames(disk: &MemDisk) -> Vec<Frame> {
    let number = |bytes: &[u8]| {
        bytes
            .iter()
            .rev()
            .fold(0, |n, byte| n << 8 | u64::from(*byte))
    };
    let mut frames = Vec::new();
    for (file, bytes) in disk
        .dump()
        .iter()
        .filter(|(name, _)| name.ends_with(".log"))
    {
        let blocks = bytes.chunks_exact(BLOCK).enumerate();
        frames.extend(
            blocks
                .filter(|(_, block)| block.starts_with(b"KVFR"))
                .map(|(at, block)| Frame {
                    sequence: number(&block[8..16]),
                    file: file.clone(),
                    offset: (at * BLOCK) as u64,
                    len: (FRAME_HEADER_LEN + number(&block[16..20]))
                        .min((bytes.len() - at * BLOCK) as u64),
                }),
        );
    }

    frames.sort();
    frames
}

impl Simulation {
    /// Returns `true` if the cluster can lose the files of one more member.
    fn tolerates_damage(&self) -> bool {
        let voters = self.voters();
        let is_intact = |id: &u64| self.members.get(id).is_some_and(|m| !m.is_damaged());
        voters.len() >= 3 && voters.iter().all(is_intact)
    }

    /// Stops a member, or all of them, and damages its log. The members return in any order.
    pub(crate) fn damage_log(&mut self, fault: Fault, id: u64) -> Checked {
        let up = self.up();
        if !self.tolerates_damage() || !up.contains(&id) {
            return Ok(());
        }

        // A zeroed tail leaves no evidence unless it includes a frame that has a sync marker.
        let mut marked = 0;
        if fault == Fault::ZeroLogTail || self.rng.one_in(2) {
            let Some((running, _)) = self.running(id, self.now_us()) else {
                return Ok(());
            };
            if let Err(error) = running.log.write_sync_marker() {
                return self.failed(id, &error.to_string());
            }
            marked = frames(&self.members[&id].disks.log).len();
        }
        let may_flip_last = marked > 0 || self.is_replicated_everywhere(id);

        let stopped = if self.rng.one_in(2) { up } else { vec![id] };
        for id in stopped {
            self.stop(id, false);
            let us = within(&mut self.rng, (50_000, 8_000_000));
            self.queue.after(us, Event::Start(id));
        }

        self.trace_line(id, || format!("{fault:?}"));
        let Some(member) = self.members.get_mut(&id) else {
            return Ok(());
        };
        member.has_damaged_log = true;
        let disk = member.disks.log.clone();
        let damaged = match fault {
            Fault::ZeroLogTail => zero_tail(&disk, marked.saturating_sub(2 + self.rng.index(16))),
            _ => self.flip_log_bit(&disk, may_flip_last),
        };
        damaged.or_else(|error| fail(format!("failed to damage the log of member {id}: {error}")))
    }

    /// Returns `true` if all voters have synced the same log as this member.
    fn is_replicated_everywhere(&self, id: u64) -> bool {
        let synced_end = |id: &u64| {
            let node = self.members.get(id)?.running.as_ref()?.replica.node();
            node.is_log_durable().then(|| node.last_entry())
        };
        let own = synced_end(&id);
        own.is_some() && self.voters().iter().all(|voter| synced_end(voter) == own)
    }

    fn flip_log_bit(&mut self, disk: &MemDisk, may_flip_last: bool) -> std::io::Result<()> {
        let mut frames = frames(disk);
        if !may_flip_last && let Some(last) = frames.pop() {
            frames.retain(|frame| frame.sequence < last.sequence);
        }
        let Some(last) = frames.last() else {
            return Ok(());
        };

        let any = &frames[self.rng.index(frames.len())];
        // The first frames have the membership changes.
        let early = &frames[self.rng.index(frames.len().min(8))];
        let (file, offset, len) = match self.rng.below(8) {
            _ if self.config.params.profile == Profile::Growth => {
                (early.file.as_str(), early.offset, early.len)
            }
            0 => ("sync-marker", self.rng.pick(&[0, BLOCK as u64]), 64),
            1 => (any.file.as_str(), 0, 24),
            2 | 3 => (any.file.as_str(), any.offset, any.len),
            _ => (last.file.as_str(), last.offset, last.len),
        };
        disk.flip_bit(
            file,
            offset + self.rng.below(len),
            self.rng.pick(&[0, 3, 7]),
        )
    }

    /// Stops a member and takes files from it. Its first turn only saves an image, for a stale state store later.
    pub(super) fn lose_files(&mut self, id: u64) {
        if !self.tolerates_damage() || !self.up().contains(&id) {
            return;
        }

        self.crash(id, false);
        let empty = Disks::new(&self.config);
        let Some(member) = self.members.get_mut(&id) else {
            return;
        };
        let Some(image) = member.image.take() else {
            member.image = Some(member.disks.after(false, &mut self.rng));
            return;
        };

        member.has_lost_files = true;
        let loss = match self.rng.below(6) {
            0 => {
                member.disks.state = empty.state;
                "has no state store"
            }
            1 => {
                member.disks.log = empty.log;
                "has no log"
            }
            2 => {
                (member.disks, member.origin) = (empty, None);
                "has only its certificates"
            }
            _ => {
                member.disks.state = image.state;
                "has an old state store"
            }
        };
        self.trace_line(id, || loss);
    }

    /// Takes an image of the first member while it is alone, and reverts it to that once the cluster has grown.
    pub(super) fn revert_first_member(&mut self) {
        let is_alone = self.members.len() == 1;
        let may_revert = self.tolerates_damage() && self.voters().contains(&1);
        let Some(member) = self.members.get_mut(&1) else {
            return;
        };
        if is_alone {
            member.image = Some(member.disks.after(false, &mut self.rng));
        }
        let Some(image) = member.image.take_if(|_| may_revert) else {
            return;
        };

        self.trace_line(1, || "is reverted to an image");
        self.crash(1, true);
        self.oracle.ignored.insert(1);
        if let Some(member) = self.members.get_mut(&1) {
            member.disks = image;
            member.is_reverted = true;
        }
    }

    /// Checks that a reverted member does not keep serving once a voter has reached it.
    pub(crate) fn check_fenced_in_time(&mut self, id: u64) -> Checked {
        let Some(member) = self.members.get_mut(&id).filter(|m| m.is_reverted) else {
            return Ok(());
        };
        let Some(running) = member
            .running
            .as_mut()
            .filter(|r| r.replica.is_ready_leader())
        else {
            return Ok(());
        };

        // Counting heartbeats instead of time leaves out pauses and partitions.
        running.heartbeats_while_reverted += 1;
        if running.heartbeats_while_reverted * crate::member::TICK_MS * 1000 > FENCE_US {
            return fail(format!("one history: reverted member {id} still serves"));
        }
        Ok(())
    }
}

/// Zeroes all frames from the one with this position in the order of `frames`.
fn zero_tail(disk: &MemDisk, first: usize) -> std::io::Result<()> {
    for frame in frames(disk).into_iter().skip(first) {
        let file = disk.open(&frame.file, OpenMode::Existing)?;
        file.write_at(
            frame.offset,
            &vec![0; usize::try_from(frame.len).unwrap_or(BLOCK)],
        )?;
        file.sync()?;
    }
    Ok(())
}
