//! Tasks that outlive their call, such as deleting the key of an abandoned lock request.

use tokio_util::{sync::CancellationToken, task::TaskTracker};

use crate::error::Status;
use crate::shutdown::ShutdownSignal;

/// Detached tasks of one I/O thread.
#[derive(Clone)]
pub(crate) struct DetachedTasks {
    tasks: TaskTracker,
    stop: ShutdownSignal,
}

/// Cancellation signal of a call.
pub(crate) struct Cancellation {
    token: CancellationToken,
    stop: ShutdownSignal,
}

impl Cancellation {
    /// Waits until the client has canceled the call or the listener stops.
    pub(crate) async fn cancelled(&mut self) -> Status {
        tokio::select! {
            () = self.token.cancelled() => Status::canceled(),
            () = self.stop.wait() => kvorum_core::Error::Stopped.into(),
        }
    }
}

impl DetachedTasks {
    /// Creates an empty set of tasks, which are canceled by `stop`.
    pub(crate) fn new(stop: ShutdownSignal) -> Self {
        let tasks = TaskTracker::new();
        Self { tasks, stop }
    }

    /// Spawns `work` as a task and waits for its result. If this future is dropped, the task continues and is notified
    /// through its [`Cancellation`].
    pub(crate) async fn run<T, F>(&self, work: impl FnOnce(Cancellation) -> F) -> Result<T, Status>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let call = CancellationToken::new();
        let cancellation = Cancellation {
            token: call.clone(),
            stop: self.stop.clone(),
        };
        let _call = call.drop_guard();
        let result = self.tasks.spawn(work(cancellation)).await;
        result.unwrap_or_else(|_| Err(kvorum_core::Error::Stopped.into()))
    }

    /// Waits for all tasks.
    pub(crate) async fn join_all(&self) {
        self.tasks.close();
        self.tasks.wait().await;
    }
}

#[cfg(test)]
mod tests {
    use std::sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    };

    use super::*;

    #[tokio::test]
    async fn task_outlives_canceled_call() {
        let (_sender, stop) = ShutdownSignal::new();
        let tasks = DetachedTasks::new(stop);
        let cleaned = Arc::new(AtomicBool::new(false));
        let in_task = Arc::clone(&cleaned);
        let mut call = Box::pin(tasks.run(|mut cancellation| async move {
            let status = cancellation.cancelled().await;
            in_task.store(true, Ordering::SeqCst);
            Err::<(), _>(status)
        }));
        tokio::select! {
            biased;
            _ = &mut call => panic!("the call was not canceled yet"),
            () = tokio::task::yield_now() => {}
        }
        drop(call);
        tasks.join_all().await;
        assert!(cleaned.load(Ordering::SeqCst));
    }

    #[tokio::test]
    async fn returns_task_result() {
        let (sender, stop) = ShutdownSignal::new();
        let tasks = DetachedTasks::new(stop);
        assert_eq!(tasks.run(|_| async { Ok(7) }).await, Ok(7));
        sender.send_replace(true);
        let wait_for_end = |mut cancellation: Cancellation| async move {
            Err::<(), _>(cancellation.cancelled().await)
        };
        let stopped = tasks.run(wait_for_end).await.expect_err("stopped");
        assert_eq!(stopped.message, "etcdserver: server stopped");
    }
}
