//! Encoding of keys and values in the state store.
//!
//! | table | key | value |
//! |---|---|---|
//! | records | `main` (sign bit flipped), `sub`: sorts like revisions | CRC, 1 for a tombstone or 0, length of the stamp (u8), stamp, `KeyValue` |
//! | leases, meta | ID, name | CRC, bytes |
//! | header | name | CRC, little-endian u64 |
//!
//! The checksums include the key, so that a value under a wrong key is detected.

use std::cmp::Ordering;

use bytes::Bytes;
use kvorum_core::backend::Record;
use kvorum_core::types::Revision;
use redb::{Key, TypeName, Value};

use crate::byte_array::{array4, array8};

pub(super) const KEY_LEN: usize = 12;
/// Length of the checksum, the tombstone flag and the length of the stamp.
pub(super) const RECORD_HEAD_LEN: usize = CRC_LEN + 2;
const CRC_LEN: usize = 4;
const SIGN: u64 = 1 << 63;

/// Key type of the record table.
#[derive(Debug)]
pub(super) struct RevisionKey;

fn encode(revision: Revision) -> [u8; KEY_LEN] {
    let mut key = [0; KEY_LEN];
    key[..8].copy_from_slice(&(revision.main.cast_unsigned() ^ SIGN).to_be_bytes());
    key[8..].copy_from_slice(&revision.sub.to_be_bytes());
    key
}

impl Value for RevisionKey {
    type SelfType<'a> = Revision;
    type AsBytes<'a> = [u8; KEY_LEN];

    fn fixed_width() -> Option<usize> {
        Some(KEY_LEN)
    }

    fn from_bytes<'a>(data: &'a [u8]) -> Revision
    where
        Self: 'a,
    {
        Revision {
            main: (u64::from_be_bytes(array8(data)) ^ SIGN).cast_signed(),
            sub: u32::from_be_bytes(array4(&data[8..])),
        }
    }

    fn as_bytes<'a, 'b: 'a>(revision: &'a Revision) -> [u8; KEY_LEN]
    where
        Self: 'b,
    {
        encode(*revision)
    }

    fn type_name() -> TypeName {
        TypeName::new("kvorum::Revision")
    }
}

impl Key for RevisionKey {
    fn compare(a: &[u8], b: &[u8]) -> Ordering {
        a.cmp(b)
    }
}

/// Record as it is stored, without a copy.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    /// Revision of the change.
    pub revision: Revision,
    /// True for a delete.
    pub tombstone: bool,
    /// Encoded `KeyValue`.
    pub kv: &'a [u8],
    /// Encoded time and user; empty for imported data.
    pub stamp: &'a [u8],
}

impl RecordRef<'_> {
    /// Copies the record.
    #[must_use]
    pub fn to_record(self) -> Record {
        Record {
            revision: self.revision,
            tombstone: self.tombstone,
            kv: Bytes::copy_from_slice(self.kv),
            stamp: Bytes::copy_from_slice(self.stamp),
        }
    }
}

pub(super) fn encode_record(out: &mut Vec<u8>, record: &Record) {
    out.clear();
    out.extend_from_slice(&[0; CRC_LEN]);
    out.push(u8::from(record.tombstone));
    out.push(u8::try_from(record.stamp.len()).expect("the length of a stamp is limited"));
    out.extend_from_slice(&record.stamp);
    out.extend_from_slice(&record.kv);
    set_crc(out, &encode(record.revision));
}

/// Verifies and decodes a record. Returns `None` if the checksum does not match.
pub(super) fn decode_record(revision: Revision, value: &[u8]) -> Option<RecordRef<'_>> {
    let ([tombstone, stamp_len], rest) =
        decode_row(&encode(revision), value)?.split_first_chunk()?;
    let (stamp, kv) = rest.split_at_checked(usize::from(*stamp_len))?;
    Some(RecordRef {
        revision,
        tombstone: *tombstone != 0,
        kv,
        stamp,
    })
}

pub(super) fn encode_row(out: &mut Vec<u8>, key: &[u8], bytes: &[u8]) {
    out.clear();
    out.extend_from_slice(&[0; CRC_LEN]);
    out.extend_from_slice(bytes);
    set_crc(out, key);
}

/// Verifies and decodes a row of the lease or meta table. Returns `None` if the checksum does not match.
pub(super) fn decode_row<'a>(key: &[u8], value: &'a [u8]) -> Option<&'a [u8]> {
    let (crc, rest) = value.split_at_checked(CRC_LEN)?;
    (u32::from_le_bytes(array4(crc)) == crc32c::crc32c_append(crc32c::crc32c(key), rest))
        .then_some(rest)
}

pub(super) fn encode_header_field(name: &str, number: u64) -> Vec<u8> {
    let mut value = Vec::new();
    encode_row(&mut value, name.as_bytes(), &number.to_le_bytes());
    value
}

/// Verifies and decodes a header field. Returns `None` if the checksum does not match.
pub(super) fn decode_header_field(name: &str, value: &[u8]) -> Option<u64> {
    let bytes = decode_row(name.as_bytes(), value)?;
    Some(u64::from_le_bytes(bytes.try_into().ok()?))
}

fn set_crc(value: &mut [u8], key: &[u8]) {
    let crc = crc32c::crc32c_append(crc32c::crc32c(key), &value[CRC_LEN..]);
    value[..CRC_LEN].copy_from_slice(&crc.to_le_bytes());
}
