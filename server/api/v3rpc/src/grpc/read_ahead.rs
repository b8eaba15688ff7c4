//! Requests that a client sends on a stream faster than the call takes them, as when it does not read the responses.
//!
//! HTTP/2 would buffer them outside the pool, at hundreds of bytes for each small one. They are therefore moved to a buffer
//! that is charged, and the stream is reset when its client may have no more.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll};

use bytes::Bytes;
use futures_util::stream::{self, StreamExt as _};
use kvorum_core::buffers::{Backlog, Need};

use crate::connection::calls::Watchdog;
use crate::connection::info::ConnectionInfo;
use crate::error::Status;
use crate::grpc::message_stream::RequestBody;
use crate::limits::small_calls::ESSENTIAL_BYTES;

/// Size up to which small requests are joined, in bytes.
const CHUNK_BYTES: usize = 4096;
/// What a stream is charged for anyway, in bytes.
const FREE_BYTES: usize = 1024;

struct ReadAhead {
    body: RequestBody,
    chunks: VecDeque<Vec<u8>>,
    memory: Backlog,
    /// True if the call has just found the body empty.
    is_drained: bool,
    /// Set once the body has ended.
    end: Option<Result<(), Status>>,
}

/// Returns `body`, of which the watchdog of the current call reads whatever the call leaves.
pub(crate) fn charged(body: RequestBody, info: &ConnectionInfo) -> RequestBody {
    if !info.calls.has_watchdogs() {
        // Over HTTP/1, the requests stay in the socket.
        return body;
    }

    let shared = Rc::new(RefCell::new(ReadAhead {
        body,
        chunks: VecDeque::new(),
        memory: Backlog::new(info.limiter.memory.read_ahead_buffers(), FREE_BYTES),
        is_drained: false,
        end: None,
    }));

    let watched = Rc::downgrade(&shared);
    let overflow = poll_fn(move |task| match watched.upgrade() {
        Some(read_ahead) => read_ahead.borrow_mut().poll_overflow(task),
        None => Poll::Pending,
    });
    info.calls.reset_after(Watchdog::Message, overflow);

    let chunks = stream::poll_fn(move |task| shared.borrow_mut().poll_next(task));
    RequestBody::Gateway(chunks.boxed_local(), None)
}

impl ReadAhead {
    fn poll_next(&mut self, task: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if let Some(chunk) = self.chunks.pop_front() {
            self.memory.remove(chunk.len());
            return Poll::Ready(Some(Ok(chunk.into())));
        }

        match &self.end {
            Some(end) => Poll::Ready(end.clone().err().map(Err)),
            None => {
                let polled = self.body.poll_data(task);
                self.is_drained = polled.is_pending();
                if matches!(polled, Poll::Ready(None)) {
                    self.end = Some(Ok(()));
                }
                polled
            }
        }
    }

    fn admit(&mut self, bytes: usize) -> bool {
        if self.memory.account().held_bytes() + bytes > ESSENTIAL_BYTES {
            return self.memory.try_add(bytes, Need::Ahead);
        }
        self.memory.add(bytes);
        true
    }

    /// Reads what has arrived. Ready if the client may not have that.
    fn poll_overflow(&mut self, task: &mut Context<'_>) -> Poll<()> {
        if std::mem::take(&mut self.is_drained) {
            return Poll::Pending;
        }

        while self.end.is_none()
            && let Poll::Ready(received) = self.body.poll_data(task)
        {
            match received {
                Some(Ok(bytes)) if !self.admit(bytes.len()) => {
                    tracing::debug!("client sends too many requests ahead; resetting stream");
                    return Poll::Ready(());
                }
                Some(Ok(bytes)) => match self.chunks.back_mut() {
                    Some(last) if last.len() + bytes.len() <= CHUNK_BYTES => {
                        last.extend_from_slice(&bytes)
                    }
                    _ => self.chunks.push_back(bytes.to_vec()),
                },
                Some(Err(status)) => self.end = Some(Err(status)),
                None => self.end = Some(Ok(())),
            }
        }

        Poll::Pending
    }
}
