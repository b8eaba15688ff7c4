//! Encodes key-value pairs as fields of a `RangeResponse`. Small ones are copied into buffers, and large ones referenced.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::mvcc::encoding::SHARED_PAIR_BYTES_MAX;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// Size of the buffers into which small key-value pairs are copied.
const CHUNK_BYTES: usize = 64 * 1024;
/// Field number of the pairs in a `RangeResponse`.
const KVS_FIELD: u32 = 2;

/// Returns the encoded size of a key-value pair as a message field.
pub(super) fn field_bytes(kv: &[u8]) -> usize {
    1 + encoded_len_varint(kv.len() as u64) + kv.len()
}

/// Returns the part of `field_bytes` that is copied into the response. A pair with a buffer of its own is only referenced.
fn copied_bytes(kv: &[u8]) -> usize {
    if kv.len() > SHARED_PAIR_BYTES_MAX {
        field_bytes(kv) - kv.len()
    } else {
        field_bytes(kv)
    }
}

#[derive(Default)]
pub(super) struct PairEncoder {
    chunks: Vec<Bytes>,
    current_chunk: BytesMut,
}

impl PairEncoder {
    pub(super) fn extend(&mut self, kvs: Vec<Bytes>) {
        let mut upcoming_bytes: usize = kvs.iter().map(|kv| copied_bytes(kv)).sum();

        for kv in kvs {
            let needed = copied_bytes(&kv);
            if self.current_chunk.capacity() - self.current_chunk.len() < needed {
                self.finish_chunk();
                let capacity = upcoming_bytes.min(CHUNK_BYTES);
                self.current_chunk = BytesMut::with_capacity(capacity.max(needed));
            }
            upcoming_bytes -= needed;

            let chunk = &mut self.current_chunk;
            encode_key(KVS_FIELD, WireType::LengthDelimited, chunk);
            encode_varint(kv.len() as u64, chunk);
            if kv.len() > SHARED_PAIR_BYTES_MAX {
                self.finish_chunk();
                self.chunks.push(kv);
            } else {
                chunk.put_slice(&kv);
            }
        }
    }

    fn finish_chunk(&mut self) {
        if !self.current_chunk.is_empty() {
            self.chunks.push(self.current_chunk.split().freeze());
        }
    }

    /// Returns the encoded fields, split at any byte.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.finish_chunk();
        self.chunks
    }
}
