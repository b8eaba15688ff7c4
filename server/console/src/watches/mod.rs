//! Watches of all clients, and the console's live tail.
//!
//! Start reading at [`list`].

pub(crate) mod list;
pub(crate) mod live_tail;
pub(crate) mod tail_limit;
pub(crate) mod watch_report;
