//! Charges a client for what TLS buffers while the client does not read.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use kvorum_core::buffers::{BufferAccount, BufferCharge, Need};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Most that rustls takes in one write, in bytes.
const TLS_BUFFER_BYTES: usize = 64 * 1024;
/// Size of the writes for a client without room, in bytes.
const SMALL_WRITE_BYTES: usize = 4 * 1024;

/// Socket that takes a write only after the previous one has been flushed.
pub(crate) struct ChargedWrites<S> {
    socket: S,
    /// Size of the last write, until it has been flushed.
    charge: BufferCharge,
    needs_flush: bool,
}

impl<S: AsyncWrite + Unpin> ChargedWrites<S> {
    pub(crate) fn new(socket: S, account: &Arc<BufferAccount>) -> Self {
        Self {
            socket,
            charge: account.charge(),
            needs_flush: false,
        }
    }

    fn poll_flush_last(&mut self, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.needs_flush {
            ready!(Pin::new(&mut self.socket).poll_flush(task))?;
            self.needs_flush = false;
            self.charge.resize(0);
        }
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ChargedWrites<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        task: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(task, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ChargedWrites<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(task, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        task: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        ready!(this.poll_flush_last(task))?;

        let is_small = parts.iter().map(|part| part.len()).sum::<usize>() <= SMALL_WRITE_BYTES;
        let fits = is_small || this.charge.account().room_bytes(Need::Ahead) >= TLS_BUFFER_BYTES;
        let socket = Pin::new(&mut this.socket);
        let count = ready!(match parts.iter().find(|part| !part.is_empty()) {
            Some(first) if !fits =>
                socket.poll_write(task, &first[..first.len().min(SMALL_WRITE_BYTES)]),
            Some(only) if parts.len() == 1 => socket.poll_write(task, only),
            _ => socket.poll_write_vectored(task, parts),
        })?;

        this.needs_flush = true;
        if this.poll_flush_last(task)?.is_pending() {
            this.charge.resize(count);
        }
        Poll::Ready(Ok(count))
    }

    fn is_write_vectored(&self) -> bool {
        self.socket.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.needs_flush = true;
        self.poll_flush_last(task)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(task)
    }
}
