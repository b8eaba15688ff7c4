//! Backpressure: reads from a client whose queue is filling up are throttled, so that further requests wait in the
//! client's own buffers.
//!
//! Reading never stops, as running calls may need the client's window updates to finish.

use std::{
    io,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use tokio::{
    io::{AsyncRead, AsyncWrite, ReadBuf},
    time::{Sleep, sleep},
};

use crate::limits::client::ClientLimiter;

/// Pause after each read while the client's queue is more than half full.
const PAUSE: Duration = Duration::from_millis(20);

/// Connection whose reads are throttled while its client's queue is congested.
pub(crate) struct PacedReads<S> {
    socket: S,
    limiter: Arc<ClientLimiter>,
    pause: Option<Pin<Box<Sleep>>>,
}

impl<S> PacedReads<S> {
    pub(crate) const fn new(socket: S, limiter: Arc<ClientLimiter>) -> Self {
        Self {
            socket,
            limiter,
            pause: None,
        }
    }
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

        ready!(Pin::new(&mut self.socket).poll_read(cx, buffer))?;
        if self.limiter.is_congested() {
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
