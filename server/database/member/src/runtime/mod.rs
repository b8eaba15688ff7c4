//! Threads of a member, and their periodic work.
//!
//! Follow a write through [`replica_thread`], [`log_thread`] and [`store_thread`]. What they share is in [`crate::state`].

pub(crate) mod audit_lines;
pub(crate) mod backup_space;
pub(crate) mod catch_up;
pub(crate) mod clock_monitor;
pub(crate) mod defrag;
pub(crate) mod disk_quota;
pub(crate) mod free_space;
pub(crate) mod log_thread;
pub(crate) mod nospace_recovery;
pub(crate) mod output_dispatcher;
pub(crate) mod peer_bridge;
mod removal;
pub(crate) mod replica_thread;
pub(crate) mod sampler;
pub(crate) mod scrub;
pub(crate) mod snapshot_install;
pub(crate) mod snapshot_source;
pub(crate) mod snapshot_staging;
pub(crate) mod store_thread;
mod transfer_wait;
