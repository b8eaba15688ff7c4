//! Monotonic clock for timeouts and leases, and the wall clock for certificates and timestamps.
//!
//! Start reading at [`monotonic`].

pub(crate) mod monotonic;
pub(crate) mod wall;
