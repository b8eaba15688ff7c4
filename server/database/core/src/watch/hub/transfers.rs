//! Starts [transfers](Transfer), and lets them take turns.

use super::catch_up::{ENCODED_BYTES_MAX, PAGE_RECORDS, PAGE_WATCHERS};
use super::{ControlResponse, WatchHub, WatcherKey};
use crate::backend::BackendError;
use crate::watch::history::{HistoryPage, HistoryReader};
use crate::watch::stream::{BufferedEvents, SMALL_BYTES, StreamBuffer, StreamId, WatchFrame};
use crate::watch::transfer::{Piece, Progress, Transfer};

impl WatchHub {
    /// Queues the revision `main` for a watcher without encoding it, and advances the watcher. Its stream must have no
    /// transfer.
    pub(super) fn start_transfer(&mut self, key: WatcherKey, main: i64) {
        let Some(watcher) = self.watchers.get(&key) else {
            return;
        };
        let Some(stream) = self.streams.get_mut(&watcher.stream) else {
            return;
        };

        let fragment_bytes = watcher.fragment.then_some(stream.fragment_bytes);
        let selector = watcher.selector.clone();
        let transfer = Transfer::new((key, watcher.id), selector, main, fragment_bytes);
        debug_assert!(stream.transfer.is_none(), "a stream has one transfer");
        stream.transfer = Some(Box::new(transfer));

        self.transfers.push_back(watcher.stream);
        self.advance(key, main + 1);
    }

    /// Reads the page that the first transfer in the queue needs, and passes it to all that need it too.
    pub(super) fn continue_transfers(
        &mut self,
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let (first, from, limit) = loop {
            let Some(id) = self.transfers.pop_front() else {
                return Ok(());
            };
            let Some(stream) = self.streams.get_mut(&id) else {
                continue;
            };

            let piece_bytes = stream.piece_bytes();
            match &mut stream.transfer {
                Some(transfer) if transfer.is_measuring() || piece_bytes > 0 => {
                    break (id, transfer.next, transfer.records_for(piece_bytes));
                }
                // It continues when its client reads.
                Some(transfer) => transfer.is_queued = false,
                None => {}
            }
        };

        let page = history.scan(from, from.main, limit.min(PAGE_RECORDS))?;
        let mut work = ENCODED_BYTES_MAX;
        self.step_transfer(first, &page, &mut work, history)?;

        let last = page.records.last().map(|record| record.revision);
        let is_on_page = |transfer: &Transfer| from <= transfer.next && Some(transfer.next) <= last;
        let mut position = 0;
        for _ in 0..self.transfers.len().min(PAGE_WATCHERS) {
            let Some(id) = self.transfers.get(position).copied().filter(|_| work > 0) else {
                break;
            };

            let transfer = (self.streams.get(&id)).and_then(|stream| stream.transfer.as_deref());
            if transfer.is_some_and(is_on_page) {
                self.transfers.remove(position);
                self.step_transfer(id, &page, &mut work, history)?;
            } else {
                position += 1;
            }
        }

        Ok(())
    }

    /// Continues the transfer of a stream, and puts it at the end of the queue unless it has ended.
    fn step_transfer(
        &mut self,
        id: StreamId,
        page: &HistoryPage,
        work: &mut usize,
        history: &dyn HistoryReader,
    ) -> Result<(), BackendError> {
        let Some(stream) = self.streams.get_mut(&id) else {
            return Ok(());
        };
        let Some(mut transfer) = stream.transfer.take() else {
            return Ok(());
        };

        let piece_bytes = stream.piece_bytes();
        let mut charge = stream.account().charge();
        if !transfer.is_measuring() {
            charge.resize(piece_bytes);
        }

        let has_begun = transfer.has_begun();
        let mut has_ended = false;
        match transfer.step(page, piece_bytes, work, history)? {
            Progress::Reading => {}
            Progress::Piece(mut piece) => {
                if piece.bytes.len() > SMALL_BYTES {
                    charge.resize(piece.bytes.len());
                    piece.bytes = charge.attach_to(piece.bytes);
                }
                self.push_piece(id, &transfer, piece, history.current());
            }
            Progress::Compacted if has_begun => {
                self.interrupt(id);
                return Ok(());
            }
            Progress::Compacted => {
                self.cancel_as_compacted(transfer.watcher, (id, transfer.id), history.compacted());
                has_ended = true;
            }
        }

        let Some(stream) = self.streams.get_mut(&id) else {
            return Ok(());
        };
        if !has_ended && !transfer.is_done() {
            stream.transfer = Some(transfer);
            self.transfers.push_back(id);
            return Ok(());
        }

        stream.end_transfer();
        self.ready_streams.insert(id);
        if stream.has_capacity() {
            self.blocked.mark_ready(id);
        }
        Ok(())
    }

    fn push_piece(&mut self, stream: StreamId, transfer: &Transfer, piece: Piece, revision: i64) {
        let mut frame = WatchFrame {
            body: piece.bytes,
            rest_bytes: piece.rest_bytes,
            ..WatchFrame::default()
        };
        if let Some(fragment) = piece.starts {
            let response = ControlResponse {
                revision,
                id: transfer.id,
                ..ControlResponse::default()
            };
            frame.head = self.head(&response, fragment.fragment);
            frame.events = fragment.events;

            if let Some(watcher) = self.watchers.get_mut(&transfer.watcher) {
                watcher.is_idle = false;
                watcher.last_queued_revision = transfer.next.main;
                watcher.events += fragment.events as u64;
            }
        }

        let events = BufferedEvents {
            watcher: transfer.watcher,
            first: transfer.next.main,
        };
        self.push(stream, frame, Some(events));
    }

    /// Ends a stream in the middle of a revision. Its client watches again, and then learns of the compaction.
    fn interrupt(&mut self, id: StreamId) {
        self.remove_watchers(id);
        if let Some(stream) = self.streams.get_mut(&id) {
            stream.interrupt();
        }
        self.ready_streams.insert(id);
    }

    /// Returns `true` if a compaction at the main revision `at` would remove records that a transfer has yet to send.
    #[must_use]
    pub fn has_transfer_hit_by(&self, at: i64) -> bool {
        let mut transfers = self.streams.values().flat_map(|stream| &stream.transfer);
        transfers.any(|transfer| transfer.is_hit_by(at))
    }

    /// Returns `true` if a stream has ended in the middle of a revision, because a compaction has removed the rest.
    #[must_use]
    pub fn is_interrupted(&self, stream: StreamId) -> bool {
        (self.streams.get(&stream)).is_some_and(StreamBuffer::is_interrupted)
    }
}
