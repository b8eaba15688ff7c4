//! Reader of the log of a stopped or crashed etcd.

use bytes::Bytes;
use kvorum_core::raft_log::HardState;
use kvorum_core::{ClusterId, MemberId};
use kvorum_storage::StorageError;
use prost::Message as _;

use super::records::{self, HAS_PADDING, PADDING_SHIFT, Record};
use super::{EtcdWal, WalEntry, WalSnapshot};

const SECTOR_BYTES: usize = 512;
#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error(transparent)]
    Decode(#[from] prost::DecodeError),
    #[error("checksum mismatch")]
    ChecksumMismatch,
}

/// Reads the files of a log in order.
#[derive(Debug)]
pub struct WalReader {
    first_index: u64,
    checksum: u32,
    snapshots: Vec<WalSnapshot>,
    wal: EtcdWal,
}

impl WalReader {
    /// Creates a reader that keeps configuration changes, requests for v2 keys, and all entries from `first_index` on.
    #[must_use]
    pub fn new(first_index: u64) -> Self {
        Self {
            first_index,
            checksum: 0,
            snapshots: Vec::new(),
            wal: EtcdWal::default(),
        }
    }

    /// Reads the next file. Only the last one may end in a torn write, which was never acknowledged. `name` is used in
    /// error messages only.
    ///
    /// # Errors
    /// Returns an error with the position if a record is corrupt or a file is missing.
    pub fn read(&mut self, name: &str, file: &[u8], is_last: bool) -> Result<(), StorageError> {
        let mut offset = 0;
        while let Some((length, rest)) = file.get(offset..).and_then(<[u8]>::split_first_chunk) {
            let corrupt = |reason: String| StorageError::corrupt(name, offset as u64, reason);
            // Files are preallocated with zeros.
            let length = u64::from_le_bytes(*length);
            if length == 0 {
                break;
            }

            let (record_bytes, padding_bytes) = frame_size(length);
            let frame = rest.get(..record_bytes.saturating_add(padding_bytes));
            let Some((frame, record)) = frame.zip(rest.get(..record_bytes)) else {
                return if is_last {
                    Ok(())
                } else {
                    Err(corrupt("truncated record".into()))
                };
            };

            match self.verify(record) {
                Ok(record) => self.add(record).map_err(|e| corrupt(e.to_string()))?,
                Err(_) if is_last && is_torn(frame, offset + 8) => break,
                Err(error) => return Err(corrupt(error.to_string())),
            }

            offset += 8 + frame.len();
        }

        Ok(())
    }

    fn verify(&mut self, record: &[u8]) -> Result<Record, RecordError> {
        let record = Record::decode(record)?;
        let expected = match record.kind {
            // If older files were purged, the checksum chain starts at this record.
            records::CHECKSUM if self.checksum == 0 => record.checksum,
            _ => crc32c::crc32c_append(self.checksum, &record.data),
        };
        if expected != record.checksum {
            return Err(RecordError::ChecksumMismatch);
        }

        self.checksum = expected;
        Ok(record)
    }

    fn add(&mut self, record: Record) -> Result<(), prost::DecodeError> {
        match record.kind {
            records::METADATA => {
                let ids = records::Metadata::decode(record.data)?;
                self.wal.member_id = MemberId(ids.member_id);
                self.wal.cluster_id = ClusterId(ids.cluster_id);
            }
            records::STATE => {
                let records::State { term, vote, commit } = records::State::decode(record.data)?;
                self.wal.hard_state = HardState { term, vote, commit };
            }
            records::SNAPSHOT => {
                let snapshot = records::Snapshot::decode(record.data)?;
                self.snapshots.push(WalSnapshot {
                    index: snapshot.index,
                    term: snapshot.term,
                    conf_state: snapshot.conf_state,
                });
            }
            records::ENTRY => self.add_entry(record.data)?,
            _ => {}
        }
        Ok(())
    }

    fn add_entry(&mut self, data: Bytes) -> Result<(), prost::DecodeError> {
        let entry = records::Entry::decode(data)?;

        // An entry overwrites all entries from its index on, which came from an earlier leader.
        let entries = &mut self.wal.entries;
        entries.truncate(entries.partition_point(|existing| existing.index < entry.index));

        let is_conf_change = entry.kind != 0;
        if is_conf_change
            || entry.index >= self.first_index
            || records::V2KeyRequest::parse(&entry.data).is_some()
        {
            entries.push(WalEntry {
                index: entry.index,
                term: entry.term,
                is_conf_change,
                data: entry.data,
            });
        }

        Ok(())
    }

    /// Returns the content of all files.
    #[must_use]
    pub fn finish(self) -> EtcdWal {
        // A received snapshot counts only once the hard state after it is durable.
        let commit = self.wal.hard_state.commit;
        let snapshots = self.snapshots.into_iter().filter(|s| s.index <= commit);
        EtcdWal {
            snapshot: snapshots.max_by_key(|s| s.index).unwrap_or_default(),
            ..self.wal
        }
    }
}

/// Returns the lengths of a frame's record and padding in bytes.
fn frame_size(length: u64) -> (usize, usize) {
    let padding = match length & HAS_PADDING {
        0 => 0,
        _ => (length >> PADDING_SHIFT) & 7,
    };
    let record = length & ((1 << PADDING_SHIFT) - 1);
    let size = |bytes| usize::try_from(bytes).unwrap_or(usize::MAX);
    (size(record), size(padding))
}

/// Returns `true` if a sector of the frame at this offset was never written.
fn is_torn(frame: &[u8], offset: usize) -> bool {
    let (first, rest) = frame.split_at(frame.len().min(SECTOR_BYTES - offset % SECTOR_BYTES));
    let mut sectors = std::iter::once(first).chain(rest.chunks(SECTOR_BYTES));
    sectors.any(|sector| sector.iter().all(|byte| *byte == 0))
}
