//! First chunk: describes the snapshot.

use bytes::{Buf as _, BufMut as _, Bytes};
use kvorum_core::types::{Index, Term};

use super::{FORMAT, SnapshotChunkError};

/// Header of a snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotHeader {
    /// ID of the snapshot, unique per view.
    pub id: u64,
    /// Index of the last applied entry.
    pub index: Index,
    /// Term of the last applied entry.
    pub term: Term,
    /// Raft configuration as stored in the meta table; empty if there is none.
    pub conf_state: Bytes,
    /// Number of rows per table.
    pub counts: RowCounts,
}

/// Number of rows per table.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RowCounts {
    /// Rows of the records table: one for each retained change of a key.
    pub records: u64,
    /// Rows of the lease table.
    pub leases: u64,
    /// Rows of the meta table: members, alarms, sessions, digests.
    pub meta: u64,
}

impl SnapshotHeader {
    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u32_le(FORMAT);
        out.put_u64_le(self.index.0);
        out.put_u64_le(self.term.0);
        self.counts.encode(out);
        out.put_slice(&self.conf_state);
    }

    /// Decodes the header, or `None` if it is truncated.
    pub(super) fn decode(id: u64, mut body: &[u8]) -> Result<Option<Self>, SnapshotChunkError> {
        let Ok(found) = body.try_get_u32_le() else {
            return Ok(None);
        };
        if found > FORMAT {
            return Err(SnapshotChunkError::UnsupportedVersion {
                found,
                supported: FORMAT,
            });
        }

        let mut rest = || {
            Some(Self {
                id,
                index: Index(body.try_get_u64_le().ok()?),
                term: Term(body.try_get_u64_le().ok()?),
                counts: RowCounts::decode(&mut body)?,
                conf_state: Bytes::copy_from_slice(body),
            })
        };
        Ok(rest())
    }
}

impl RowCounts {
    pub(super) fn encode(self, out: &mut Vec<u8>) {
        out.put_u64_le(self.records);
        out.put_u64_le(self.leases);
        out.put_u64_le(self.meta);
    }

    pub(super) fn decode(body: &mut &[u8]) -> Option<Self> {
        Some(Self {
            records: body.try_get_u64_le().ok()?,
            leases: body.try_get_u64_le().ok()?,
            meta: body.try_get_u64_le().ok()?,
        })
    }
}
