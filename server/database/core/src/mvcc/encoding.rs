//! Canonical encoding of `mvccpb.KeyValue`.
//!
//! Reads, watches, the disk and hashes share the encoded bytes, so that each key-value pair is encoded only once.
//! Canonical means that fields are in number order and zero fields are omitted, as in etcd.
//!
//! A member builds its index with [`decode_meta`], and rejects a state store with an invalid pair. The functions that
//! only extract the key rely on that check and return no error. Their result for invalid bytes is empty, which no key
//! is.

use bytes::{BufMut, Bytes, BytesMut};
use prost::encoding::{encode_varint, encoded_len_varint};

const KEY: u8 = 0x0a;
const CREATE: u8 = 0x10;
const MOD: u8 = 0x18;
const VERSION: u8 = 0x20;
const VALUE: u8 = 0x2a;
const LEASE: u8 = 0x30;

/// Key-value pair to encode.
#[derive(Clone, Copy, Debug)]
pub struct KeyValueRef<'a> {
    /// Key, not empty.
    pub key: &'a [u8],
    /// Revision of the first put of this generation; 0 for a tombstone.
    pub create_revision: i64,
    /// Revision of this change.
    pub mod_revision: i64,
    /// Number of puts in this generation; 0 for a tombstone.
    pub version: i64,
    /// Value; empty for a tombstone.
    pub value: &'a [u8],
    /// Attached lease, 0 for none.
    pub lease: i64,
}

fn put_int_field(out: &mut BytesMut, tag: u8, value: i64) {
    if value != 0 {
        out.put_u8(tag);
        encode_varint(value.cast_unsigned(), out);
    }
}

fn put_bytes_field(out: &mut BytesMut, tag: u8, value: &[u8]) {
    if !value.is_empty() {
        out.put_u8(tag);
        encode_varint(value.len() as u64, out);
        out.put_slice(value);
    }
}

/// Returns the encoded bytes of `kv`. They are in `arena` unless they may exceed [`SHARED_PAIR_BYTES_MAX`].
pub fn encode(arena: &mut BytesMut, kv: &KeyValueRef<'_>) -> Bytes {
    // 60 bytes suffice for all tags and numbers.
    let capacity = kv.key.len() + kv.value.len() + 60;
    if capacity > SHARED_PAIR_BYTES_MAX {
        return encode_into(&mut BytesMut::with_capacity(capacity), kv);
    }

    if arena.capacity() < capacity {
        *arena = BytesMut::with_capacity(ARENA_BYTES);
    }
    encode_into(arena, kv)
}

fn encode_into(buffer: &mut BytesMut, kv: &KeyValueRef<'_>) -> Bytes {
    put_bytes_field(buffer, KEY, kv.key);
    put_int_field(buffer, CREATE, kv.create_revision);
    put_int_field(buffer, MOD, kv.mod_revision);
    put_int_field(buffer, VERSION, kv.version);
    put_bytes_field(buffer, VALUE, kv.value);
    put_int_field(buffer, LEASE, kv.lease);
    buffer.split().freeze()
}

/// Size of the buffers that hold consecutive records, in bytes. Few allocations are needed, and a buffer is freed as a
/// whole because records are evicted in order.
pub const ARENA_BYTES: usize = 32 * 1024;
/// Size of the largest pair that shares a buffer with others. A response can hold a larger one without a copy, because that
/// keeps no other memory alive.
pub const SHARED_PAIR_BYTES_MAX: usize = ARENA_BYTES / 8;

/// Returns the key of an encoded pair, empty if the bytes are invalid.
#[must_use]
pub fn key_of(kv: &[u8]) -> &[u8] {
    match key_span(kv) {
        Some((start, end)) => &kv[start..end],
        None => &[],
    }
}

/// Returns the encoded pair up to the end of its key field, empty if the bytes are invalid.
#[must_use]
pub fn key_field(kv: &[u8]) -> &[u8] {
    match key_span(kv) {
        Some((_, end)) => &kv[..end],
        None => &[],
    }
}

/// Returns the key of an encoded pair without copying it, empty if the bytes are invalid.
#[must_use]
pub fn key_bytes(kv: &Bytes) -> Bytes {
    match key_span(kv) {
        Some((start, end)) => kv.slice(start..end),
        None => Bytes::new(),
    }
}

/// Returns the start and end of the key. Both are within `kv`.
fn key_span(kv: &[u8]) -> Option<(usize, usize)> {
    let (&tag, rest) = kv.split_first()?;
    if tag != KEY {
        return None;
    }
    let mut cursor = rest;
    let length = usize::try_from(prost::encoding::decode_varint(&mut cursor).ok()?).ok()?;
    let start = kv.len() - cursor.len();
    let end = start.checked_add(length)?;
    (end <= kv.len()).then_some((start, end))
}

/// Returns the length of tag, length and bytes of a submessage with `len` bytes.
#[must_use]
pub fn framed_len(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

/// Metadata of an encoded pair, as kept in the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KeyValueMeta<'a> {
    /// Key, borrowed from the encoded pair.
    pub key: &'a [u8],
    /// Revision of the first put of the generation.
    pub create_revision: i64,
    /// Number of puts in the generation.
    pub version: i64,
    /// Attached lease, 0 for none.
    pub lease: i64,
}

/// Decodes the metadata of an encoded pair without reading the value. Returns `None` if the bytes are not in canonical
/// form.
#[must_use]
pub fn decode_meta(kv: &[u8]) -> Option<KeyValueMeta<'_>> {
    let (start, end) = key_span(kv)?;
    let mut meta = KeyValueMeta {
        key: kv.get(start..end)?,
        ..KeyValueMeta::default()
    };
    let mut rest = kv.get(end..)?;
    while let Some((&tag, after)) = rest.split_first() {
        rest = after;
        let number = prost::encoding::decode_varint(&mut rest).ok()?;
        match tag {
            CREATE => meta.create_revision = number.cast_signed(),
            VERSION => meta.version = number.cast_signed(),
            LEASE => meta.lease = number.cast_signed(),
            MOD => {}
            VALUE => rest = rest.get(usize::try_from(number).ok()?..)?,
            _ => return None,
        }
    }

    Some(meta)
}
