//! Encoded events, shared by all watchers that receive them, and split into responses.

use std::ops::Range;

use bytes::Bytes;
use prost::encoding::encode_varint;

use super::history::HistoryReader;
use crate::backend::{BackendError, Record};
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
    pub(super) record: &'a Record,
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
        Self::looked_up(record, prev_kv, |key, at| history.pair_at(key, at))
    }

    /// Like [`Self::replayed`], with the function that finds a previous pair.
    pub(super) fn looked_up(
        record: &'a Record,
        prev_kv: bool,
        pair_at: impl FnOnce(&[u8], i64) -> Result<Option<Bytes>, BackendError>,
    ) -> Result<Self, BackendError> {
        let prev = if prev_kv && has_previous(record) {
            pair_at(key_of(&record.kv), record.revision.main - 1)?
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

    pub(super) fn put(&self, buffer: &mut Vec<u8>) {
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
