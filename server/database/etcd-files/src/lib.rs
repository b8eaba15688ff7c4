//! etcd's file formats, for snapshots and for converting a data directory. A running member stores nothing in them.
//!
//! [`bbolt`] reads and writes the database file, which is also the format of snapshots. [`wal`] does the same for the
//! write-ahead log. All code here is synchronous, and treats its input as untrusted.

pub mod bbolt;
pub mod wal;
