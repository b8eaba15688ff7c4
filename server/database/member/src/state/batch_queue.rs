//! Multi-producer queue whose consumer takes all items at once. A push costs a system call only if the consumer is
//! parked.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::Thread;
use std::time::Duration;

use parking_lot::Mutex;

#[derive(Debug)]
pub(crate) struct BatchQueue<T> {
    queue: Mutex<Vec<T>>,
    asleep: AtomicBool,
    reader: OnceLock<Thread>,
}

impl<T> Default for BatchQueue<T> {
    fn default() -> Self {
        Self {
            queue: Mutex::new(Vec::new()),
            asleep: AtomicBool::new(false),
            reader: OnceLock::new(),
        }
    }
}

impl<T> BatchQueue<T> {
    pub(crate) fn push(&self, item: T) {
        self.queue.lock().push(item);
        self.wake();
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queue.lock().is_empty()
    }

    fn wake(&self) {
        if self.asleep.swap(false, Ordering::SeqCst)
            && let Some(reader) = self.reader.get()
        {
            reader.unpark();
        }
    }

    /// Moves all items to `into`, and waits up to `timeout` for the first. Only one thread may call this.
    ///
    /// The sleep flag is set before the queue is checked again: an item pushed before that is found here, and a later
    /// push sees the flag and wakes this thread.
    pub(crate) fn recv_all(&self, into: &mut Vec<T>, timeout: Duration) {
        self.reader.get_or_init(std::thread::current);
        std::mem::swap(&mut *self.queue.lock(), into);
        if !into.is_empty() || timeout.is_zero() {
            return;
        }

        self.asleep.store(true, Ordering::SeqCst);
        if self.queue.lock().is_empty() {
            std::thread::park_timeout(timeout);
        }

        self.asleep.store(false, Ordering::SeqCst);
        std::mem::swap(&mut *self.queue.lock(), into);
    }
}
