//! Value types and text formats that the state machine, the admin API and the console share.

#![warn(missing_docs)]

mod ids;
mod invisible;
mod shell_quote;
mod timestamp;

pub use ids::{ClusterId, LeaseId, MemberId, ParseIdError};
pub use invisible::{escape_code_point, is_invisible, visible_lines};
pub use shell_quote::shell_quote;
pub use timestamp::{Date, ParseTimeError, Timestamp};
