//! Assessments that the console and the command line share: health, quorum, latency, storage and leader changes.
//!
//! Start reading at [`health`].

pub mod explain;
pub mod health;
pub mod quorum;
pub mod slowness;
pub mod space;
#[cfg(test)]
mod tests;
