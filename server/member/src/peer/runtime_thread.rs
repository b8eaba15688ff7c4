//! Thread with a tokio runtime of its own.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// Time limit for blocking work at the end.
const STOP: Duration = Duration::from_millis(200);

/// Runs tasks until it is dropped.
pub(super) struct RuntimeThread {
    pub(super) handle: Handle,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl RuntimeThread {
    /// Starts a thread of this name.
    ///
    /// # Errors
    /// The system gives no thread.
    pub(super) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread()
            .enable_all()
            .max_blocking_threads(8)
            .thread_name(format!("{name}-disk"))
            .build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();

        let run = move || {
            // Also ends if the sender is dropped.
            let _ = runtime.block_on(stopped);
            runtime.shutdown_timeout(STOP);
        };
        let thread = std::thread::Builder::new().name(name.into()).spawn(run)?;

        Ok(Self {
            handle,
            stop: Some(stop),
            thread: Some(thread),
        })
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        drop(self.stop.take());
        // One of its own tasks may drop it; the thread then ends by itself.
        if let Some(thread) = self.thread.take()
            && thread.thread().id() != std::thread::current().id()
            && thread.join().is_err()
        {
            tracing::error!("a thread of the peer transport ended in a panic");
        }
    }
}
