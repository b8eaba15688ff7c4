//! Value types and text formats that the state machine, the admin API and the console share.

#![warn(missing_docs)]

mod ids;
mod shell_quote;
mod timestamp;

pub use ids::{ClusterId, LeaseId, MemberId, ParseIdError};
pub use shell_quote::{is_terminal_control, shell_quote};
pub use timestamp::{Date, ParseTimeError, Timestamp};
