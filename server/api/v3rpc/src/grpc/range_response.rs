//! Encodes a `RangeResponse` without decoding its key-value pairs, which the store keeps encoded.

use bytes::{BufMut, Bytes, BytesMut};
use kvorum_core::command_result::RangeResult;
use kvorum_proto::etcdserverpb::{RangeResponse, ResponseHeader};
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, encoded_len_varint, key_len},
};

use crate::error::Status;
use crate::grpc::framing::new_message_buffer;

/// Encodes a `RangeResponse` from key-value pairs that are already encoded.
pub(crate) fn range_frame(header: &ResponseHeader, reply: &RangeResult) -> Result<Bytes, Status> {
    let header_bytes = header.encoded_len();
    let pairs_bytes: usize = reply.kvs.iter().map(|kv| field_bytes(2, kv.len())).sum();
    let last_fields = RangeResponse {
        more: reply.more,
        count: reply.count,
        ..RangeResponse::default()
    };
    let message_bytes = field_bytes(1, header_bytes) + pairs_bytes + last_fields.encoded_len();
    let mut buffer = new_message_buffer(message_bytes)?;

    put_length(&mut buffer, 1, header_bytes);
    header.encode_raw(&mut buffer);
    for pair in &reply.kvs {
        put_length(&mut buffer, 2, pair.len());
        buffer.put_slice(pair);
    }
    last_fields.encode_raw(&mut buffer);
    Ok(buffer.freeze())
}

const fn field_bytes(tag: u32, content_bytes: usize) -> usize {
    key_len(tag) + encoded_len_varint(content_bytes as u64) + content_bytes
}

pub(crate) fn put_length(buffer: &mut BytesMut, tag: u32, content_bytes: usize) {
    encode_key(tag, WireType::LengthDelimited, buffer);
    encode_varint(content_bytes as u64, buffer);
}

#[cfg(test)]
mod tests {
    use kvorum_proto::mvccpb::KeyValue;

    use super::*;
    use crate::grpc::framing::{PREFIX_BYTES, encode_message};

    fn pair(size: usize) -> KeyValue {
        KeyValue {
            key: Bytes::from_static(b"key"),
            value: Bytes::from(vec![7; size]),
            create_revision: 2,
            mod_revision: 3,
            version: 2,
            lease: 0,
        }
    }

    #[test]
    fn range_encoding_matches_prost() {
        for (sizes, more, count) in [
            (&[][..], false, 0),
            (&[0][..], false, 1),
            (&[1, 200, 70_000][..], true, 1 << 40),
        ] {
            let kvs: Vec<KeyValue> = sizes.iter().map(|size| pair(*size)).collect();
            let header = ResponseHeader {
                cluster_id: u64::MAX,
                member_id: 1,
                revision: 9,
                raft_term: 2,
            };

            let reply = RangeResult {
                revision: 9,
                kvs: kvs
                    .iter()
                    .map(|pair| Bytes::from(pair.encode_to_vec()))
                    .collect(),
                more,
                count,
            };
            let framed = range_frame(&header, &reply).expect("small");

            let response = RangeResponse {
                header: Some(header),
                kvs,
                more,
                count,
            };
            assert_eq!(&framed[PREFIX_BYTES..], response.encode_to_vec());

            assert_eq!(
                framed[..PREFIX_BYTES],
                encode_message(&response).expect("small")[..PREFIX_BYTES]
            );
        }
    }
}
