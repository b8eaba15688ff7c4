//! Checks the number of operations in a transaction before decoding it: an empty operation takes two bytes on the wire,
//! but hundreds once decoded.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Transactions up to this size are decoded without the check.
const SMALL_BYTES: usize = 4096;
/// Memory of a decoded operation and its response, in bytes.
const OP_BYTES: usize = 400;
/// Memory that a decoded transaction may always have, in bytes. It suffices for 5,000 operations.
pub(crate) const DECODED_BYTES_MIN: usize = 2 << 20;
/// Field number of a nested transaction in `RequestOp`.
const NESTED: u32 = 4;
/// Maximum depth that is checked. Deeper transactions are rejected after decoding.
const NESTING_MAX: usize = 32;

/// Returns `true` if a large transaction, or one nested in it, has more than `max` comparisons or operations.
pub(crate) fn has_too_many_ops(txn: &[u8], max: usize) -> bool {
    txn.len() > SMALL_BYTES && exceeds(txn, max, 0)
}

/// Estimates the memory of a transaction's operations and their responses when they are decoded, in bytes.
pub(crate) fn decoded_bytes(txn: &[u8]) -> usize {
    count_ops(txn, 0) * OP_BYTES
}

/// Estimates the memory of the lists in any other request when they are decoded, such as the URLs of a member, in bytes.
pub(crate) fn list_bytes(message: &[u8]) -> usize {
    if message.len() <= SMALL_BYTES {
        return 0;
    }
    fields(message).count() * OP_BYTES
}

fn count_ops(txn: &[u8], depth: usize) -> usize {
    if depth > NESTING_MAX {
        return txn.len() / 2;
    }

    let nested = |op| fields(op).filter(|(number, _)| *number == NESTED);
    let count = |(_, op)| {
        1 + nested(op)
            .map(|(_, txn)| count_ops(txn, depth + 1))
            .sum::<usize>()
    };
    fields(txn).map(count).sum()
}

fn exceeds(txn: &[u8], max: usize, depth: usize) -> bool {
    // Indexed by field number: `compare`, `success` and `failure`.
    let mut counts = [0; 4];
    fields(txn).any(|(number, field)| {
        let index = usize::try_from(number).unwrap_or(usize::MAX);
        let Some(count) = counts.get_mut(index) else {
            return false;
        };
        *count += 1;
        let is_nested = |(number, nested)| number == NESTED && exceeds(nested, max, depth + 1);
        *count > max || depth < NESTING_MAX && fields(field).any(is_nested)
    })
}

/// Returns the numbers and contents of the length-delimited fields, up to the first malformed one.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        loop {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let bytes = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                let (field, rest) = message.split_at_checked(bytes)?;
                message = rest;
                return Some((number, field));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
    })
}

#[cfg(test)]
mod tests {
    use kvorum_proto::etcdserverpb::{RequestOp, TxnRequest, request_op::Request};
    use prost::Message as _;

    use super::*;

    #[test]
    fn counts_operations_per_nested_txn() {
        let many = |count| TxnRequest {
            failure: vec![RequestOp::default(); count],
            ..TxnRequest::default()
        };
        let within = |txn| TxnRequest {
            success: vec![RequestOp {
                request: Some(Request::RequestTxn(txn)),
            }],
            ..TxnRequest::default()
        };

        for (txn, expected) in [
            (many(3000), false),
            (many(3001), true),
            (within(within(many(3000))), false),
            (within(within(many(3001))), true),
        ] {
            assert_eq!(has_too_many_ops(&txn.encode_to_vec(), 3000), expected);
        }

        assert!(!has_too_many_ops(&[0xff; 5000], 0), "no message");
    }
}
