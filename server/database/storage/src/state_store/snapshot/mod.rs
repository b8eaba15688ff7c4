//! Snapshots between members: the leader sends its complete state to a member whose log is too far behind.
//!
//! The state is sent in numbered chunks, each with a checksum; the last chunk contains a digest of all others and the
//! number of rows. Rows are sent whole and otherwise as stored, with their checksums, so that disk corruption on one side is detected on
//! the other. `SnapshotReader` produces the chunks from a view of the store while flushes continue, and can resume at
//! an earlier chunk. `SnapshotWriter` writes them to a separate file, which takes effect only with
//! `StateStore::install`.
//!
//! | bytes | field of a chunk |
//! |---|---|
//! | 0..4 | magic `KVSC` |
//! | 4..8 | CRC-32C of the rest |
//! | 8..16 | ID of the snapshot, unique per view, so that chunks of two snapshots never mix |
//! | 16..24 | number of the chunk, from 0 |
//! | 24 | kind: 1 header, 2 records, 3 leases, 4 meta, 5 end |
//! | 25.. | body |
//!
//! All numbers are little-endian. The body of chunks of kind 2 to 4 is a list of rows: length of the key (u16), length
//! of the value (u32), key, value.

mod chunk;
mod header;
mod install;
mod reader;
pub(super) mod staging;
mod writer;

#[cfg(test)]
mod tests;

pub use header::SnapshotHeader;
pub use reader::SnapshotReader;
pub use staging::StagedDatabase;
pub use writer::SnapshotWriter;

use crate::error::StorageError;

/// Format version that this build sends, and the highest that it accepts.
const FORMAT: u32 = 1;
/// Size at which a chunk is closed in bytes. A chunk with one large row may exceed it.
pub const CHUNK_BYTES: usize = 256 << 10;
/// Meta key of the Raft configuration, which the header contains too.
const META_CONF_STATE: &str = "conf_state";

const DIGEST_LEN: usize = 4;
type Digest = [u8; DIGEST_LEN];

/// Error from receiving a snapshot chunk.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SnapshotChunkError {
    /// The chunk is corrupt or not the expected one. The state is unchanged, and the correct chunk may follow.
    #[error("snapshot chunk {expected}: {reason}")]
    Chunk {
        /// Number of the expected chunk.
        expected: u64,
        reason: String,
    },
    /// The sender uses a newer format.
    #[error(
        "the snapshot has format {found}, this build supports {supported}: upgrade this member first"
    )]
    UnsupportedVersion {
        /// Format version of the sender.
        found: u32,
        /// Highest version that this build accepts.
        supported: u32,
    },
    /// Valid chunks contradict each other. The snapshot is unusable.
    #[error("invalid snapshot: {0}")]
    Inconsistent(String),
    /// The disk failed or is full.
    #[error(transparent)]
    Storage(#[from] StorageError),
}
