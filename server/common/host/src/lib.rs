//! Thin wrappers around the operating system's files, clock and locks. Nothing here needs an async runtime.

mod disk_usage;
pub mod durable;
mod monotonic_clock;
pub mod rw_lock;

pub use disk_usage::allocated_bytes;
pub use monotonic_clock::MonotonicClock;
