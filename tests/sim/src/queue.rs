//! Event queue, ordered by virtual time, and by creation for equal times.

use std::collections::BTreeMap;

#[derive(Debug)]
pub(crate) struct Queue<E> {
    events: BTreeMap<(u64, u64), E>,
    sequence: u64,
    now_us: u64,
}

impl<E> Queue<E> {
    pub(crate) fn new() -> Self {
        Self {
            events: BTreeMap::new(),
            sequence: 0,
            now_us: 0,
        }
    }

    /// Returns the virtual time.
    pub(crate) fn now_us(&self) -> u64 {
        self.now_us
    }

    pub(crate) fn after(&mut self, us: u64, event: E) {
        self.at(self.now_us + us, event);
    }

    pub(crate) fn at(&mut self, at_us: u64, event: E) {
        self.sequence += 1;
        self.events
            .insert((at_us.max(self.now_us), self.sequence), event);
    }

    /// Removes the next event and advances the time to it.
    pub(crate) fn next(&mut self) -> Option<E> {
        let ((at, _), event) = self.events.pop_first()?;
        self.now_us = at;
        Some(event)
    }
}
