//! Compaction, alarms and snapshots.
//!
//! Start reading at [`handlers`].

pub(crate) mod handlers;
pub(crate) mod snapshots;
