//! Threads of a member, their queues, and the state that they share.
//!
//! Start reading at [`state`], then follow a write through [`replica_thread`], [`log_thread`] and [`store_thread`].

pub(crate) mod audit_lines;
pub(crate) mod batch_queue;
pub(crate) mod catch_up;
pub(crate) mod client_memory;
pub(crate) mod clock_monitor;
pub(crate) mod console_query;
pub(crate) mod defrag;
pub(crate) mod free_space;
pub(crate) mod liveness;
pub(crate) mod log_thread;
pub(crate) mod log_writer;
pub(crate) mod memory_budget;
pub(crate) mod nospace_recovery;
pub(crate) mod output_dispatcher;
pub(crate) mod peer_bridge;
pub(crate) mod replica_channel;
pub(crate) mod replica_thread;
pub(crate) mod request_queue;
pub(crate) mod sampler;
pub(crate) mod scrub;
pub(crate) mod snapshot_install;
pub(crate) mod state;
pub(crate) mod store_recovery;
pub(crate) mod store_thread;
