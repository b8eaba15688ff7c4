//! What the console needs from the cluster: its replicated tables, and queries to other members.
//!
//! Start reading at [`changes`]. The console's reports are in `kvorum-keys`.

pub(crate) mod actor;
pub mod changes;
mod deletions;
pub(crate) mod queries;
