//! Value types that the state machine, the admin API and the console share.

#![warn(missing_docs)]

mod ids;

pub use ids::{ClusterId, LeaseId, MemberId, ParseIdError};
