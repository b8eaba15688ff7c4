//! Detects stalled log writes. A leader with a stalled disk transfers leadership if the other disks are doing
//! better, and a follower with one does not campaign.

use std::collections::VecDeque;

/// Log batches that are being written.
#[derive(Debug, Default)]
pub(super) struct SlowDiskDetector {
    /// Number and start time of each batch.
    in_flight: VecDeque<(u64, u64)>,
    /// Longest wait that a tick has observed since the last completed write, in milliseconds.
    observed_ms: u64,
    /// Time since which the followers have been ahead of this leader's disk.
    outpaced_since_ms: Option<u64>,
    /// Time at which a stall triggered a leadership transfer.
    transfer_started_ms: Option<u64>,
}

/// Reaction of a leader to a stalled disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SlowDiskAction {
    /// Transfer leadership to another voter.
    TransferLeadership,
    /// Step down, because the transfer has not succeeded.
    StepDown,
}

impl SlowDiskDetector {
    pub(super) fn start_write(&mut self, number: u64, now_ms: u64) {
        self.in_flight.push_back((number, now_ms));
    }

    /// Returns how long the write took, in milliseconds, with the resolution of a tick.
    pub(super) fn finish_write(&mut self, number: u64) -> u64 {
        while self.in_flight.front().is_some_and(|(n, _)| *n <= number) {
            self.in_flight.pop_front();
        }

        self.outpaced_since_ms = None;
        self.transfer_started_ms = None;
        std::mem::take(&mut self.observed_ms)
    }

    pub(super) fn is_writing(&self) -> bool {
        !self.in_flight.is_empty()
    }

    /// Measures the write in progress.
    pub(super) fn observe(&mut self, now_ms: u64) {
        self.observed_ms = self.observed_ms.max(self.waiting_ms(now_ms));
    }

    /// Returns how long the oldest batch has been waiting, in milliseconds.
    pub(super) fn waiting_ms(&self, now_ms: u64) -> u64 {
        self.in_flight
            .front()
            .map_or(0, |(_, since)| now_ms.saturating_sub(*since))
    }

    /// Excludes a process pause, during which no write could complete, from the waiting time.
    pub(super) fn exclude_pause(&mut self, pause_ms: u64, now_ms: u64) {
        let writes = self.in_flight.iter_mut().map(|(_, since_ms)| since_ms);
        for since_ms in writes.chain(&mut self.outpaced_since_ms) {
            *since_ms = now_ms.min(*since_ms + pause_ms);
        }
    }

    /// Returns what the leader should do. `is_outpaced` means that a quorum has synced entries that the leader has not.
    /// Otherwise the other disks are no better, or the quorum needs this one, and a new leader would only add a delay.
    pub(super) fn next_action(
        &mut self,
        is_outpaced: bool,
        now_ms: u64,
        limit_ms: u64,
    ) -> Option<SlowDiskAction> {
        if !is_outpaced {
            self.outpaced_since_ms = None;
            return None;
        }
        if now_ms - *self.outpaced_since_ms.get_or_insert(now_ms) < limit_ms {
            return None;
        }

        // A transfer needs no election timeout, so it is tried first. It can fail, and the heartbeats of this leader
        // would keep the followers from campaigning, so the leader eventually steps down.
        match self.transfer_started_ms {
            None => {
                self.transfer_started_ms = Some(now_ms);
                Some(SlowDiskAction::TransferLeadership)
            }
            Some(since) if now_ms.saturating_sub(since) >= limit_ms / 2 => {
                Some(SlowDiskAction::StepDown)
            }
            Some(_) => None,
        }
    }
}
