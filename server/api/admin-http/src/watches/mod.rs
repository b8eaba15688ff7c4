//! Watches of all clients, and the console's live tail.
//!
//! Start reading at [`list`].

pub(crate) mod list;
pub(crate) mod live_tail;
