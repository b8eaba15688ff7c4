//! Encoding of keys and values in the state store.
//!
//! | table | key | value |
//! |---|---|---|
//! | records | `main` (sign bit flipped), `sub`: sorts like revisions | CRC, flags (u8), length of the stamp (u8), stamp, `KeyValue` |
//! | leases, meta | ID, name | CRC, bytes |
//! | header | name | CRC, little-endian u64 |
//!
//! The checksums include the key, so that a value under a wrong key is detected.
//!
//! The flags are [`TOMBSTONE`], and in [`RecordFormat::Packed`] also [`COMPRESSED`] and [`SPLIT`]. Each row describes
//! itself, so a file can have rows of both formats.

use std::borrow::Cow;
use std::cmp::Ordering;

use bytes::Bytes;
use kvorum_core::backend::Record;
use kvorum_core::types::{FeatureLevel, Revision};
use redb::{Key, TypeName, Value};

use crate::byte_array::{array4, array8};
use crate::compression::{self, Compressor};

pub(super) const KEY_LEN: usize = 12;
/// Length of the checksum, the flags and the length of the stamp.
pub(super) const RECORD_HEAD_LEN: usize = CRC_LEN + 2;
const CRC_LEN: usize = 4;
const SIGN: u64 = 1 << 63;

/// The record is a delete.
const TOMBSTONE: u8 = 1;
/// The `KeyValue` is compressed.
const COMPRESSED: u8 = 2;
/// The end of the row is in the table of `tails`. The checksum covers both parts.
const SPLIT: u8 = 4;

/// Smallest `KeyValue` that is compressed, in bytes. Shorter ones repeat too little to pay for the time.
const COMPRESSED_BYTES_MIN: usize = 512;
/// Largest `KeyValue` that is compressed, in bytes, and therefore the largest allocation that a row can request.
const COMPRESSED_BYTES_MAX: usize = 4 << 20;
/// Every read pays for compression, so it must save at least the size divided by this value.
const SAVED_DIVISOR: usize = 8;

const PAGE_BYTES_MIN: usize = 4096;
/// What redb adds to the only row of a page: a header, the offset of the row's end, and the key.
const PAGE_OVERHEAD: usize = 4 + 4 + KEY_LEN;

/// How new records are written. The values are the format versions in the file's header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RecordFormat {
    /// As they are, up to feature level 2.
    #[default]
    Plain = 2,
    /// Compressed, and split at a page boundary, where that saves space. Requires feature level 3.
    Packed = 3,
}

impl RecordFormat {
    /// Returns the format for a state at this feature level.
    pub(super) fn at(level: FeatureLevel) -> Self {
        if level >= FeatureLevel::V0_5 {
            Self::Packed
        } else {
            Self::Plain
        }
    }
}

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

/// Record that borrows its bytes.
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

/// Row of the record table whose checksum matches.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordRow<'a> {
    pub(super) tombstone: bool,
    pub(super) stamp: &'a [u8],
    /// Length of the encoded `KeyValue` before any compression.
    pub(super) kv_len: usize,
    stored_kv: &'a [u8],
    is_compressed: bool,
}

impl<'a> RecordRow<'a> {
    /// Verifies a whole row. Returns `None` if the checksum does not match, or the row is malformed.
    pub(super) fn verify(revision: Revision, row: &'a [u8]) -> Option<Self> {
        let ([flags, stamp_len], rest) = decode_row(&encode(revision), row)?.split_first_chunk()?;
        let (stamp, stored_kv) = rest.split_at_checked(usize::from(*stamp_len))?;
        if flags & !(TOMBSTONE | COMPRESSED | SPLIT) != 0 {
            return None;
        }

        let is_compressed = flags & COMPRESSED != 0;
        let kv_len = if is_compressed {
            compression::original_len(stored_kv, COMPRESSED_BYTES_MAX)?
        } else {
            stored_kv.len()
        };
        Some(Self {
            tombstone: flags & TOMBSTONE != 0,
            stamp,
            kv_len,
            stored_kv,
            is_compressed,
        })
    }

    /// Returns the bytes that compression has saved.
    pub(super) const fn saved_bytes(self) -> u64 {
        self.kv_len.saturating_sub(self.stored_kv.len()) as u64
    }

    /// Returns the encoded `KeyValue`; `None` if it cannot be decompressed.
    pub(super) fn kv(self) -> Option<Cow<'a, [u8]>> {
        if self.is_compressed {
            compression::decompress(self.stored_kv, COMPRESSED_BYTES_MAX).map(Cow::Owned)
        } else {
            Some(Cow::Borrowed(self.stored_kv))
        }
    }
}

/// Returns the largest page that a row of this length fills, or the smallest page for a row that fills none.
fn filled_page(row_len: usize) -> usize {
    PAGE_BYTES_MIN.max(1 << (row_len + PAGE_OVERHEAD).ilog2())
}

/// Returns the length of the part of a split row that stays in the record table.
pub(super) fn head_len(row_len: usize) -> usize {
    row_len.min(filled_page(row_len) - PAGE_OVERHEAD)
}

/// Returns `true` if a row of this length takes less space as head and tail. A longer tail would get a page of the
/// head's size, and both together would take as much as the whole row.
fn split_saves_space(row_len: usize) -> bool {
    let tail_len = row_len - head_len(row_len);
    tail_len > 0 && tail_len + PAGE_OVERHEAD <= filled_page(row_len) / 2
}

/// Returns `true` if a row, or its first part, says that it is split. The flag is not verified yet.
pub(super) fn is_split(row: &[u8]) -> bool {
    row.get(CRC_LEN).is_some_and(|flags| flags & SPLIT != 0)
}

/// Replaces the content of `out` with the whole row of a record.
pub(super) fn encode_record(
    out: &mut Vec<u8>,
    record: &Record,
    format: RecordFormat,
    compressor: &mut Compressor,
) {
    let is_packed = format == RecordFormat::Packed;
    out.clear();
    out.extend_from_slice(&[0; CRC_LEN]);
    out.push(if record.tombstone { TOMBSTONE } else { 0 });
    out.push(u8::try_from(record.stamp.len()).expect("the length of a stamp is limited"));
    out.extend_from_slice(&record.stamp);

    if is_packed && append_compressed(out, &record.kv, compressor) {
        out[CRC_LEN] |= COMPRESSED;
    } else {
        out.extend_from_slice(&record.kv);
    }

    if is_packed && split_saves_space(out.len()) {
        out[CRC_LEN] |= SPLIT;
    }
    set_crc(out, &encode(record.revision));
}

/// Appends the compressed form of `kv` if that is worthwhile. Returns `true` if it has.
fn append_compressed(out: &mut Vec<u8>, kv: &[u8], compressor: &mut Compressor) -> bool {
    if !(COMPRESSED_BYTES_MIN..=COMPRESSED_BYTES_MAX).contains(&kv.len()) {
        return false;
    }

    let compressed = compressor.compress(kv);
    let is_worthwhile = compressed.len() <= kv.len() - kv.len() / SAVED_DIVISOR;
    if is_worthwhile {
        out.extend_from_slice(compressed);
    }
    is_worthwhile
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
