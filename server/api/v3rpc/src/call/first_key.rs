//! Finds the first key of a KV request without decoding it.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::route::Unary;

/// Returns the first key of a KV request.
pub(super) fn first_key(rpc: Unary, message: &[u8]) -> Option<&[u8]> {
    let (part, key, _) = first_part(rpc, message)?;
    field(part, key)
}

/// Returns the first key of a KV request, and the end of its range.
pub(super) fn first_range(rpc: Unary, message: &[u8]) -> Option<(&[u8], &[u8])> {
    let (part, key, range_end) = first_part(rpc, message)?;
    let range_end = range_end.and_then(|range_end| field(part, range_end));
    Some((field(part, key)?, range_end.unwrap_or_default()))
}

/// Returns the first compare or operation of a KV request, with the field numbers of its key and its range end. Reads the
/// encoded message, because a decoded one can take a hundred times the memory.
fn first_part(mut rpc: Unary, mut message: &[u8]) -> Option<(&[u8], u32, Option<u32>)> {
    // Field numbers in rpc.proto.
    const KEY: u32 = 1;
    const RANGE_END: u32 = 2;
    const TXN_COMPARE: u32 = 1;
    const TXN_SUCCESS: u32 = 2;
    const COMPARE_KEY: u32 = 3;
    const COMPARE_RANGE_END: u32 = 64;
    const OPERATIONS: [(u32, Unary); 4] = [
        (1, Unary::Range),
        (2, Unary::Put),
        (3, Unary::DeleteRange),
        (4, Unary::Txn),
    ];

    while rpc == Unary::Txn {
        if let Some(compare) = field(message, TXN_COMPARE) {
            return Some((compare, COMPARE_KEY, Some(COMPARE_RANGE_END)));
        }

        let operation = field(message, TXN_SUCCESS)?;
        let request = |(number, rpc)| Some((rpc, field(operation, number)?));
        (rpc, message) = OPERATIONS.into_iter().find_map(request)?;
    }

    match rpc {
        Unary::Range | Unary::DeleteRange => Some((message, KEY, Some(RANGE_END))),
        Unary::Put => Some((message, KEY, None)),
        _ => None,
    }
}

/// Returns the first length-delimited field with the given number.
fn field(mut message: &[u8], wanted: u32) -> Option<&[u8]> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        if wire_type == WireType::LengthDelimited && number == wanted {
            let length = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
            return message.get(..length);
        }
        skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
    }
    None
}

#[cfg(test)]
mod tests {
    use kvorum_proto::etcdserverpb::{
        Compare, PutRequest, RequestOp, TxnRequest, request_op::Request,
    };
    use prost::Message as _;

    use super::*;

    #[test]
    fn finds_first_key_of_txn() {
        let put = PutRequest {
            key: "written".into(),
            ..PutRequest::default()
        };
        let mut txn = TxnRequest::default();
        txn.success.push(RequestOp {
            request: Some(Request::RequestPut(put)),
        });
        assert_eq!(
            first_key(Unary::Txn, &txn.encode_to_vec()),
            Some(&b"written"[..])
        );

        txn.compare.push(Compare {
            target: 2,
            key: "compared".into(),
            range_end: "end".into(),
            ..Compare::default()
        });
        let message = txn.encode_to_vec();
        assert_eq!(first_key(Unary::Txn, &message), Some(&b"compared"[..]));
        assert_eq!(
            first_range(Unary::Txn, &message),
            Some((&b"compared"[..], &b"end"[..]))
        );
        assert_eq!(first_key(Unary::Txn, &message[..5]), None);
    }
}
