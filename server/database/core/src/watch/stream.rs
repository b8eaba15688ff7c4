//! Watchers and buffered responses of one watch stream.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;

use crate::types::WatchId;

/// ID of a watcher within its hub. Never reused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct WatcherKey(pub u64);

/// ID of a stream within its hub.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// Encoded `WatchResponse` in two parts. `body` is shared by all watchers that receive the same events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchFrame {
    /// Encoded header, watch ID and flags.
    pub head: Bytes,
    /// Encoded events; may be empty.
    pub body: Bytes,
    /// Number of events.
    pub events: usize,
}

impl WatchFrame {
    /// Returns the length of the message, in bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.head.len() + self.body.len()
    }

    /// Returns `true` for an empty message.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }
}

/// Buffered bytes above which a stream receives no more events. Its watchers become unsynced.
const BUFFERED_BYTES_MAX: usize = 1 << 20;
const BUFFERED_FRAMES_MAX: usize = 1024;
/// Replaces `BUFFERED_BYTES_MAX` while the buffers of all streams together exceed their limit.
const REDUCED_BYTES_MAX: usize = 64 << 10;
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

/// Memory used by the buffered responses of all streams of a hub.
#[derive(Debug, Default)]
pub(super) struct BufferUsage {
    bytes: usize,
    bytes_max: usize,
}

impl BufferUsage {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self {
            bytes: 0,
            bytes_max,
        }
    }

    pub(super) fn add(&mut self, frame: &WatchFrame) {
        self.bytes += frame.len() + FRAME_BYTES;
    }

    pub(super) fn subtract(&mut self, frame: &WatchFrame) {
        self.bytes = self.bytes.saturating_sub(frame.len() + FRAME_BYTES);
    }

    fn stream_bytes_max(&self) -> usize {
        if self.bytes > self.bytes_max {
            REDUCED_BYTES_MAX
        } else {
            BUFFERED_BYTES_MAX
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct StreamBuffer {
    pub(super) watchers: BTreeMap<WatchId, WatcherKey>,
    /// Estimated memory of those watchers, in bytes.
    pub(super) watcher_bytes: usize,
    pub(super) next_id: i64,
    pub(super) fragment_bytes: usize,
    frames: VecDeque<BufferedFrame>,
    buffered_bytes: usize,
}

impl StreamBuffer {
    pub(super) fn new(fragment_bytes: usize) -> Self {
        Self {
            fragment_bytes,
            ..Self::default()
        }
    }

    pub(super) fn push(&mut self, frame: WatchFrame, events: Option<BufferedEvents>) {
        self.buffered_bytes += frame.len();
        self.frames.push_back(BufferedFrame { frame, events });
    }

    pub(super) fn pop(&mut self) -> Option<WatchFrame> {
        let frame = self.frames.pop_front()?.frame;
        self.buffered_bytes -= frame.len();
        Some(frame)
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

        unread
    }

    pub(super) fn is_full(&self, usage: &BufferUsage) -> bool {
        self.buffered_bytes > usage.stream_bytes_max() || self.frames.len() > BUFFERED_FRAMES_MAX
    }

    /// Returns `true` if the buffer is at most half full, so that reading a page of history is worthwhile.
    pub(super) fn has_capacity(&self, usage: &BufferUsage) -> bool {
        self.buffered_bytes <= usage.stream_bytes_max() / 2
            && self.frames.len() <= BUFFERED_FRAMES_MAX / 2
    }

    pub(super) fn has_frames(&self) -> bool {
        !self.frames.is_empty()
    }
}
