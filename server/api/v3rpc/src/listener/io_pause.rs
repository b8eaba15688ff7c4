//! A pause that lasts until the runtime has polled its sockets, however often the task is woken meanwhile.
//!
//! The runtime polls them only when it is idle, or after 61 tasks. A connection that sends a large response wakes itself
//! with every chunk, so it would send megabytes before another client's request is even noticed.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Wake, Waker};

pub(super) struct IoPause {
    is_over: AtomicBool,
    task: Waker,
}

impl IoPause {
    /// Starts the pause. The task is woken at its end.
    pub(super) fn start(task: &Context<'_>) -> Arc<Self> {
        let pause = Arc::new(Self {
            is_over: AtomicBool::new(false),
            task: task.waker().clone(),
        });

        let waker = Waker::from(pause.clone());
        if pin!(tokio::task::yield_now())
            .poll(&mut Context::from_waker(&waker))
            .is_ready()
        {
            waker.wake();
        }
        pause
    }

    pub(super) fn is_over(&self) -> bool {
        self.is_over.load(Ordering::Acquire)
    }
}

impl Wake for IoPause {
    fn wake(self: Arc<Self>) {
        self.is_over.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::io::Write as _;
    use std::os::unix::net::UnixStream;
    use std::task::Poll;

    use super::*;

    /// Tokio does not promise this behavior of `yield_now`.
    #[tokio::test]
    async fn ends_after_sockets_are_polled() {
        let (mut client, server) = UnixStream::pair().expect("a socket pair");
        server.set_nonblocking(true).expect("a valid socket");
        let server = tokio::net::UnixStream::from_std(server).expect("a valid socket");
        client.write_all(b"request").expect("the buffer is empty");

        let mut pause = None;
        let paused = tokio::spawn(poll_fn(move |task| {
            if pause.get_or_insert_with(|| IoPause::start(task)).is_over() {
                return Poll::Ready(server.poll_read_ready(task).is_ready());
            }
            task.waker().wake_by_ref();
            Poll::Pending
        }));
        assert!(paused.await.expect("no panic"));
    }
}
