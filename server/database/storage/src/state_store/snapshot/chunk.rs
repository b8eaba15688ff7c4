//! Encoding of chunks and rows.

use bytes::{BufMut as _, Bytes};

use super::Digest;
use crate::byte_array::{array4, array8};

const MAGIC: &[u8; 4] = b"KVSC";
const CRC_START: usize = 8;
const BODY_START: usize = 25;
const ROW_HEADER_LEN: usize = 6;

/// Content of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ChunkKind {
    Header = 1,
    Records = 2,
    Leases = 3,
    Meta = 4,
    End = 5,
}

impl ChunkKind {
    fn parse(byte: u8) -> Option<Self> {
        [
            Self::Header,
            Self::Records,
            Self::Leases,
            Self::Meta,
            Self::End,
        ]
        .into_iter()
        .find(|kind| *kind as u8 == byte)
    }
}

/// Chunk with a valid checksum.
#[derive(Clone, Copy, Debug)]
pub(super) struct Chunk<'a> {
    pub(super) id: u64,
    pub(super) number: u64,
    pub(super) kind: ChunkKind,
    pub(super) body: &'a [u8],
}

impl<'a> Chunk<'a> {
    pub(super) fn parse(bytes: &'a [u8]) -> Result<Self, &'static str> {
        if bytes.len() < BODY_START || &bytes[..4] != MAGIC {
            return Err("bad magic");
        }
        if u32::from_le_bytes(array4(&bytes[4..])) != crc32c::crc32c(&bytes[CRC_START..]) {
            return Err("checksum mismatch");
        }

        let kind = ChunkKind::parse(bytes[24]).ok_or("unknown chunk kind")?;
        Ok(Self {
            id: u64::from_le_bytes(array8(&bytes[8..])),
            number: u64::from_le_bytes(array8(&bytes[16..])),
            kind,
            body: &bytes[BODY_START..],
        })
    }
}

/// Chunk under construction.
pub(super) struct ChunkWriter(pub(super) Vec<u8>);

impl ChunkWriter {
    pub(super) fn new(id: u64, number: u64, kind: ChunkKind) -> Self {
        let mut bytes = Vec::with_capacity(BODY_START);
        bytes.put_slice(MAGIC);
        bytes.put_u32_le(0);
        bytes.put_u64_le(id);
        bytes.put_u64_le(number);
        bytes.put_u8(kind as u8);
        Self(bytes)
    }

    pub(super) fn row(&mut self, key: &[u8], value: &[u8]) {
        // Keys are revisions, lease IDs or short names. Values are bounded by the request size limit.
        self.0
            .put_u16_le(u16::try_from(key.len()).unwrap_or(u16::MAX));
        self.0
            .put_u32_le(u32::try_from(value.len()).expect("redb limits values to 3 GiB"));
        self.0.put_slice(key);
        self.0.put_slice(value);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.len() <= BODY_START
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn seal(mut self) -> Bytes {
        let crc = crc32c::crc32c(&self.0[CRC_START..]);
        self.0[4..8].copy_from_slice(&crc.to_le_bytes());
        self.0.into()
    }
}

/// Returns the digest of all chunks up to this sealed one, from the digest of the previous ones.
///
/// Each chunk has a checksum of its own, so a checksum of those detects a chunk that is missing or was replaced.
pub(super) fn chain(previous: &Digest, chunk: &[u8]) -> Digest {
    crc32c::crc32c_append(
        u32::from_le_bytes(*previous),
        &chunk[MAGIC.len()..CRC_START],
    )
    .to_le_bytes()
}

/// Iterator over the rows of a chunk.
pub(super) struct RowIter<'a>(pub(super) &'a [u8]);

impl<'a> Iterator for RowIter<'a> {
    /// Key and value; `None` if the body is truncated.
    type Item = Option<(&'a [u8], &'a [u8])>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() {
            return None;
        }
        let row = self.take();
        if row.is_none() {
            self.0 = &[];
        }
        Some(row)
    }
}

impl<'a> RowIter<'a> {
    fn take(&mut self) -> Option<(&'a [u8], &'a [u8])> {
        let (header, rest) = self.0.split_at_checked(ROW_HEADER_LEN)?;
        let key_len = usize::from(u16::from_le_bytes([header[0], header[1]]));
        let value_len = usize::try_from(u32::from_le_bytes(array4(&header[2..]))).ok()?;
        let (key, rest) = rest.split_at_checked(key_len)?;
        let (value, rest) = rest.split_at_checked(value_len)?;
        self.0 = rest;
        Some((key, value))
    }
}
