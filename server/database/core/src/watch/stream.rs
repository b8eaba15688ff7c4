//! Watchers and buffered responses of one watch stream.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use bytes::Bytes;

use super::group::WatcherKey;
use super::transfer::Transfer;
use crate::buffers::{Backlog, BufferAccount, Need};
use crate::types::WatchId;

/// ID of a stream within its hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Encoded `WatchResponse` in two parts. `body` is shared by all watchers that receive the same events.
///
/// A large response may continue in the following frames, which have no head.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchFrame {
    /// Encoded header, watch ID and flags.
    pub head: Bytes,
    /// Encoded events; may be empty.
    pub body: Bytes,
    /// Number of events.
    pub events: usize,
    /// Bytes of the response that are in the following frames.
    pub rest_bytes: usize,
}

impl WatchFrame {
    /// Returns the length of the frame, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Returns `true` for an empty frame.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Buffered bytes above which a stream receives no more events. Its watchers become unsynced.
const BUFFERED_BYTES_MAX: usize = 1 << 20;
const BUFFERED_FRAMES_MAX: usize = 1024;
/// Size of the events that an empty stream can always take, in bytes. Up to this size, they are charged to each stream as
/// part of their frame. Larger ones carry their own charge.
pub(super) const SMALL_BYTES: usize = 1024;
/// Buffered bytes up to which a stream needs them for its next step, so that its client may exceed its share.
const NEXT_BYTES_MAX: usize = 32 << 10;
/// Number of slots for frames that an empty stream keeps.
const KEPT_FRAMES: usize = 16;
/// Memory per response besides its content, in bytes.
const FRAME_BYTES: usize = 2 * size_of::<BufferedFrame>();

/// Origin of the events in a buffered response.
#[derive(Clone, Copy, Debug)]
pub(super) struct BufferedEvents {
    pub(super) watcher: WatcherKey,
    /// Oldest main revision in the response.
    pub(super) first: i64,
}

/// Buffered response; `events` is `None` if it has no events.
#[derive(Debug)]
struct BufferedFrame {
    frame: WatchFrame,
    events: Option<BufferedEvents>,
}

/// Buffered events of one watcher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct UnreadEvents {
    /// Main revision of the oldest event.
    pub(super) first: i64,
    /// Size of the responses, in bytes.
    pub(super) bytes: u64,
}

impl BufferedFrame {
    /// Returns the memory that only this stream is charged for, in bytes.
    fn own_bytes(&self) -> usize {
        let WatchFrame { head, body, .. } = &self.frame;
        let body_bytes = Some(body.len()).filter(|bytes| *bytes <= SMALL_BYTES);
        FRAME_BYTES + head.len() + body_bytes.unwrap_or(0)
    }
}

#[derive(Debug)]
pub(super) struct StreamBuffer {
    pub(super) watchers: BTreeMap<WatchId, WatcherKey>,
    /// Estimated memory of those watchers, in bytes.
    pub(super) watcher_bytes: usize,
    pub(super) next_id: i64,
    pub(super) fragment_bytes: usize,
    frames: VecDeque<BufferedFrame>,
    /// Length of `frames`, in bytes.
    buffered_bytes: usize,
    /// Follows `frames`.
    pub(super) transfer: Option<Box<Transfer>>,
    /// Responses that follow the transfer. They have no events.
    after_transfer: Vec<BufferedFrame>,
    memory: Backlog,
    is_interrupted: bool,
    /// Main revision from which the client has not read the events that have left the buffer.
    pub(super) unread_from: Option<i64>,
}

impl StreamBuffer {
    pub(super) fn new(fragment_bytes: usize) -> Self {
        Self {
            watchers: BTreeMap::new(),
            watcher_bytes: 0,
            next_id: 0,
            fragment_bytes,
            frames: VecDeque::new(),
            buffered_bytes: 0,
            transfer: None,
            after_transfer: Vec::new(),
            memory: Backlog::new(&BufferAccount::unlimited(), SMALL_BYTES),
            is_interrupted: false,
            unread_from: None,
        }
    }

    pub(super) fn set_account(&mut self, account: &Arc<BufferAccount>) {
        let bytes = self.memory.bytes();
        self.memory = Backlog::new(account, SMALL_BYTES);
        self.memory.add(bytes);
    }

    pub(super) const fn account(&self) -> &Arc<BufferAccount> {
        self.memory.account()
    }

    /// Returns what the stream needs `bytes` more for.
    pub(super) const fn need(&self, bytes: usize) -> Need {
        if self.buffered_bytes + bytes <= NEXT_BYTES_MAX {
            Need::Next
        } else {
            Need::Ahead
        }
    }

    /// Returns the size of the next piece of a transfer, in bytes; 0 if the client must read first.
    pub(super) fn piece_bytes(&self) -> usize {
        let ahead_bytes = self.account().room_bytes(Need::Ahead);
        if ahead_bytes >= NEXT_BYTES_MAX {
            ahead_bytes.min(BUFFERED_BYTES_MAX)
        } else if self.frames.is_empty() {
            // Only a small part of what is left, as the client's other streams may stall too.
            let next_bytes = self.account().room_bytes(Need::Next) / 32;
            next_bytes.clamp(SMALL_BYTES, NEXT_BYTES_MAX)
        } else {
            0
        }
    }

    pub(super) fn push(&mut self, frame: WatchFrame, events: Option<BufferedEvents>) {
        if self.is_interrupted {
            return;
        }

        let buffered = BufferedFrame { frame, events };
        self.memory.add(buffered.own_bytes());
        if self.transfer.is_some() {
            self.after_transfer.push(buffered);
        } else {
            self.buffered_bytes += buffered.frame.len();
            self.frames.push_back(buffered);
        }
    }

    pub(super) fn pop(&mut self) -> Option<WatchFrame> {
        let buffered = self.frames.pop_front()?;
        self.memory.remove(buffered.own_bytes());
        self.buffered_bytes -= buffered.frame.len();
        if self.frames.is_empty() {
            self.frames.shrink_to(KEPT_FRAMES);
        }
        Some(buffered.frame)
    }

    /// Queues the responses that have waited for the transfer.
    pub(super) fn end_transfer(&mut self) {
        for buffered in std::mem::take(&mut self.after_transfer) {
            self.buffered_bytes += buffered.frame.len();
            self.frames.push_back(buffered);
        }
    }

    /// Drops what follows the frames that are queued.
    pub(super) fn interrupt(&mut self) {
        self.is_interrupted = true;
        for buffered in std::mem::take(&mut self.after_transfer) {
            self.memory.remove(buffered.own_bytes());
        }
    }

    pub(super) const fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Returns the oldest main revision in the next response; `None` if it has no events.
    pub(super) fn next_revision(&self) -> Option<i64> {
        Some(self.frames.front()?.events?.first)
    }

    /// Returns the number of buffered events.
    pub(super) fn buffered_events(&self) -> usize {
        self.frames
            .iter()
            .map(|buffered| buffered.frame.events)
            .sum()
    }

    /// Returns the buffered events by watcher. Takes time in proportion to the number of buffered responses.
    pub(super) fn unread_events(&self) -> BTreeMap<WatcherKey, UnreadEvents> {
        let mut unread = BTreeMap::new();
        for BufferedFrame { frame, events } in &self.frames {
            let Some(events) = events else { continue };
            let entry = unread.entry(events.watcher).or_insert(UnreadEvents {
                first: events.first,
                bytes: 0,
            });
            entry.bytes += frame.len() as u64;
        }

        if let Some(transfer) = &self.transfer {
            unread.entry(transfer.watcher).or_insert(UnreadEvents {
                first: transfer.next.main,
                bytes: 0,
            });
        }
        unread
    }

    /// Returns `true` if the stream should get no more responses of any kind until its client reads.
    pub(super) fn is_congested(&self) -> bool {
        self.frames.len() + self.after_transfer.len() > BUFFERED_FRAMES_MAX
            || !self.memory.has_room(self.need(0))
    }

    /// Returns `true` if a periodic notification fits. Each watcher gets one at the same time, so their number is no limit.
    pub(super) fn takes_notifications(&self) -> bool {
        let frames = self.frames.len() + self.after_transfer.len();
        frames <= BUFFERED_FRAMES_MAX + self.watchers.len()
            && (frames < self.watchers.len() || self.memory.has_room(Need::Next))
    }

    /// Returns `true` if the stream receives no more events.
    pub(super) fn is_full(&self) -> bool {
        self.buffered_bytes > BUFFERED_BYTES_MAX
            || self.transfer.is_some()
            || self.is_interrupted
            || self.is_congested()
    }

    /// Returns `true` if the buffer is at most half full, so that reading a page of history is worthwhile.
    pub(super) fn has_capacity(&self) -> bool {
        !self.is_full()
            && self.buffered_bytes <= BUFFERED_BYTES_MAX / 2
            && self.frames.len() <= BUFFERED_FRAMES_MAX / 2
            && (self.frames.is_empty() || self.piece_bytes() > 0)
    }

    pub(super) fn has_frames(&self) -> bool {
        !self.frames.is_empty()
    }
}
