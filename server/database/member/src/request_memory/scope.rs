//! Attributes the allocations of a thread to the request that it is working for.

use std::cell::RefCell;
use std::future::poll_fn;
use std::pin::pin;

use super::RequestMemory;

thread_local! {
    static CURRENT: RefCell<Option<RequestMemory>> = const { RefCell::new(None) };
}

/// Returns the request that this thread is working for, with its count up to date.
pub(super) fn current() -> Option<RequestMemory> {
    CURRENT.with_borrow(|current| {
        record(current.as_ref());
        current.clone()
    })
}

fn record(memory: Option<&RequestMemory>) {
    let bytes = kvorum_allocator::take_thread_bytes();
    if let Some(memory) = memory {
        memory.count(bytes);
    }
}

/// Makes `next` the current request, and returns the previous one.
fn switch(next: Option<RequestMemory>) -> Option<RequestMemory> {
    let previous = CURRENT.replace(next);
    record(previous.as_ref());
    previous
}

/// Runs `work` for a request, or for none.
pub(super) fn run_in<T>(memory: Option<RequestMemory>, work: impl FnOnce() -> T) -> T {
    /// Also ends the scope after a panic, which the thread outlives.
    struct Outer(Option<RequestMemory>);

    impl Drop for Outer {
        fn drop(&mut self) {
            switch(self.0.take());
        }
    }

    let _outer = Outer(switch(memory));
    work()
}

/// Runs a future for a request, or for none.
pub(super) async fn poll_in<F: Future>(memory: Option<RequestMemory>, future: F) -> F::Output {
    let mut future = pin!(future);

    poll_fn(|task| {
        let poll = run_in(memory.clone(), || future.as_mut().poll(task));
        if let Some(memory) = &memory {
            // The future may be amid a change, so it is not interrupted. It waits before its next read or write.
            let _ = memory.check();
        }
        poll
    })
    .await
}
