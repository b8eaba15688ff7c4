//! Encoded events, shared by all watchers that receive them, and split into responses.

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::encode_varint;

use super::group::WatchSelector;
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
/// Size of the previous values above which an apply pass is not encoded at once, in bytes.
const PASS_PREVIOUS_BYTES_MAX: usize = 4 << 20;

#[derive(Clone, Copy, Debug)]
struct EventBoundary {
    end: usize,
    main: i64,
}

/// Encoded events with their boundaries.
#[derive(Debug, Default)]
pub(super) struct EncodedEvents {
    buffer: BytesMut,
    boundaries: Vec<EventBoundary>,
    previous_bytes: usize,
}

/// Events of one response.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct EventFragment {
    pub(super) bytes: Bytes,
    /// Oldest revision in the response.
    pub(super) first: i64,
    /// Latest revision in the response.
    pub(super) main: i64,
    /// True if the next response continues the same revision.
    pub(super) fragment: bool,
    /// Number of events.
    pub(super) events: usize,
}

impl EncodedEvents {
    pub(super) fn push(&mut self, main: i64, tombstone: bool, kv: &[u8], prev: Option<&[u8]>) {
        let kind_len = if tombstone {
            EVENT_TYPE_DELETE.len()
        } else {
            0
        };
        let len = kind_len + framed_len(kv.len()) + prev.map_or(0, |p| framed_len(p.len()));
        self.buffer.reserve(framed_len(len));
        self.buffer.put_u8(EVENT);
        encode_varint(len as u64, &mut self.buffer);
        if tombstone {
            self.buffer.put_slice(&EVENT_TYPE_DELETE);
        }

        self.buffer.put_u8(EVENT_KV);
        encode_varint(kv.len() as u64, &mut self.buffer);
        self.buffer.put_slice(kv);
        if let Some(prev) = prev {
            self.buffer.put_u8(EVENT_PREV_KV);
            encode_varint(prev.len() as u64, &mut self.buffer);
            self.buffer.put_slice(prev);
            self.previous_bytes += prev.len();
        }

        self.boundaries.push(EventBoundary {
            end: self.buffer.len(),
            main,
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.boundaries.is_empty()
    }

    /// Returns the size of the previous key-value pairs.
    pub(super) const fn previous_bytes(&self) -> usize {
        self.previous_bytes
    }

    /// Returns `true` if all events are older than this revision.
    pub(super) fn ends_before(&self, main: i64) -> bool {
        self.boundaries.last().is_none_or(|last| last.main < main)
    }

    /// Splits the events into responses at revision boundaries. For watchers that allow fragments, also splits a
    /// revision before a response would reach `fragment_bytes`.
    pub(super) fn split(self, fragment_bytes: Option<usize>) -> Vec<EventFragment> {
        let bytes = self.buffer.freeze();
        let mut fragments: Vec<EventFragment> = Vec::new();
        let mut start = 0;
        let mut events = 0;
        let mut first = None;
        let mut boundaries = self.boundaries.iter().peekable();
        while let Some(boundary) = boundaries.next() {
            let next = boundaries.peek();
            events += 1;
            let oldest = *first.get_or_insert(boundary.main);
            let ends_revision = next.is_none_or(|n| n.main != boundary.main);
            let too_long =
                next.is_some_and(|n| fragment_bytes.is_some_and(|max| n.end - start >= max));
            let full = boundary.end - start >= RESPONSE_BYTES;
            if next.is_none() || (ends_revision && full) || too_long {
                fragments.push(EventFragment {
                    bytes: bytes.slice(start..boundary.end),
                    first: oldest,
                    main: boundary.main,
                    fragment: !ends_revision,
                    events: std::mem::take(&mut events),
                });
                start = boundary.end;
                first = None;
            }
        }

        fragments
    }
}

/// Encodes the events of an apply pass for all watchers with this selector. Returns `None` if their previous values are
/// too large, which a few small deletes can cause. The watchers then read the pass from history, in parts.
pub(super) fn encode_events(
    selector: &WatchSelector,
    events: &[&Event],
    history: &dyn HistoryReader,
) -> Result<Option<EncodedEvents>, BackendError> {
    let mut encoded = EncodedEvents::default();
    for e in events {
        if encoded.previous_bytes > PASS_PREVIOUS_BYTES_MAX {
            return Ok(None);
        }

        let r = &e.record;
        let prev = match e.prev.filter(|_| selector.prev_kv) {
            // The key changed twice in one transaction: the previous pair is the one before the transaction.
            Some(p) if p.main == r.revision.main => {
                history.pair_at(key_of(&r.kv), r.revision.main - 1)?
            }
            Some(p) => history.pair(p)?,
            None => None,
        };
        encoded.push(r.revision.main, r.tombstone, &r.kv, prev.as_deref());
    }

    Ok(Some(encoded))
}

/// Returns `false` for the first put of a generation. It has no previous pair, even if the key existed at the previous
/// revision, since the transaction may have deleted the key first.
pub(super) fn has_previous(r: &Record) -> bool {
    r.tombstone || decode_meta(&r.kv).is_some_and(|n| n.create_revision != r.revision.main)
}
