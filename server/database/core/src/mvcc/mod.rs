//! Multi-version store: every change of every key, addressable by revision.
//!
//! Start reading at [`MvccStore`], which holds the in-memory [`key_index`] and the [`recent_records`]. Writes go
//! through [`txn`], reads through [`range`] and [`read_txn`], and [`flush`] moves records to the state store. The
//! remaining modules validate requests, compute hashes, and run the paged scans behind the console.

pub mod compaction_preview;
pub mod compare;
pub mod encoding;
pub mod flush;
pub mod hash;
pub(crate) mod history_usage;
pub mod index_builder;
pub mod interval;
pub mod interval_set;
mod key_changes;
mod key_counts;
pub mod key_index;
mod key_map;
pub mod key_scan;
pub mod listing_summary;
pub mod logical_size;
pub mod op_counts;
mod pending_metadata;
pub mod prefix_listing;
pub mod prefix_usage;
pub mod range;
pub mod read_txn;
pub mod recent_records;
pub mod response;
pub mod stamp;
mod state_digest;
pub mod store;
pub mod time_search;
pub mod txn;
pub mod usage;
pub mod validate;
pub mod version_sample;
pub mod write_cost;

#[cfg(test)]
pub(crate) mod tests;

pub use flush::{CompactionCursor, FlushPlan};
pub use index_builder::{IndexBuilder, IndexTooLarge};
pub use interval::Interval;
pub use key_changes::ChangeVersions;
pub use op_counts::OpCounts;
pub use range::{RangeScan, ReadError};
pub use read_txn::ReadTxn;
pub use state_digest::HistoryPosition;
pub use store::{Event, MvccStore};
pub use txn::WriteTxn;
pub use usage::Usage;
