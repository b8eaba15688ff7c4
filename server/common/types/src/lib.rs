//! Value types that the state machine, the admin API and the console share.

#![warn(missing_docs)]

mod ids;
mod timestamp;

pub use ids::{ClusterId, LeaseId, MemberId, ParseIdError};
pub use timestamp::{Date, ParseTimeError, Timestamp};
