//! etcd's file format: bbolt pages, ten buckets, and a SHA-256 trailer at the end of a snapshot.
//!
//! The writer lets etcd's tools read and restore the data of a kvorum member; the reader imports data from etcd.
//! This is not a database: files are written once, from the leaves up, and read once, from the first key to the last.
//!
//! Start at `import` or `export`.
//!
//! | module | content |
//! |---|---|
//! | `page` | headers, elements, meta pages |
//! | `writer` | writes buckets from sorted pairs, with a few pages in memory |
//! | `reader` | reads and validates untrusted files |
//! | `schema` | names of etcd's buckets and the encoding of their keys and values |
//! | `export`, `import` | a complete snapshot from a member's state, and back into entries |
//! | `stamps` | times and users of the revisions |
//! | `checksum` | trailer of a snapshot file |

mod checksum;
mod export;
mod import;
mod page;
mod read_at;
mod reader;
mod schema;
mod stamps;
mod writer;

#[cfg(test)]
mod tests;

pub use checksum::{ChecksumPolicy, DIGEST_BYTES, Sha256Hasher};
pub use export::EtcdSnapshotWriter;
pub use import::{SnapshotItem, SnapshotSummary, read_access, read_members, read_snapshot};
pub use read_at::ReadAt;
pub use reader::{BoltFile, Bucket};
pub use schema::{ConfState, EtcdMember, SnapshotTables};
pub use writer::BoltWriter;
