//! Timeout for a connection that makes no progress.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Instant, Sleep, sleep};

/// Fails an operation once neither direction has made progress for a time. Separate timeouts would not do: a read waits
/// for the response during the whole upload.
pub(crate) struct ProgressTimeout<S> {
    stream: S,
    limit: Duration,
    deadline: Pin<Box<Sleep>>,
}

impl<S> ProgressTimeout<S> {
    pub(crate) fn new(stream: S, limit: Duration) -> Self {
        Self {
            stream,
            limit,
            deadline: Box::pin(sleep(limit)),
        }
    }

    fn watch<T>(
        &mut self,
        cx: &mut Context<'_>,
        polled: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if polled.is_ready() {
            self.deadline.as_mut().reset(Instant::now() + self.limit);
            return polled;
        }

        ready!(self.deadline.as_mut().poll(cx));
        let message = format!("no progress for {} s", self.limit.as_secs());
        Poll::Ready(Err(io::Error::new(io::ErrorKind::TimedOut, message)))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ProgressTimeout<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let polled = Pin::new(&mut self.stream).poll_read(cx, buffer);
        self.watch(cx, polled)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ProgressTimeout<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let polled = Pin::new(&mut self.stream).poll_write(cx, bytes);
        self.watch(cx, polled)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn slow_upload_keeps_the_pending_read_alive() {
        const LIMIT: Duration = Duration::from_secs(10);
        let (near, mut far) = tokio::io::duplex(1);
        let (mut reader, mut writer) = tokio::io::split(ProgressTimeout::new(near, LIMIT));
        let start = Instant::now();

        let drain = async {
            for _ in 0..100 {
                sleep(LIMIT / 2).await;
                far.read_u8().await.expect("is open");
            }
        };
        let (read, written, ()) =
            tokio::join!(reader.read_u8(), writer.write_all(&[0; 100]), drain);

        written.expect("made progress");
        assert_eq!(
            read.expect_err("no response").kind(),
            io::ErrorKind::TimedOut
        );
        assert!(start.elapsed() > 50 * LIMIT);
    }
}
