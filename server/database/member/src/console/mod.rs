//! What the console needs from the cluster: its replicated tables, and queries to other members.
//!
//! Start reading at [`tables`]. The console's reports are in `kvorum-keys`.

pub(crate) mod actor;
pub(crate) mod admin_error;
pub(crate) mod queries;
pub mod tables;
