//! Change log format: a magic number, a CRC-32C and one protobuf message.

use std::iter::once;

use bytes::{Buf as _, Bytes};
use kvorum_core::Revision;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::stamp::STAMP_BYTES_MAX;
use kvorum_proto::leasepb::Lease;
use kvorum_types::Timestamp;
use prost::Message;

use super::lease_update::LeaseUpdate;
use super::parts::Parts;

const MAGIC: &[u8; 8] = b"kvorumC1";

/// Changes of consecutive revisions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ChangeLog {
    /// Revision timestamps, oldest first.
    pub marks: Vec<Mark>,
    /// Leases of the changed keys, as they were when the file was written.
    pub leases: Vec<Lease>,
    /// Changes in revision order.
    pub records: Vec<Record>,
    /// Changes of all leases; `None` if they are unknown.
    pub lease_update: Option<LeaseUpdate>,
}

/// The store revision observed at a given time.
#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Mark {
    #[prost(int64, tag = "1")]
    pub revision: i64,
    #[prost(int64, tag = "2")]
    pub unix_ms: i64,
}

impl Mark {
    pub(crate) const fn new(revision: i64, time: Timestamp) -> Self {
        Self {
            revision,
            unix_ms: time.unix_ms(),
        }
    }

    pub(crate) const fn time(self) -> Timestamp {
        Timestamp::from_unix_ms(self.unix_ms)
    }
}

#[derive(Clone, PartialEq, Message)]
struct Body {
    #[prost(message, repeated, tag = "1")]
    marks: Vec<Mark>,
    #[prost(message, repeated, tag = "2")]
    leases: Vec<Lease>,
    #[prost(message, repeated, tag = "3")]
    changes: Vec<Change>,
    #[prost(message, optional, tag = "4")]
    lease_update: Option<LeaseUpdate>,
}

/// Change to one key. Its sub-revision is implied by its position among the changes of the same revision.
#[derive(Clone, PartialEq, Message)]
struct Change {
    #[prost(int64, tag = "1")]
    revision: i64,
    #[prost(bool, tag = "2")]
    deleted: bool,
    /// Encoded `mvccpb.KeyValue`.
    #[prost(bytes = "bytes", tag = "3")]
    kv: Bytes,
    /// Encoded `kvorumpb.ChangeStamp`.
    #[prost(bytes = "bytes", tag = "4")]
    stamp: Bytes,
}

/// Error decoding a change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeLogError {
    #[error("not a change log, or its header is corrupt")]
    UnknownFormat,
    #[error("checksum mismatch: the file is corrupt or truncated")]
    Corrupt,
    #[error("the revisions in the file do not match its name; it may have been renamed")]
    Misnamed,
}

/// Encodes a body that has only this record. Concatenated protobuf messages decode as one.
fn encode_record(record: &Record) -> Vec<u8> {
    let change = Change {
        revision: record.revision.main,
        deleted: record.tombstone,
        kv: record.kv.clone(),
        stamp: record.stamp.clone(),
    };
    let body = Body {
        changes: vec![change],
        ..Body::default()
    };
    body.encode_to_vec()
}

impl ChangeLog {
    /// Returns the size of the keys and values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.records.iter().map(|record| record.kv.len()).sum()
    }

    /// Returns the file in parts, and frees each record once it is encoded. A single revision may take much of the memory.
    pub(crate) fn encode(self) -> impl Iterator<Item = Vec<u8>> {
        let head = Body {
            marks: self.marks,
            leases: self.leases,
            ..Body::default()
        };
        let tail = Body {
            lease_update: self.lease_update,
            ..Body::default()
        };
        let (head, tail) = (head.encode_to_vec(), tail.encode_to_vec());

        let mut checksum = crc32c::crc32c(&head);
        for record in &self.records {
            checksum = crc32c::crc32c_append(checksum, &encode_record(record));
        }
        checksum = crc32c::crc32c_append(checksum, &tail);

        let start = [MAGIC.as_slice(), &checksum.to_be_bytes(), &head].concat();
        let records = self.records.into_iter();
        once(start)
            .chain(records.map(|record| encode_record(&record)))
            .chain(once(tail))
    }

    /// Decodes the parts of a file and checks that it contains the revisions from `first` to `last`.
    pub(crate) fn decode(
        parts: Vec<Bytes>,
        (first, last): (i64, i64),
    ) -> Result<Self, ChangeLogError> {
        let mut file = Parts::new(parts);
        let mut magic = [0; MAGIC.len()];
        if file.try_copy_to_slice(&mut magic).is_err() || magic != *MAGIC {
            return Err(ChangeLogError::UnknownFormat);
        }

        let checksum = file.try_get_u32().map_err(|_| ChangeLogError::Corrupt)?;
        let append = |checksum, part: &Bytes| crc32c::crc32c_append(checksum, part);
        if file.unread().fold(0, append) != checksum {
            return Err(ChangeLogError::Corrupt);
        }

        let body = Body::decode(file).map_err(|_| ChangeLogError::Corrupt)?;
        let mut records: Vec<Record> = Vec::with_capacity(body.changes.len());
        for change in body.changes {
            if change.stamp.len() > STAMP_BYTES_MAX {
                return Err(ChangeLogError::Corrupt);
            }

            let revision = match records.last().map(|last| last.revision) {
                Some(last) if last.main == change.revision => Revision {
                    sub: last.sub + 1,
                    ..last
                },
                Some(last) if last.main + 1 != change.revision => {
                    return Err(ChangeLogError::Misnamed);
                }
                _ => Revision::first_of(change.revision),
            };
            records.push(Record {
                revision,
                tombstone: change.deleted,
                kv: change.kv,
                stamp: change.stamp,
            });
        }

        let bounds = [records.first(), records.last()]
            .map(|record| record.map(|record| record.revision.main));
        if bounds != [Some(first), Some(last)] {
            return Err(ChangeLogError::Misnamed);
        }

        Ok(Self {
            marks: body.marks,
            leases: body.leases,
            records,
            lease_update: body.lease_update,
        })
    }

    /// Returns the time by which the store had reached a revision of this file.
    #[must_use]
    pub(crate) fn time_of(&self, revision: i64) -> Option<Timestamp> {
        self.marks
            .iter()
            .find(|mark| mark.revision >= revision)
            .map(|mark| mark.time())
    }

    /// Returns the last revision known to exist at a given time, or 0 if that time precedes this file.
    #[must_use]
    pub(crate) fn revision_at(&self, time: Timestamp) -> i64 {
        let past = self.marks.iter().take_while(|mark| mark.time() <= time);
        past.last().map_or(0, |mark| mark.revision)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::LeaseTerms;

    fn log() -> (ChangeLog, (i64, i64)) {
        let record = |main, sub, kv: &'static [u8]| Record {
            revision: Revision { main, sub },
            tombstone: sub == 1,
            kv: Bytes::from_static(kv),
            stamp: Bytes::from_static(b"stamp"),
        };
        let log = ChangeLog {
            marks: [(5, 1000), (6, 2000)]
                .map(|(revision, unix_ms)| Mark { revision, unix_ms })
                .into(),
            leases: vec![Lease {
                id: 7,
                ttl: 60,
                ..Lease::default()
            }],
            records: vec![record(5, 0, b"a"), record(6, 0, b"b"), record(6, 1, b"c")],
            lease_update: Some(LeaseUpdate::new(
                None,
                &[(7, LeaseTerms::unowned(60))].into(),
            )),
        };

        (log, (5, 6))
    }

    #[test]
    fn decodes_parts_of_any_size() {
        let (log, name) = log();
        let file = Vec::from_iter(log.clone().encode().flatten());

        for size in 1..=file.len() {
            let parts = file.chunks(size).map(Bytes::copy_from_slice).collect();
            assert_eq!(ChangeLog::decode(parts, name).as_ref(), Ok(&log));
        }
    }

    #[test]
    fn encoding_frees_each_record_before_the_next() {
        let (mut log, _) = log();
        let values = [1, 2, 3].map(|byte| Bytes::from(vec![byte; 100]));
        for (record, value) in log.records.iter_mut().zip(&values) {
            record.kv = value.clone();
        }

        let count_freed = |_| values.iter().filter(|value| value.is_unique()).count();
        assert_eq!(
            Vec::from_iter(log.encode().map(count_freed)),
            [0, 1, 2, 3, 3]
        );
    }

    #[test]
    fn detects_truncation_and_bit_flips() {
        let (log, name) = log();
        let file = Bytes::from_iter(log.encode().flatten());

        for offset in 0..file.len() {
            assert!(
                ChangeLog::decode(vec![file.slice(..offset)], name).is_err(),
                "truncated at {offset}"
            );
            for bit in 0..8 {
                let mut flipped = file.to_vec();
                flipped[offset] ^= 1 << bit;
                assert!(
                    ChangeLog::decode(vec![flipped.into()], name).is_err(),
                    "flipped at {offset}"
                );
            }
        }

        let other = (5, 7);
        assert_eq!(
            ChangeLog::decode(vec![file], other),
            Err(ChangeLogError::Misnamed)
        );
    }

    #[test]
    fn maps_time_to_preceding_revision() {
        let (log, _) = log();
        let found = [999, 1000, 1999, 2000, i64::MAX]
            .map(|unix_ms| log.revision_at(Timestamp::from_unix_ms(unix_ms)));
        assert_eq!(found, [0, 5, 5, 6, 6]);
    }
}
