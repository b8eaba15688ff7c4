//! Socket wrapper that combines all writes of one poll of a connection into one system call.
//!
//! The h2 crate flushes each DATA frame of 256 bytes or more separately, which costs a system call per response. Here
//! `poll_flush` does nothing; the connection calls [`CoalescingIo::poll_flush_buffer`] once at the end of each poll.
//!
//! The connections of a thread share one buffer. A connection keeps its own, and is charged for it, only while its client
//! does not read.

use std::{
    cell::{Cell, RefCell},
    io,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use kvorum_core::buffers::{BufferAccount, BufferCharge, Need};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::limits::paced_reads::read_at_most;
use crate::listener::authority_filter::AuthorityFilter;
use crate::listener::frame_budget::FrameBudget;
use crate::listener::frame_monitor::{FrameMonitor, HeaderBlocks};

/// Buffered bytes from which a write first waits for the socket. Bounds the buffer for slow readers.
const HIGH_WATER_BYTES: usize = 256 * 1024;
/// Replaces `HIGH_WATER_BYTES` for a client without room.
const LOW_WATER_BYTES: usize = 4 * 1024;
/// Size of one read while authorities are replaced.
const FILTERED_READ_BYTES: usize = 4 * 1024;
/// Bytes that are read from a client that has left the buffer full. h2 would keep a response for each further request.
const UNANSWERED_BYTES_MAX: usize = 32 * 1024;

thread_local! {
    /// Empty buffer for the next connection that writes.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// Socket shared between h2, which writes, and the connection, which flushes.
pub(crate) struct CoalescingIo<S>(Rc<RefCell<Inner<S>>>);

impl<S> Clone for CoalescingIo<S> {
    fn clone(&self) -> Self {
        Self(Rc::clone(&self.0))
    }
}

struct Inner<S> {
    socket: S,
    /// Bytes read to detect the protocol.
    read_ahead: Bytes,
    out: Vec<u8>,
    sent: usize,
    /// Bytes written to the socket since the last `take_written`.
    written: usize,
    /// True if the socket, which may be TLS, has buffered bytes that need a flush.
    needs_flush: bool,
    /// Memory of `out` while it waits for the socket.
    charge: BufferCharge,
    /// Bytes read since a write has found the buffer full; `None` if none has.
    unanswered_bytes: Option<usize>,
    /// `None` once the client is known to send valid authorities.
    filter: Option<Box<AuthorityFilter>>,
    monitor: FrameMonitor,
    frames: FrameBudget,
    /// Bytes that may still be read in this pass.
    readable: usize,
    /// True if reading has stopped because `readable` was exhausted.
    has_stopped: bool,
}

impl<S: AsyncRead + AsyncWrite + Unpin> CoalescingIo<S> {
    /// Wraps a socket from which `read_ahead` has already been read.
    pub(crate) fn new(socket: S, read_ahead: Bytes, account: &Arc<BufferAccount>) -> Self {
        Self(Rc::new(RefCell::new(Inner {
            socket,
            read_ahead,
            out: Vec::new(),
            sent: 0,
            written: 0,
            needs_flush: false,
            charge: account.charge(),
            unanswered_bytes: None,
            filter: Some(Box::default()),
            monitor: FrameMonitor::default(),
            frames: FrameBudget::new(account),
            readable: usize::MAX,
            has_stopped: false,
        })))
    }

    /// Writes the buffer to the socket. Ready once the operating system has taken all of it.
    pub(crate) fn poll_flush_buffer(&self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.borrow_mut().poll_drain(task)
    }

    #[cfg(test)]
    pub(crate) fn is_filtering(&self) -> bool {
        self.0.borrow().filter.is_some()
    }

    /// Sets the read budget for this pass.
    pub(crate) fn allow_reading(&self, bytes: usize) {
        let mut inner = self.0.borrow_mut();
        inner.readable = bytes;
        inner.frames.start_pass();
        inner.has_stopped = false;
    }

    /// Returns `true` if reading stopped because the read budget was exhausted.
    pub(crate) fn has_stopped_reading(&self) -> bool {
        self.0.borrow().has_stopped
    }

    /// Returns `true` if the client has sent something since the last call.
    pub(crate) fn take_received(&self) -> bool {
        self.0.borrow_mut().monitor.take_received()
    }

    /// Returns the bytes written to the socket since the last call.
    pub(crate) fn take_written(&self) -> usize {
        std::mem::take(&mut self.0.borrow_mut().written)
    }

    /// Sends a ping with the next flush. Returns `false` if that is impossible, because another frame is unfinished.
    pub(crate) fn ping(&self) -> bool {
        let mut inner = self.0.borrow_mut();
        let Some(frame) = inner.monitor.ping() else {
            return false;
        };

        inner.out.extend_from_slice(&frame);
        true
    }

    /// Returns what decides the memory of the client's headers.
    pub(crate) fn header_blocks(&self) -> HeaderBlocks {
        self.0.borrow().monitor.header_blocks()
    }

    /// Returns `true` once the client has acknowledged a graceful shutdown, and all frames since have been written.
    pub(crate) fn has_flushed_final_goaway(&self) -> bool {
        let inner = self.0.borrow();
        inner.monitor.has_sent_final_goaway() && inner.out.is_empty()
    }
}

impl<S: AsyncRead + Unpin> Inner<S> {
    fn poll_read(
        &mut self,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let Some(filter) = &mut self.filter else {
            let before = buffer.filled().len();
            let polled = Pin::new(&mut self.socket).poll_read(task, buffer);
            let read = buffer.filled().get(before..).unwrap_or_default();
            self.monitor.record_received(read);
            return polled;
        };

        while filter.out.is_empty() {
            let mut chunk = [0; FILTERED_READ_BYTES];
            let mut read = ReadBuf::new(&mut chunk);
            ready!(Pin::new(&mut self.socket).poll_read(task, &mut read))?;
            if read.filled().is_empty() {
                filter.finish();
                break;
            }
            self.monitor.record_received(read.filled());
            filter.feed(read.filled());
        }

        let count = filter.out.len().min(buffer.remaining());
        buffer.put_slice(filter.out.get(..count).unwrap_or_default());
        filter.out.drain(..count);
        if filter.is_finished && filter.out.is_empty() {
            self.filter = None;
        }

        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> Inner<S> {
    fn unsent_bytes(&self) -> usize {
        self.out.len() - self.sent
    }

    fn push(&mut self, bytes: &[u8]) {
        let start = self.out.len();
        self.out.extend_from_slice(bytes);
        self.monitor.prepare_sending(&mut self.out[start..]);
    }

    fn poll_drain(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.out.get(self.sent..)
            && !rest.is_empty()
        {
            let Poll::Ready(count) = Pin::new(&mut self.socket).poll_write(task, rest)? else {
                if self.out.capacity() > 3 * self.unsent_bytes() {
                    self.replace_buffer(self.out[self.sent..].to_vec());
                }
                self.charge.resize(self.out.capacity());
                return Poll::Pending;
            };
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }

            self.sent += count;
            self.written += count;
            self.needs_flush = true;
            if self.unanswered_bytes.take() >= Some(UNANSWERED_BYTES_MAX) {
                // Reading has stopped without a waker.
                task.waker().wake_by_ref();
            }
        }

        if !self.out.is_empty() {
            self.replace_buffer(Vec::new());
            self.charge.resize(0);
        }
        if self.needs_flush {
            ready!(Pin::new(&mut self.socket).poll_flush(task))?;
            self.needs_flush = false;
        }

        Poll::Ready(Ok(()))
    }

    /// Leaves the buffer to the thread, unless that has a larger one.
    fn replace_buffer(&mut self, unsent: Vec<u8>) {
        let mut used = std::mem::replace(&mut self.out, unsent);
        self.sent = 0;
        used.clear();
        SPARE.set(std::cmp::max_by_key(SPARE.take(), used, Vec::capacity));
    }

    fn is_full(&self) -> bool {
        let bytes = self.unsent_bytes();
        let has_room = || self.charge.account().room_bytes(Need::Ahead) >= 2 * bytes;
        bytes >= HIGH_WATER_BYTES || bytes >= LOW_WATER_BYTES && !has_room()
    }

    /// Waits for the socket if the buffer is full. Unsent bytes move to the start of the buffer.
    fn poll_capacity(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_full() && self.poll_drain(task)?.is_pending() {
            if self.is_full() {
                self.unanswered_bytes.get_or_insert(0);
                return Poll::Pending;
            }
            self.out.drain(..self.sent);
            self.sent = 0;
        }

        if self.out.capacity() == 0 {
            self.out = SPARE.take();
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for CoalescingIo<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        if !inner.read_ahead.is_empty() {
            let count = inner.read_ahead.len().min(buffer.remaining());
            buffer.put_slice(&inner.read_ahead.split_to(count));
            return Poll::Ready(Ok(()));
        }
        if inner.unanswered_bytes >= Some(UNANSWERED_BYTES_MAX) {
            return Poll::Pending;
        }

        let new_bytes = inner.frames.readable_bytes();
        if inner.readable == 0 || new_bytes == 0 {
            // The connection polls again, without being woken.
            inner.has_stopped = true;
            return Poll::Pending;
        }

        let before = buffer.filled().len();
        let bytes_max = inner.monitor.missing_bytes() + new_bytes;
        let polled = read_at_most(bytes_max, buffer, |part| inner.poll_read(task, part));
        let frames = inner.monitor.take_frames();
        inner.frames.count(frames);

        let count = buffer.filled().len() - before;
        inner.readable = inner.readable.saturating_sub(count);
        if let Some(bytes) = &mut inner.unanswered_bytes {
            *bytes += count;
        }
        polled
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for CoalescingIo<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.borrow_mut();
        ready!(inner.poll_capacity(task))?;
        inner.push(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        chunks: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut inner = self.0.borrow_mut();
        ready!(inner.poll_capacity(task))?;
        let mut count = 0;
        for chunk in chunks {
            inner.push(chunk);
            count += chunk.len();
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    /// Does nothing: the connection flushes at the end of its poll.
    fn poll_flush(self: Pin<&mut Self>, _task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut inner = self.0.borrow_mut();
        ready!(inner.poll_drain(task))?;
        Pin::new(&mut inner.socket).poll_shutdown(task)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Counts writes and accepts at most `capacity` bytes.
    struct Socket {
        writes: usize,
        capacity: usize,
        written: Vec<u8>,
    }

    impl AsyncRead for Socket {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            buffer: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            buffer.put_slice(b"rest");
            Poll::Ready(Ok(()))
        }
    }

    impl AsyncWrite for Socket {
        fn poll_write(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            let count = bytes.len().min(self.capacity);
            if count == 0 {
                return Poll::Pending;
            }
            self.capacity -= count;
            self.writes += 1;
            self.written.extend_from_slice(&bytes[..count]);
            Poll::Ready(Ok(count))
        }
        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    fn socket(capacity: usize) -> CoalescingIo<Socket> {
        CoalescingIo::new(
            Socket {
                writes: 0,
                capacity,
                written: Vec::new(),
            },
            Bytes::from_static(b"PRI "),
            &BufferAccount::unlimited(),
        )
    }

    fn drain(io: &CoalescingIo<Socket>) -> Poll<io::Result<()>> {
        io.poll_flush_buffer(&mut Context::from_waker(Waker::noop()))
    }

    #[tokio::test]
    async fn coalesces_frames_into_one_write() {
        let mut io = socket(usize::MAX);
        for frame in 0..100_u8 {
            io.write_all(&[frame; 300]).await.expect("writable");
            io.flush().await.expect("deferred");
        }

        assert_eq!(io.0.borrow().socket.writes, 0);
        assert!(drain(&io).is_ready());
        assert_eq!(io.0.borrow().socket.writes, 1);
        assert_eq!(io.0.borrow().socket.written.len(), 30_000);
        assert!(drain(&io).is_ready());
        assert_eq!(io.0.borrow().socket.writes, 1);
    }

    #[test]
    fn full_socket_applies_backpressure_without_loss() {
        let mut io = socket(1000);
        let task = &mut Context::from_waker(Waker::noop());
        let mut accepted = Vec::new();
        for chunk in 0_u8.. {
            match Pin::new(&mut io).poll_write(task, &[chunk; 10_000]) {
                Poll::Ready(result) => {
                    assert_eq!(result.expect("no error"), 10_000);
                    accepted.extend_from_slice(&[chunk; 10_000]);
                }
                Poll::Pending => break,
            }
        }

        assert!(accepted.len() < HIGH_WATER_BYTES + 20_000, "bounded");
        assert!(drain(&io).is_pending());
        io.0.borrow_mut().socket.capacity = usize::MAX;
        assert!(drain(&io).is_ready());
        assert_eq!(io.0.borrow().socket.written, accepted);
    }

    #[test]
    fn buffer_is_charged_while_the_client_does_not_read() {
        let mut io = socket(150_000);
        let task = &mut Context::from_waker(Waker::noop());
        let account = Arc::clone(io.0.borrow().charge.account());
        assert!(Pin::new(&mut io).poll_write(task, &[0; 200_000]).is_ready());
        assert!(drain(&io).is_pending());
        assert_eq!(account.held_bytes(), 50_000);

        io.0.borrow_mut().socket.capacity = usize::MAX;
        assert!(drain(&io).is_ready());
        assert_eq!((account.held_bytes(), io.0.borrow().out.capacity()), (0, 0));
    }

    #[tokio::test]
    async fn read_ahead_comes_first() {
        let mut io = socket(0);
        let mut seen = [0; 8];
        io.read_exact(&mut seen).await.expect("readable");
        assert_eq!(&seen, b"PRI rest");
    }
}
