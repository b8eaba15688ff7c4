//! Transfer of one revision that is too large to be encoded as a whole.
//!
//! A response must have a whole revision, and starts with its length. A transfer therefore reads the revision twice: first to
//! measure it, and then to send it in pieces, each as large as its client may have. A stalled client holds only those.
//!
//! A compaction does not end a transfer before it removes records, and the member delays that.

use bytes::Bytes;

use super::event_encoding::{EventFragment, EventParts, Fragments};
use super::group::{WatchSelector, WatcherKey};
use super::history::{HistoryPage, HistoryReader};
use crate::backend::{BackendError, Record};
use crate::types::{Revision, WatchId};

/// Time that it takes to examine a record and to look up a previous pair, as the number of bytes that take as long to encode.
const RECORD_WORK: usize = 16;
const LOOKUP_WORK: usize = 512;

/// Events of one revision for one watcher, which are not encoded yet.
#[derive(Debug)]
pub(super) struct Transfer {
    pub(super) watcher: WatcherKey,
    pub(super) id: WatchId,
    selector: WatchSelector,
    /// Next record to read.
    pub(super) next: Revision,
    /// Responses that have been measured.
    fragments: Fragments,
    /// Positions of the first and the last event in the revision.
    span: Option<(u32, u32)>,
    /// `None` until the whole revision has been measured.
    position: Option<Position>,
    /// Whether the history had the previous pairs when they were measured.
    had_previous: bool,
    /// True while it is in the hub's queue.
    pub(super) is_queued: bool,
}

/// What has been sent.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    /// Number of complete responses.
    responses: usize,
    bytes: usize,
    /// Bytes of the event of the next record.
    event_bytes: usize,
}

/// Part of a response.
#[derive(Debug)]
pub(super) struct Piece {
    /// The response, if this is its first piece.
    pub(super) starts: Option<EventFragment>,
    pub(super) bytes: Bytes,
    /// Bytes of the response that follow.
    pub(super) rest_bytes: usize,
}

/// Result of a step.
#[derive(Debug)]
pub(super) enum Progress {
    /// Nothing is ready to be sent.
    Reading,
    Piece(Piece),
    /// A compaction has removed what the transfer needs.
    Compacted,
}

impl Transfer {
    pub(super) fn new(
        (watcher, id): (WatcherKey, WatchId),
        selector: WatchSelector,
        main: i64,
        fragment_bytes: Option<usize>,
    ) -> Self {
        Self {
            watcher,
            id,
            selector,
            next: Revision::first_of(main),
            fragments: Fragments::new(fragment_bytes),
            span: None,
            position: None,
            had_previous: true,
            is_queued: true,
        }
    }

    /// Returns `true` if a compaction at the main revision `at` would remove records that are yet to be sent.
    pub(super) const fn is_hit_by(&self, at: i64) -> bool {
        at > self.next.main || at == self.next.main && self.selector.prev_kv && self.had_previous
    }

    pub(super) const fn is_measuring(&self) -> bool {
        self.position.is_none()
    }

    pub(super) fn is_done(&self) -> bool {
        let is_last = |position: Position| position.responses == self.fragments.list.len();
        self.position.is_some_and(is_last)
    }

    /// Returns `true` if a part of the revision has been queued.
    pub(super) fn has_begun(&self) -> bool {
        self.position.is_some_and(|position| position.bytes > 0)
    }

    /// Returns about how many records fill a piece of `piece_bytes`.
    pub(super) fn records_for(&self, piece_bytes: usize) -> usize {
        let (Some((first, last)), Some(end), Some(_)) =
            (self.span, self.fragments.list.last(), self.position)
        else {
            return usize::MAX;
        };

        let record_bytes = end.range.end / ((last - first) as usize + 1);
        piece_bytes / record_bytes.max(1) + 1
    }

    /// Continues with the records of `page`, which must include the next one, until `work` is used up. A piece has at most
    /// `piece_bytes`.
    pub(super) fn step(
        &mut self,
        page: &HistoryPage,
        piece_bytes: usize,
        work: &mut usize,
        history: &dyn HistoryReader,
    ) -> Result<Progress, BackendError> {
        let main = self.next.main;
        let start = (page.records).partition_point(|record| record.revision < self.next);
        let records = &page.records[start..];
        let is_last_page = page.complete_to >= main;

        let has_begun = self.has_begun();
        let progress = match self.position {
            None => self.measure(records, is_last_page, work, history)?,
            Some(position) => {
                let page = (records, is_last_page);
                self.encode(position, page, piece_bytes, work, history)?
            }
        };

        // Checked last, because a compaction on another thread may remove records while they are read.
        let compacted = history.removed_to();
        if self.is_hit_by(compacted) {
            if compacted > main || has_begun {
                return Ok(Progress::Compacted);
            }

            // The events have no previous pairs any more, which changes their size.
            self.had_previous = false;
            self.next = Revision::first_of(main);
            self.fragments.list.clear();
            (self.span, self.position) = (None, None);
            return Ok(Progress::Reading);
        }

        Ok(progress)
    }

    fn measure(
        &mut self,
        records: &[Record],
        is_last_page: bool,
        work: &mut usize,
        history: &dyn HistoryReader,
    ) -> Result<Progress, BackendError> {
        for record in records {
            if *work == 0 {
                return Ok(Progress::Reading);
            }

            if let Some(event) = self.event(record, work, history)? {
                let Revision { main, sub } = record.revision;
                self.fragments.push(main, event.encoded_len());
                self.span = Some((self.span.map_or(sub, |(first, _)| first), sub));
            }
            self.next = record.revision.successor();
        }

        if is_last_page {
            self.position = Some(Position::default());
            self.next.sub = self.span.map_or(0, |(first, _)| first);
        }
        Ok(Progress::Reading)
    }

    fn encode(
        &mut self,
        mut position: Position,
        (records, is_last_page): (&[Record], bool),
        piece_bytes: usize,
        work: &mut usize,
        history: &dyn HistoryReader,
    ) -> Result<Progress, BackendError> {
        let response = self.fragments.list[position.responses].clone();
        let piece_bytes = piece_bytes.min(response.range.end - position.bytes);
        let mut buffer = Vec::with_capacity(piece_bytes);

        let mut records = records.iter();
        while buffer.len() < piece_bytes && *work > 0 {
            let Some(record) = records.next() else {
                if is_last_page {
                    // The revision is shorter than when it was measured.
                    return Ok(Progress::Compacted);
                }
                break;
            };

            if let Some(event) = self.event(record, work, history)? {
                let (start, len) = (position.event_bytes, event.encoded_len());
                let end = len.min(start + piece_bytes - buffer.len());
                if end <= start {
                    return Ok(Progress::Compacted);
                }

                event.put_range(&mut buffer, start..end);
                if end < len {
                    position.event_bytes = end;
                    break;
                }
                position.event_bytes = 0;
            }
            self.next = record.revision.successor();
        }
        if buffer.is_empty() {
            return Ok(Progress::Reading);
        }

        let is_first = position.bytes == response.range.start;
        position.bytes += buffer.len();
        let rest_bytes = response.range.end - position.bytes;
        position.responses += usize::from(rest_bytes == 0);
        self.position = Some(position);

        // Copied, because the allocator may keep the whole block of a buffer that shrinks.
        let bytes = if buffer.len() < piece_bytes {
            Bytes::copy_from_slice(&buffer)
        } else {
            buffer.into()
        };
        Ok(Progress::Piece(Piece {
            starts: is_first.then_some(response),
            bytes,
            rest_bytes,
        }))
    }

    /// Returns the event of a record, if the watcher receives it. Subtracts the time that this takes from `work`.
    fn event<'r>(
        &self,
        record: &'r Record,
        work: &mut usize,
        history: &dyn HistoryReader,
    ) -> Result<Option<EventParts<'r>>, BackendError> {
        *work = work.saturating_sub(RECORD_WORK);
        if !self.selector.selects(record) {
            return Ok(None);
        }

        let prev_kv = self.selector.prev_kv && self.had_previous;
        let pair_at = |key: &[u8], at| history.unremoved_pair_at(key, at);
        let event = EventParts::looked_up(record, prev_kv, pair_at)?;
        *work = work.saturating_sub(event.encoded_len() + usize::from(prev_kv) * LOOKUP_WORK);
        Ok(Some(event))
    }
}
