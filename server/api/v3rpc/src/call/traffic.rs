//! Attributes unary calls to their client and key prefix, for the console's Clients page.

use http::{HeaderValue, header};
use kvorum_telemetry::clients::TrafficSample;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use crate::call::slow_request::CompletedCall;
use crate::context::IoContext;
use crate::route::{Route, Unary};

/// Counts a unary call whose response has `sent_bytes`.
pub(crate) fn record_call(
    cx: &IoContext,
    route: &Route,
    call: &CompletedCall<'_>,
    sent_bytes: usize,
) {
    let certificate_user = call.connection.identity.user().map(|user| &**user);
    let user_agent = call.headers.get(header::USER_AGENT);
    let sample = TrafficSample {
        address: call.connection.from,
        user: call
            .auth_info
            .user_name()
            .or(certificate_user)
            .unwrap_or_default(),
        user_agent: user_agent.map_or(&[], HeaderValue::as_bytes),
        method: route.name,
        key: first_key(call.rpc, &call.message),
        requests: 1,
        failed: call.error.is_some(),
        received_bytes: call.message.len(),
        sent_bytes,
    };
    cx.traffic.record(&sample, call.completed);
}

/// Returns the first key of a KV request. Reads the encoded message, because decoding it again would allocate.
pub(super) fn first_key(rpc: Unary, message: &[u8]) -> Option<&[u8]> {
    // Field numbers in rpc.proto.
    const KEY: u32 = 1;
    const TXN_COMPARE: u32 = 1;
    const TXN_SUCCESS: u32 = 2;
    const COMPARE_KEY: u32 = 3;
    const RANGE_PUT_OR_DELETE: [u32; 3] = [1, 2, 3];

    match rpc {
        Unary::Range | Unary::Put | Unary::DeleteRange => field(message, &[KEY]),
        Unary::Txn => match field(message, &[TXN_COMPARE]) {
            Some(compare) => field(compare, &[COMPARE_KEY]),
            None => field(
                field(field(message, &[TXN_SUCCESS])?, &RANGE_PUT_OR_DELETE)?,
                &[KEY],
            ),
        },
        _ => None,
    }
}

/// Returns the first length-delimited field with one of the given numbers.
fn field<'a>(mut message: &'a [u8], numbers: &[u32]) -> Option<&'a [u8]> {
    while !message.is_empty() {
        let (number, wire_type) = decode_key(&mut message).ok()?;
        if wire_type == WireType::LengthDelimited && numbers.contains(&number) {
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
            ..Compare::default()
        });
        let message = txn.encode_to_vec();
        assert_eq!(first_key(Unary::Txn, &message), Some(&b"compared"[..]));
        assert_eq!(first_key(Unary::Txn, &message[..5]), None);
    }
}
