//! Key and lease requests: writes, reads, watches, hashes and compaction.
//!
//! Start reading at [`proposals`] for writes and [`reads`] for reads. [`admission`] has the limits that a write must pass.

mod admission;
pub mod auto_compaction;
pub(crate) mod full_disk;
pub(crate) mod hash;
mod health_key;
pub(crate) mod large_range;
mod lease_report;
mod pair_encoder;
pub(crate) mod peer_resources;
pub(crate) mod proposals;
pub(crate) mod range_stream;
pub(crate) mod reads;
pub(crate) mod shares;
pub(crate) mod store_reader;
pub(crate) mod watch_list;
pub(crate) mod watch_stream;
pub(crate) mod write_room;
