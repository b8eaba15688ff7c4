//! Limits the frames that a connection reads in one pass.
//!
//! h2 keeps each received frame in a slot until its call takes it, and never frees a slot. A client is therefore charged for
//! the largest burst of each connection, and one without room gets short passes.

use std::sync::Arc;

use kvorum_core::buffers::{BufferAccount, BufferCharge, Need};

/// Memory of a slot, in bytes.
const SLOT_BYTES: usize = 320;
/// Frames that a connection is charged for anyway, and the most that it reads in one pass.
const FREE_FRAMES: usize = 32;
const FRAMES_MAX: usize = 1024;
/// One pass may take this fraction of its client's room.
const ROOM_PARTS: usize = 8;
/// Size of the smallest frame with a message, in bytes.
const FRAME_BYTES_MIN: usize = 14;

pub(super) struct FrameBudget {
    /// Frames of the current pass.
    frames: usize,
    /// Most frames of any pass.
    peak_frames: usize,
    charge: BufferCharge,
}

impl FrameBudget {
    pub(super) fn new(account: &Arc<BufferAccount>) -> Self {
        Self {
            frames: 0,
            peak_frames: FREE_FRAMES,
            charge: account.charge(),
        }
    }

    pub(super) const fn start_pass(&mut self) {
        self.frames = 0;
    }

    /// Returns how many bytes of new frames the pass may still read.
    pub(super) fn readable_bytes(&self) -> usize {
        let more_frames = self.charge.account().room_bytes(Need::Ahead) / ROOM_PARTS / SLOT_BYTES;
        let frames_max = FRAMES_MAX.min(self.peak_frames + more_frames);
        frames_max.saturating_sub(self.frames) * FRAME_BYTES_MIN
    }

    pub(super) fn count(&mut self, frames: usize) {
        self.frames += frames;
        if self.frames > self.peak_frames {
            self.peak_frames = self.frames;
            self.charge.resize((self.frames - FREE_FRAMES) * SLOT_BYTES);
        }
    }
}
