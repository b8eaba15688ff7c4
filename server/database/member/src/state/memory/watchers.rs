//! Memory that the watchers of all I/O threads use together.

use std::sync::atomic::{AtomicUsize, Ordering};

/// Sum in bytes.
#[derive(Debug, Default)]
pub(crate) struct WatcherMemory(AtomicUsize);

impl WatcherMemory {
    /// Records that the watchers of one thread have changed in size.
    pub(crate) fn update(&self, before_bytes: usize, after_bytes: usize) {
        self.0
            .fetch_add(after_bytes.wrapping_sub(before_bytes), Ordering::Relaxed);
    }

    pub(crate) fn bytes(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }
}
