//! Detects stalled log writes. A leader with a stalled disk transfers leadership, and a follower with one does not
//! campaign.

use std::collections::VecDeque;

/// Log batches that are being written.
#[derive(Debug, Default)]
pub(super) struct SlowDiskDetector {
    /// Number and start time of each batch.
    in_flight: VecDeque<(u64, u64)>,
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

    pub(super) fn finish_write(&mut self, number: u64) {
        while self.in_flight.front().is_some_and(|(n, _)| *n <= number) {
            self.in_flight.pop_front();
        }
        self.transfer_started_ms = None;
    }

    /// Returns how long the oldest batch has been waiting, in milliseconds.
    pub(super) fn waiting_ms(&self, now_ms: u64) -> u64 {
        self.in_flight
            .front()
            .map_or(0, |(_, since)| now_ms.saturating_sub(*since))
    }

    /// Excludes a process pause, during which no write could complete, from the waiting time.
    pub(super) fn exclude_pause(&mut self, pause_ms: u64, now_ms: u64) {
        for (_, since_ms) in &mut self.in_flight {
            *since_ms = now_ms.min(*since_ms + pause_ms);
        }
    }

    /// Returns what the leader should do if a write takes longer than `limit_ms`.
    pub(super) fn next_action(&mut self, now_ms: u64, limit_ms: u64) -> Option<SlowDiskAction> {
        if self.waiting_ms(now_ms) < limit_ms {
            return None;
        }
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
