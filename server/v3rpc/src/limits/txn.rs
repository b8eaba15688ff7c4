//! Limit of the operations in a transaction, checked before it is decoded: an empty operation takes two bytes, and hundreds
//! once it is decoded.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

/// Size up to which a transaction may be decoded unseen, bytes.
const SMALL_BYTES: usize = 4096;
/// Number of the field with a nested transaction in an operation.
const NESTED: u32 = 4;
/// Deeper ones are refused once the transaction is decoded.
const NESTING_MAX: usize = 32;

/// Returns `true` if a large transaction, or one in it, has more comparisons or operations than this.
pub(crate) fn has_too_many_ops(txn: &[u8], max: usize) -> bool {
    txn.len() > SMALL_BYTES && exceeds(txn, max, 0)
}

fn exceeds(txn: &[u8], max: usize, depth: usize) -> bool {
    // By field number: comparisons, operations, and those of the other branch.
    let mut counts = [0; 4];
    fields(txn).any(|(number, field)| {
        let place = usize::try_from(number).unwrap_or(usize::MAX);
        let Some(count) = counts.get_mut(place) else {
            return false;
        };
        *count += 1;
        let is_nested = |(number, nested)| number == NESTED && exceeds(nested, max, depth + 1);
        *count > max || depth < NESTING_MAX && fields(field).any(is_nested)
    })
}

/// Returns the numbers and contents of the fields with a length, up to the first that is malformed.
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
    fn operations_are_counted_in_each_transaction() {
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
