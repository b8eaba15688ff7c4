//! Backpressure: reads from a client whose calls are near its share of the memory are throttled, so that further requests
//! wait in the client's own buffers.
//!
//! Reading never stops, as running calls may need the client's window updates to finish.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use crate::limits::small_calls::SmallCalls;

/// Pause after each read while the client's calls are near its share of the memory.
const PAUSE: Duration = Duration::from_millis(20);

/// Connection whose reads are throttled while its client has many calls.
pub(crate) struct PacedReads<S> {
    socket: S,
    calls: SmallCalls,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<S> PacedReads<S> {
    pub(crate) const fn new(socket: S, calls: SmallCalls) -> Self {
        Self {
            socket,
            calls,
            pause: None,
        }
    }
}

/// Lets `read` fill at most `bytes_max` of the buffer.
pub(crate) fn read_at_most(
    bytes_max: usize,
    buffer: &mut ReadBuf<'_>,
    read: impl FnOnce(&mut ReadBuf<'_>) -> Poll<io::Result<()>>,
) -> Poll<io::Result<()>> {
    if bytes_max >= buffer.remaining() {
        return read(buffer);
    }

    let mut part = ReadBuf::new(buffer.initialize_unfilled_to(bytes_max));
    let polled = read(&mut part);
    let count = part.filled().len();
    buffer.advance(count);
    polled
}

impl<S: AsyncRead + Unpin> AsyncRead for PacedReads<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if let Some(pause) = &mut self.pause {
            ready!(pause.as_mut().poll(cx));
            self.pause = None;
        }

        let bytes_max = self.calls.readable_bytes();
        let socket = Pin::new(&mut self.socket);
        ready!(read_at_most(bytes_max, buffer, |part| socket.poll_read(cx, part)))?;

        if self.calls.is_congested() {
            self.pause = Some(Box::pin(sleep(PAUSE)));
        }

        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PacedReads<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.socket).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(cx)
    }
}
