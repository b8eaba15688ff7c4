//! Calls of one HTTP/2 connection. hyper passes each call to an executor; this executor runs them in the connection's
//! task, so that all responses of one pass are sent in one write.

use std::{
    cell::{Cell, RefCell},
    fmt,
    pin::Pin,
    rc::Rc,
    task::{Context, Poll},
};

use futures_util::{
    FutureExt as _,
    stream::{FuturesUnordered, StreamExt as _},
};
use hyper::rt::Executor;

use crate::limits::backlog::BacklogItem;

type BoxedFuture = Pin<Box<dyn Future<Output = ()>>>;

/// Number of polls of open calls after which [`OpenCalls::poll_ended`] returns, even if more calls have been woken.
const BATCH_POLLS_MAX: usize = 64;

/// Executor for hyper.
#[derive(Clone, Default)]
pub(crate) struct CallExecutor(Rc<Shared>);

#[derive(Default)]
struct Shared {
    /// Calls that hyper has started since the last pass.
    started: RefCell<Vec<Call>>,
    /// New watchdogs of the call that is being polled, one slot for each [`Watchdog`].
    watchdogs: [Cell<Option<BoxedFuture>>; 2],
    /// True if there are [`OpenCalls`]. Without them, as over HTTP/1, watchdogs are never polled.
    has_calls: Cell<bool>,
    /// Number of times that a call was polled in the current [`OpenCalls::poll_ended`].
    polls: Cell<usize>,
}

/// Reason for which a watchdog ends a call.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Watchdog {
    /// The call as a whole has taken too long.
    Call,
    /// The client sends more requests ahead than it may have.
    Message,
}

impl fmt::Debug for CallExecutor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("CallExecutor").finish_non_exhaustive()
    }
}

impl<F: Future<Output = ()> + 'static> Executor<F> for CallExecutor {
    fn execute(&self, call: F) {
        let call = self.call(call);
        self.0.started.borrow_mut().push(call);
    }
}

impl CallExecutor {
    fn call(&self, future: impl Future<Output = ()> + 'static) -> Call {
        Call {
            future: Box::pin(future),
            watchdogs: [None, None],
            shared: Rc::clone(&self.0),
        }
    }

    /// Returns `true` if watchdogs are polled.
    pub(crate) fn has_watchdogs(&self) -> bool {
        self.0.has_calls.get()
    }

    /// Resets the stream of the call that is being polled once `watchdog` is ready, even if the call waits for its
    /// client. Replaces an earlier watchdog of the same kind.
    pub(crate) fn reset_after(&self, kind: Watchdog, watchdog: impl Future<Output = ()> + 'static) {
        let [call, message] = &self.0.watchdogs;
        let slot = match kind {
            Watchdog::Call => call,
            Watchdog::Message => message,
        };
        slot.set(Some(Box::pin(watchdog)));
    }
}

/// One call, from the request to the last byte of the response. Dropping it resets its stream.
struct Call {
    future: BoxedFuture,
    watchdogs: [Option<BoxedFuture>; 2],
    shared: Rc<Shared>,
}

impl Future for Call {
    type Output = ();

    fn poll(self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<()> {
        let this = self.get_mut();
        this.shared.polls.update(|polls| polls + 1);
        let polled = this.future.as_mut().poll(task);
        for (watchdog, new) in this.watchdogs.iter_mut().zip(&this.shared.watchdogs) {
            if let Some(new) = new.take() {
                *watchdog = Some(new);
            }
        }

        let mut watchdogs = this.watchdogs.iter_mut().flatten();
        if polled.is_pending() && watchdogs.any(|watchdog| watchdog.as_mut().poll(task).is_ready())
        {
            return Poll::Ready(());
        }

        polled
    }
}

/// Counts a call until it is dropped.
#[derive(Debug)]
pub(crate) struct OpenCall {
    calls: Rc<Cell<usize>>,
    /// Memory of the call, without its messages. A clone has none.
    _memory: Option<BacklogItem>,
}

impl OpenCall {
    /// Increments `calls`.
    pub(crate) fn new(calls: &Rc<Cell<usize>>, memory: Option<BacklogItem>) -> Self {
        calls.set(calls.get() + 1);
        Self {
            calls: Rc::clone(calls),
            _memory: memory,
        }
    }
}

impl Clone for OpenCall {
    fn clone(&self) -> Self {
        Self::new(&self.calls, None)
    }
}

impl Drop for OpenCall {
    fn drop(&mut self) {
        self.calls.set(self.calls.get().saturating_sub(1));
    }
}

/// All calls of a connection.
pub(crate) struct OpenCalls {
    executor: CallExecutor,
    /// The calls, plus one placeholder that is never ready. `FuturesUnordered` wakes its own task once it has polled
    /// all its futures, so without the placeholder a connection with a single call would be polled twice per event.
    calls: FuturesUnordered<Call>,
}

impl Default for OpenCalls {
    fn default() -> Self {
        let executor = CallExecutor::default();
        executor.0.has_calls.set(true);
        let calls = FuturesUnordered::from_iter([executor.call(std::future::pending())]);
        Self { executor, calls }
    }
}

impl OpenCalls {
    /// Returns the executor for hyper.
    pub(crate) const fn executor(&self) -> &CallExecutor {
        &self.executor
    }

    /// Returns the number of open calls.
    pub(crate) fn len(&self) -> usize {
        self.calls.len().saturating_sub(1)
    }

    /// Polls the calls that have been woken. Ready once one of them has ended.
    pub(crate) fn poll_ended(&mut self, task: &mut Context<'_>) -> Poll<()> {
        let polls = &self.executor.0.polls;
        polls.set(0);

        // h2 wakes a stream whenever it sends a message. `FuturesUnordered` takes that for a request to yield, and
        // returns after two such streams. Without this loop, each pair of messages would get a write of its own.
        loop {
            let before = polls.get();
            if let Poll::Ready(Some(())) = self.calls.poll_next_unpin(task) {
                return Poll::Ready(());
            }

            if polls.get() == before || polls.get() >= self.len().min(BATCH_POLLS_MAX) {
                return Poll::Pending;
            }
        }
    }

    /// Adopts the calls that hyper has started, and returns their number. Polls the first `polled_max` immediately:
    /// most reads complete on the first poll and never enter the set.
    pub(crate) fn take_started(&mut self, polled_max: usize, task: &mut Context<'_>) -> usize {
        let mut started = self.executor.0.started.take();
        let count = started.len();
        for (index, mut call) in started.drain(..).enumerate() {
            if index >= polled_max || call.poll_unpin(task).is_pending() {
                self.calls.push(call);
            }
        }

        let mut next = self.executor.0.started.borrow_mut();
        if next.is_empty() {
            // Reuse the allocation.
            *next = started;
        }

        count
    }

    /// Drops the calls that hyper has started. They hold an `Rc` to the list that contains them and would leak
    /// otherwise.
    pub(crate) fn drop_started(&self) {
        drop(self.executor.0.started.take());
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, poll_fn, ready};

    use super::*;

    #[tokio::test]
    async fn message_watchdog_does_not_replace_call_watchdog() {
        let mut calls = OpenCalls::default();
        let executor = calls.executor().clone();
        calls.executor().execute(async move {
            executor.reset_after(Watchdog::Call, ready(()));
            executor.reset_after(Watchdog::Message, pending());
            pending().await
        });

        let started = poll_fn(|task| Poll::Ready(calls.take_started(0, task))).await;
        assert_eq!(started, 1);
        poll_fn(|task| calls.poll_ended(task)).await;
        assert_eq!(calls.len(), 0);
    }

    #[test]
    fn polls_a_bounded_batch_of_calls_that_wake_themselves() {
        let task = &mut Context::from_waker(std::task::Waker::noop());
        for count in [16, 1000] {
            let mut calls = OpenCalls::default();
            let polls = Rc::new(Cell::new(0));
            for _ in 0..count {
                let polls = Rc::clone(&polls);
                calls.executor().execute(poll_fn(move |task| {
                    polls.set(polls.get() + 1);
                    task.waker().wake_by_ref();
                    Poll::Pending
                }));
            }

            calls.take_started(0, task);
            assert!(calls.poll_ended(task).is_pending());
            assert_eq!(polls.get(), count.min(BATCH_POLLS_MAX));
        }
    }
}
