//! A reader-writer lock that detects reentrant use in debug builds.
//!
//! The lock is fair: once a writer waits, new readers wait behind it. A thread that reads twice therefore deadlocks, but
//! only if a writer arrives between the two reads. That is too rare for a test to catch, and easy to write, because a
//! temporary guard lives until the end of its statement. With this lock, any test that runs such code panics.

use std::cell::RefCell;
use std::ops::{Deref, DerefMut};

use parking_lot::{RwLockReadGuard, RwLockWriteGuard};

thread_local! {
    /// Addresses of the locks that this thread holds. Empty in a release build.
    static HELD: RefCell<Vec<usize>> = const { RefCell::new(Vec::new()) };
}

/// Like [`parking_lot::RwLock`]. In a debug build, locking panics if the thread already holds the lock.
#[derive(Debug, Default)]
pub struct RwLock<T>(parking_lot::RwLock<T>);

impl<T> RwLock<T> {
    pub const fn new(value: T) -> Self {
        Self(parking_lot::RwLock::new(value))
    }

    #[track_caller]
    pub fn read(&self) -> Guard<RwLockReadGuard<'_, T>> {
        let address = self.enter();
        Guard {
            inner: self.0.read(),
            address,
        }
    }

    #[track_caller]
    pub fn write(&self) -> Guard<RwLockWriteGuard<'_, T>> {
        let address = self.enter();
        Guard {
            inner: self.0.write(),
            address,
        }
    }

    #[track_caller]
    fn enter(&self) -> usize {
        let address = std::ptr::from_ref(self).addr();
        if cfg!(debug_assertions) {
            let is_held = HELD.with_borrow(|held| held.contains(&address));
            assert!(!is_held, "this thread already holds the lock");
            HELD.with_borrow_mut(|held| held.push(address));
        }
        address
    }
}

/// Access to the value of an [`RwLock`], which is released on drop.
pub struct Guard<G> {
    inner: G,
    address: usize,
}

impl<G: Deref> Deref for Guard<G> {
    type Target = G::Target;

    fn deref(&self) -> &G::Target {
        &self.inner
    }
}

impl<G: DerefMut> DerefMut for Guard<G> {
    fn deref_mut(&mut self) -> &mut G::Target {
        &mut self.inner
    }
}

impl<G> Drop for Guard<G> {
    fn drop(&mut self) {
        if cfg!(debug_assertions) {
            HELD.with_borrow_mut(|held| held.retain(|address| *address != self.address));
        }
    }
}

#[cfg(all(test, debug_assertions))]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "already holds")]
    fn second_read_in_one_statement_panics() {
        let lock = RwLock::new(1);
        let _ = *lock.read() + *lock.read();
    }
}
