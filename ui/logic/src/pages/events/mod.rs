//! Events pages: the pauses of the leader changes.

pub mod leaders;
