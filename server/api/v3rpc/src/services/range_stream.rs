//! `KV.RangeStream` of etcd 3.7: a range in several responses, all at the same revision.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kvorum_core::auth::required_permissions;
use kvorum_member::{MemberHandle, RangeChunk};
use kvorum_proto::etcdserverpb::{
    RangeRequest, ResponseHeader,
    range_request::{SortOrder, SortTarget},
};
use kvorum_telemetry::clients::instances::AttemptKind;

use crate::access::credentials::Credentials;
use crate::connection::instance::Attempt;
use crate::error::Status;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::range_response::put_length;
use crate::grpc::response_stream::ResponseStream;
use crate::grpc::response_writer::{EncodedResponse, range_parts};
use crate::limits::client::ClientLimiter;

/// Sends a range in chunks. The next chunk is read once the client has taken the previous one, so a slow client costs
/// the memory of one. Each chunk acquires a call permit.
pub(crate) async fn range_stream(
    handle: &MemberHandle,
    chunk_bytes: usize,
    limiter: &ClientLimiter,
    credentials: &Credentials,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let request: RangeRequest = out.receive_single(messages).await?;
    check_streamable(&request)?;
    let permit = limiter.acquire_step().await;
    let auth_info = credentials.auth_info(handle).await?;
    out.traffic.set_user(&auth_info);
    out.traffic.key = Some(request.key.clone());

    let chunks = handle
        .range_stream(&auth_info, request.clone(), chunk_bytes)
        .await;
    let attempt = Attempt {
        connection: &out.info.client,
        caller: &auth_info,
        method: out.route.name,
        kind: Some(AttemptKind::Read),
    };
    let error = chunks.as_ref().err().copied();
    attempt.complete(handle, error, &required_permissions::range(&request));
    let mut chunks = chunks?;
    drop(permit);

    loop {
        out.wait_for_capacity().await;
        let permit = limiter.acquire_step().await;
        // Nothing else pays for a small chunk that the client does not read.
        let mut reservation = Arc::clone(&out.info.memory).reserve_exact(0).await?;
        let chunk = chunks.next(&mut reservation).await?;
        drop(permit);
        let last = chunk.last.is_some();
        let header = chunk.last.map(|last| handle.header(last.revision));
        let response = encode_chunk(chunk, header)?.holding(reservation);
        out.send_response(response).await;
        if last {
            return Ok(());
        }
    }
}

/// Rejects ranges that cannot be streamed. As in etcd, general range errors take precedence.
fn check_streamable(request: &RangeRequest) -> Result<(), Status> {
    kvorum_core::mvcc::validate::range(request)?;

    // A target without an order means ascending. etcd accepts that, but sorts each chunk by itself and continues after its
    // last key, which repeats keys.
    let by_key = request.sort_target == SortTarget::Key as i32;
    let is_streamable = match request.sort_order() {
        SortOrder::None => by_key || request.count_only,
        SortOrder::Ascend => by_key,
        SortOrder::Descend => false,
    };
    if !is_streamable {
        return Err(Status::unimplemented(
            "RangeStream does not support custom sort orders",
        ));
    }

    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters.iter().any(|filter| *filter != 0) {
        return Err(Status::unimplemented(
            "RangeStream does not support revision filters",
        ));
    }

    Ok(())
}

/// Encodes a chunk as `RangeStreamResponse` from key-value pairs that are already encoded.
fn encode_chunk(
    chunk: RangeChunk,
    header: Option<ResponseHeader>,
) -> Result<EncodedResponse, Status> {
    let more = chunk.last.is_some_and(|last| last.more);
    let count = chunk.last.map_or(0, |last| last.count);
    let mut parts = range_parts(header, chunk.fields, more, count);

    let mut field = BytesMut::new();
    put_length(&mut field, 1, parts.iter().map(Bytes::len).sum());
    parts.insert(0, field.freeze());
    EncodedResponse::from_parts(parts)
}

#[cfg(test)]
mod tests {
    use kvorum_member::RangeSummary;
    use kvorum_proto::{
        etcdserverpb::{RangeResponse, RangeStreamResponse},
        mvccpb::KeyValue,
    };

    use prost::Message;

    use super::*;
    use crate::error::Code;

    #[test]
    fn chunk_encoding_matches_prost() {
        let pair = KeyValue {
            key: Bytes::from_static(b"k"),
            value: Bytes::from(vec![1; 300]),
            ..Default::default()
        };
        let header = ResponseHeader {
            cluster_id: 1,
            revision: 7,
            ..Default::default()
        };

        let last = RangeSummary {
            revision: 7,
            more: true,
            count: 300,
        };
        for (header, last) in [(None, None), (Some(header), Some(last))] {
            let one_pair = RangeResponse {
                kvs: vec![pair.clone()],
                ..RangeResponse::default()
            };
            let chunk = RangeChunk {
                fields: vec![Bytes::from(one_pair.encode_to_vec()); 3],
                last,
            };
            let response = RangeStreamResponse {
                range_response: Some(RangeResponse {
                    header,
                    kvs: vec![pair.clone(); 3],
                    more: last.is_some(),
                    count: last.map_or(0, |last| last.count),
                }),
            };
            let encoded = encode_chunk(chunk, header).expect("small");
            assert_eq!(encoded.into_message(), response.encode_to_vec());
        }
    }

    #[test]
    fn only_key_order_streams() {
        let request = |sort_order: SortOrder, sort_target: SortTarget, min_mod_revision| {
            let request = RangeRequest {
                key: Bytes::from_static(b"k"),
                sort_order: sort_order.into(),
                sort_target: sort_target.into(),
                min_mod_revision,
                ..Default::default()
            };
            check_streamable(&request)
        };
        assert_eq!(request(SortOrder::None, SortTarget::Key, 0), Ok(()));
        assert_eq!(request(SortOrder::Ascend, SortTarget::Key, 0), Ok(()));

        for (order, target, filter, text) in [
            (SortOrder::Descend, SortTarget::Key, 0, "custom sort orders"),
            (SortOrder::None, SortTarget::Value, 0, "custom sort orders"),
            (SortOrder::Ascend, SortTarget::Mod, 1, "custom sort orders"),
            (SortOrder::None, SortTarget::Key, 1, "revision filters"),
        ] {
            let status = request(order, target, filter).expect_err("not streamed");
            assert_eq!(status.code, Code::Unimplemented);
            assert_eq!(
                status.message,
                format!("RangeStream does not support {text}")
            );
        }
    }
}
