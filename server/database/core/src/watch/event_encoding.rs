//! Encoded events, shared by all watchers that receive them, and split into responses.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use prost::encoding::encode_varint;

use super::history::HistoryReader;
use super::stream::{SMALL_BYTES, StreamBuffer};
use crate::backend::{BackendError, Record};
use crate::buffers::BufferCharge;
use crate::mvcc::Event;
use crate::mvcc::encoding::{decode_meta, framed_len, key_of};

/// Tag of field 11 of `WatchResponse`, length-delimited.
const EVENT: u8 = 0x5a;
const EVENT_TYPE_DELETE: [u8; 2] = [0x08, 0x01];
const EVENT_KV: u8 = 0x12;
const EVENT_PREV_KV: u8 = 0x1a;

/// Size above which a response ends at the next revision boundary, in bytes.
const RESPONSE_BYTES: usize = 1 << 20;

/// Parts of one event.
#[derive(Debug)]
pub(super) struct EventParts<'a> {
    record: &'a Record,
    prev: Option<Bytes>,
}

impl<'a> EventParts<'a> {
    pub(super) const fn new(record: &'a Record, prev: Option<Bytes>) -> Self {
        Self { record, prev }
    }

    /// Completes an event of an apply pass.
    pub(super) fn published(
        event: &'a Event,
        prev_kv: bool,
        history: &dyn HistoryReader,
    ) -> Result<Self, BackendError> {
        let record = &event.record;
        let prev = match event.prev.filter(|_| prev_kv) {
            // The key changed twice in one transaction: the previous pair is the one before the transaction.
            Some(prev) if prev.main == record.revision.main => {
                history.pair_at(key_of(&record.kv), record.revision.main - 1)?
            }
            Some(prev) => history.pair(prev)?,
            None => None,
        };
        Ok(Self::new(record, prev))
    }

    /// Completes a record of the history.
    pub(super) fn replayed(
        record: &'a Record,
        prev_kv: bool,
        history: &dyn HistoryReader,
    ) -> Result<Self, BackendError> {
        let prev = if prev_kv && has_previous(record) {
            history.pair_at(key_of(&record.kv), record.revision.main - 1)?
        } else {
            None
        };
        Ok(Self::new(record, prev))
    }

    pub(super) fn previous_bytes(&self) -> usize {
        self.prev.as_ref().map_or(0, Bytes::len)
    }

    fn content_len(&self) -> usize {
        let kind_len = usize::from(self.record.tombstone) * EVENT_TYPE_DELETE.len();
        let prev_len = self.prev.as_ref().map_or(0, |prev| framed_len(prev.len()));
        kind_len + framed_len(self.record.kv.len()) + prev_len
    }

    pub(super) fn encoded_len(&self) -> usize {
        framed_len(self.content_len())
    }

    fn put(&self, buffer: &mut Vec<u8>) {
        self.put_head(buffer);
        buffer.extend_from_slice(&self.record.kv);
        if let Some(prev) = &self.prev {
            put_tag(buffer, EVENT_PREV_KV, prev.len());
            buffer.extend_from_slice(prev);
        }
    }

    /// Appends a range of the encoded event.
    pub(super) fn put_range(&self, buffer: &mut Vec<u8>, mut range: Range<usize>) {
        if range.len() == self.encoded_len() {
            return self.put(buffer);
        }

        let (mut head, mut prev_head) = (Vec::new(), Vec::new());
        self.put_head(&mut head);
        if let Some(prev) = &self.prev {
            put_tag(&mut prev_head, EVENT_PREV_KV, prev.len());
        }

        let prev = self.prev.as_deref().unwrap_or_default();
        for part in [&head[..], &self.record.kv, &prev_head, prev] {
            let within = range.start.min(part.len())..range.end.min(part.len());
            range = range.start - within.start..range.end - within.end;
            buffer.extend_from_slice(&part[within]);
        }
    }

    fn put_head(&self, buffer: &mut Vec<u8>) {
        put_tag(buffer, EVENT, self.content_len());
        if self.record.tombstone {
            buffer.extend_from_slice(&EVENT_TYPE_DELETE);
        }
        put_tag(buffer, EVENT_KV, self.record.kv.len());
    }
}

fn put_tag(buffer: &mut Vec<u8>, tag: u8, len: usize) {
    buffer.push(tag);
    encode_varint(len as u64, buffer);
}

/// Returns `false` for the first put of a generation. It has no previous pair, even if the key existed at the previous
/// revision, since the transaction may have deleted the key first.
fn has_previous(record: &Record) -> bool {
    record.tombstone
        || decode_meta(&record.kv).is_some_and(|meta| meta.create_revision != record.revision.main)
}

/// Events of one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct EventFragment {
    /// Position among all encoded events.
    pub(super) range: Range<usize>,
    /// Oldest revision in the response.
    pub(super) first: i64,
    /// Latest revision in the response.
    pub(super) main: i64,
    /// True if the next response continues the same revision.
    pub(super) fragment: bool,
    /// Number of events.
    pub(super) events: usize,
}

/// Splits events into responses at revision boundaries. For watchers that allow fragments, also splits a revision before a
/// response would reach `fragment_bytes`.
#[derive(Debug)]
pub(super) struct Fragments {
    fragment_bytes: Option<usize>,
    pub(super) list: Vec<EventFragment>,
}

impl Fragments {
    pub(super) const fn new(fragment_bytes: Option<usize>) -> Self {
        Self {
            fragment_bytes,
            list: Vec::new(),
        }
    }

    /// Adds an event of the main revision `main`.
    pub(super) fn push(&mut self, main: i64, len: usize) {
        let mut start = 0;
        if let Some(last) = self.list.last_mut() {
            let is_full = last.main != main && last.range.len() >= RESPONSE_BYTES;
            let is_too_long =
                (self.fragment_bytes).is_some_and(|max| last.range.len() + len >= max);
            if !is_full && !is_too_long {
                last.range.end += len;
                last.main = main;
                last.events += 1;
                return;
            }

            last.fragment = last.main == main;
            start = last.range.end;
        }

        self.list.push(EventFragment {
            range: start..start + len,
            first: main,
            main,
            fragment: false,
            events: 1,
        });
    }
}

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
