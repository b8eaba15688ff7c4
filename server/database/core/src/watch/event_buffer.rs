//! Buffers of encoded events, which are charged to the clients that hold them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;

use bytes::Bytes;

use super::event_encoding::{EventFragment, EventParts, Fragments};
use super::stream::{SMALL_BYTES, StreamBuffer};
use crate::buffers::BufferCharge;

/// Encodes events in a buffer that is charged to the client of a stream before it grows.
#[derive(Debug)]
pub(super) struct EventEncoder<'a> {
    stream: &'a StreamBuffer,
    buffer: Vec<u8>,
    /// `None` while the buffer is small.
    charge: Option<BufferCharge>,
    fragments: Fragments,
    /// Number of fragments before the latest revision, and the last of them.
    complete: Option<(usize, EventFragment)>,
    previous_bytes: usize,
}

impl<'a> EventEncoder<'a> {
    pub(super) fn new(stream: &'a StreamBuffer, allows_fragments: bool) -> Self {
        Self {
            stream,
            buffer: Vec::new(),
            charge: None,
            fragments: Fragments::new(allows_fragments.then_some(stream.fragment_bytes)),
            complete: None,
            previous_bytes: 0,
        }
    }

    /// Makes room for `bytes` more. Returns `false` if the client may not have them.
    #[must_use]
    pub(super) fn reserve(&mut self, bytes: usize) -> bool {
        let (old_bytes, needed_bytes) = (self.buffer.capacity(), self.buffer.len() + bytes);
        if needed_bytes <= old_bytes {
            return true;
        }

        let new_bytes = if needed_bytes <= SMALL_BYTES {
            needed_bytes.max(2 * old_bytes).min(SMALL_BYTES)
        } else {
            needed_bytes.max(old_bytes + old_bytes / 2)
        };
        if new_bytes > SMALL_BYTES {
            let stream = self.stream;
            let charge = self.charge.get_or_insert_with(|| stream.account().charge());
            // Both buffers exist while the events are moved.
            if !charge.try_resize(old_bytes + new_bytes, stream.need(new_bytes)) {
                return false;
            }
        }

        self.buffer.reserve_exact(new_bytes - self.buffer.len());
        if let Some(charge) = &mut self.charge {
            charge.resize(new_bytes);
        }
        true
    }

    /// Appends an event. If the client may not have it, drops the earlier events of its revision and returns `false`. No
    /// event may follow then.
    #[must_use]
    pub(super) fn push(&mut self, event: &EventParts<'_>) -> bool {
        let (main, len) = (event.record.revision.main, event.encoded_len());
        let list = &self.fragments.list;
        if let Some(last) = list.last().filter(|last| last.main != main) {
            self.complete = Some((list.len(), last.clone()));
        }

        if !self.reserve(len) {
            let (count, last) = self.complete.take().unzip();
            self.fragments
                .list
                .truncate(count.map_or(0, |count| count - 1));
            self.fragments.list.extend(last);
            return false;
        }

        event.put(&mut self.buffer);
        self.fragments.push(main, len);
        self.previous_bytes += event.previous_bytes();
        true
    }

    /// Returns `true` if the previous pairs exceed `bytes`, and all events are older than the revision `main`.
    pub(super) fn is_full_before(&self, main: i64, bytes: usize) -> bool {
        let ends_before = |last: &EventFragment| last.main < main;
        self.previous_bytes > bytes && self.fragments.list.last().is_some_and(ends_before)
    }

    pub(super) fn finish(self) -> EncodedEvents {
        let capacity_bytes = self.buffer.capacity();
        let body = Bytes::from(self.buffer);

        let mut charged = BTreeMap::new();
        if let Some(charge) = self.charge {
            charged.insert(account_id(self.stream), charge.attach_to(body.clone()));
        }
        EncodedEvents {
            fragments: self.fragments.list,
            body,
            capacity_bytes,
            charged,
        }
    }
}

/// Encoded events. Each client that holds them pays for them once, whatever the number of its watchers, so that none pays
/// for another's stall.
#[derive(Debug)]
pub(super) struct EncodedEvents {
    pub(super) fragments: Vec<EventFragment>,
    body: Bytes,
    capacity_bytes: usize,
    /// The body with the charge of each account.
    charged: BTreeMap<usize, Bytes>,
}

impl EncodedEvents {
    /// Returns the size of all responses, in bytes.
    pub(super) fn len(&self) -> usize {
        self.fragments.last().map_or(0, |last| last.range.end)
    }

    /// Returns the events for a stream, or `None` if its client may not have them.
    pub(super) fn body_for(&mut self, stream: &StreamBuffer) -> Option<Bytes> {
        if self.capacity_bytes <= SMALL_BYTES {
            return Some(self.body.clone());
        }

        match self.charged.entry(account_id(stream)) {
            Entry::Occupied(charged) => Some(charged.get().clone()),
            Entry::Vacant(entry) => {
                let mut charge = stream.account().charge();
                let fits = charge.try_resize(self.capacity_bytes, stream.need(self.capacity_bytes));
                fits.then(|| entry.insert(charge.attach_to(self.body.clone())).clone())
            }
        }
    }
}

/// Returns a number that only the streams of one client have.
pub(super) fn account_id(stream: &StreamBuffer) -> usize {
    Arc::as_ptr(stream.account()).addr()
}
