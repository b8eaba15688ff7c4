//! Thin wrappers around the operating system's files, clock and locks. Nothing here needs an async runtime.

pub mod durable;
mod monotonic_clock;
pub mod rw_lock;

pub use monotonic_clock::MonotonicClock;
