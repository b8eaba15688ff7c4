//! Per-client limits on calls, streams and memory, with backpressure.
//!
//! Start reading at [`client`].

pub(crate) mod backlog;
pub(crate) mod client;
pub(crate) mod limit_error;
pub(crate) mod paced_reads;
pub(crate) mod receive;
pub(crate) mod small_calls;
pub(crate) mod txn;
pub(crate) mod unread_responses;
