//! Memory of the admin API's requests. It is measured in the allocator, so a handler neither estimates nor declares it.
//!
//! A [`RequestMemory`] counts what the code in its scope allocates and frees, and holds that much of the pool. The
//! functions of this module apply to the request in whose scope they run, and do nothing outside of one. Two rules keep
//! the count true:
//!
//! - Work that moves to another task or thread takes the scope along, with [`inherit`] or [`spawn_blocking`].
//! - What one side of a scope's border allocates, the same side frees. Data crosses it as a copy ([`copy_in`]), and a
//!   write, whose parts other threads free, is [`unmeasured`].
//!
//! `server/decisions/request-memory.md` has the design.

mod charge;

use std::sync::Arc;

use kvorum_core::Error;

use crate::state::memory::progress::ConnectionProgress;

pub use charge::{RequestAccount, RequestMemory};

/// Returns the request in whose scope this runs.
#[must_use]
pub fn current() -> Option<RequestMemory> {
    charge::current()
}

/// Returns the connection on which the request has arrived.
#[must_use]
pub fn connection() -> Option<Arc<ConnectionProgress>> {
    charge::current()?.connection()
}

/// Charges what the request has allocated so far, without waiting.
///
/// # Errors
/// Returns `MemoryLimit` if the pool has no room for it.
pub fn check() -> Result<(), Error> {
    charge::current().map_or(Ok(()), |memory| memory.check())
}

/// Waits until the request can allocate `bytes` more.
///
/// # Errors
/// Returns `ResponseTooLarge` if it never can, and `MemoryLimit` if the wait fails.
pub async fn reserve(bytes: usize) -> Result<(), Error> {
    match charge::current() {
        Some(memory) => memory.reserve(bytes).await,
        None => Ok(()),
    }
}

/// Like [`reserve`], for a step that allocates at most `bytes`, and usually far less.
///
/// # Errors
/// Returns the errors of [`reserve`].
pub async fn reserve_ahead(bytes: usize) -> Result<(), Error> {
    match charge::current() {
        Some(memory) => memory.reserve_ahead(bytes).await,
        None => Ok(()),
    }
}

/// Returns what the request has allocated and not freed, in bytes.
#[must_use]
pub fn measured_bytes() -> usize {
    charge::current().map_or(0, |memory| memory.measured_bytes())
}

/// Returns the most that the request could get by waiting, in bytes.
#[must_use]
pub fn ceiling_bytes() -> usize {
    charge::current().map_or(usize::MAX, |memory| memory.ceiling_bytes())
}

/// Makes a future part of the current request, in whichever task it runs. It keeps the request's memory until it ends.
pub fn inherit<F: Future>(future: F) -> impl Future<Output = F::Output> {
    charge::poll_in(charge::current(), future)
}

/// Runs a future outside of the current request. [`reserve`] what it needs first.
pub fn unmeasured<F: Future>(future: F) -> impl Future<Output = F::Output> {
    charge::poll_in(None, future)
}

/// Runs a part of the current request on the blocking pool.
///
/// # Errors
/// Returns `Stopped` if the runtime is shutting down.
pub async fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Error> {
    let memory = charge::current();
    let work = move || charge::run_in(memory, work);

    // Either thread may be the one that frees the task.
    let task = unmeasured(async { tokio::task::spawn_blocking(work).await });
    task.await.map_err(|_| Error::Stopped)
}

/// Gives the current request a copy of data that belongs to a cache or a connection. Only the copy is counted.
pub fn copy_in<T, Owned>(load: impl FnOnce() -> T, copy: impl FnOnce(&T) -> Owned) -> Owned {
    let original = charge::run_in(None, load);
    let owned = copy(&original);
    charge::run_in(None, || drop(original));
    owned
}

#[cfg(test)]
mod tests;
