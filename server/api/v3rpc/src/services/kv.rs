//! KV service. It bypasses tonic, so that already encoded key-value pairs are copied directly into the response buffer.
//! A tonic service took 1.1 to 1.4 times as much CPU time per small call.

use std::cell::Cell;

use bytes::Bytes;
use kvorum_core::Error;
use kvorum_member::{AuthInfo, MemberHandle, MemoryReservation, RangeOutput};
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::response_op::Response::{ResponseDeleteRange, ResponseTxn};
use kvorum_proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest};
use kvorum_telemetry::clients::Deletion;
use prost::Message;

use crate::error::Status;
use crate::grpc::framing::encode_message;
use crate::grpc::range_response::range_frame;
use crate::grpc::response_writer::{EncodedResponse, encode_large_range};
use crate::limits::txn::{DECODED_BYTES_MIN, decoded_bytes, has_too_many_ops};
use crate::message_codec::decode;
use crate::services::caller::Caller;
use crate::services::service_context::ServiceContext;

pub(crate) async fn put(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    mut reservation: MemoryReservation,
    message: Bytes,
) -> Result<EncodedResponse, Status> {
    let put = handle.put_with_reservation(auth_info, decode(message)?, Some(&mut reservation));
    let message = encode_message(&put.await?)?;
    Ok(EncodedResponse::with_reservation(message, reservation))
}

/// Reads a range of any size.
pub(crate) async fn range(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    mut reservation: MemoryReservation,
    message: Bytes,
) -> Result<EncodedResponse, Status> {
    match handle
        .range_any_size(auth_info, decode(message)?, &mut reservation)
        .await?
    {
        RangeOutput::Small(reply) => {
            range_frame(&handle.header(reply.revision), &reply).map(EncodedResponse::from)
        }
        RangeOutput::Large(range) => {
            let response = encode_large_range(&handle.header(range.revision), range)?;
            Ok(response.holding(reservation))
        }
    }
}

/// Deletes a range. With `prev_kv` the response is as large as everything that was deleted.
pub(crate) async fn delete_range(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    mut reservation: MemoryReservation,
    message: Bytes,
    on_deletion: impl AsyncFnOnce(Deletion),
) -> Result<EncodedResponse, Status> {
    let request: DeleteRangeRequest = decode(message)?;
    let response = handle
        .delete_range_with_reservation(auth_info, request.clone(), &mut reservation)
        .await?;
    let revision = response.header.unwrap_or_default().revision;
    if let Some(deletion) = Deletion::of_range(&request, response.deleted, revision) {
        on_deletion(deletion).await;
    }

    encode_with_reservation(response, reservation)
}

/// What a transaction turns out to be, for the metrics and the table of instances.
#[derive(Default)]
pub(crate) struct TxnFacts {
    pub(crate) is_read_only: Cell<bool>,
    pub(crate) has_failed_comparison: Cell<bool>,
}

/// Executes a transaction. The headers of the nested responses stay as the state machine created them.
pub(crate) async fn txn(
    handle: &MemberHandle,
    auth_info: &AuthInfo,
    mut reservation: MemoryReservation,
    message: Bytes,
    facts: &TxnFacts,
    on_deletion: impl AsyncFnOnce(Deletion),
) -> Result<EncodedResponse, Status> {
    let decoded_bytes = decoded_bytes(&message);
    // Every member decodes the operations, and only this one can reserve memory for that.
    if has_too_many_ops(&message, handle.txn_ops_max())
        || decoded_bytes > (handle.memory().capacity_bytes() / 5).max(DECODED_BYTES_MIN)
    {
        return Err(Error::TooManyOps.into());
    }

    reservation.grow(decoded_bytes).await?;
    let request = decode(message.clone())?;
    facts
        .is_read_only
        .set(kvorum_core::mvcc::txn::is_read_only(&request));
    let response = handle
        .txn_with_reservation(auth_info, request, &mut reservation)
        .await?;
    facts.has_failed_comparison.set(!response.succeeded);

    // The request is decoded again, so that the many transactions without a deletion need no copy of it.
    let revision = response.header.unwrap_or_default().revision;
    let may_delete = response
        .responses
        .iter()
        .any(|op| matches!(op.response, Some(ResponseDeleteRange(_) | ResponseTxn(_))));
    if may_delete && let Some(deletion) = Deletion::of_txn(&decode(message)?, &response, revision) {
        on_deletion(deletion).await;
    }

    encode_with_reservation(response, reservation)
}

/// Encodes a response and drops it, so that only the encoding takes memory.
fn encode_with_reservation(
    response: impl Message,
    reservation: MemoryReservation,
) -> Result<EncodedResponse, Status> {
    let message = encode_message(&response)?;
    drop(response);
    Ok(EncodedResponse::with_reservation(message, reservation))
}

/// Audits only the compactions of administrators under kvorum's rules. The others are routine: kube-apiserver sends one
/// every five minutes, which would displace all other records, and under etcd's rules it has the root role.
pub(crate) async fn compact(
    context: &ServiceContext,
    caller: &Caller,
    message: Bytes,
) -> Result<Bytes, Status> {
    let request: CompactionRequest = decode(message)?;
    let by = caller.auth_info();
    let is_audited =
        caller.identity.administrator.is_some() && (by.is_internal() || by.has_native_rules());
    if !is_audited {
        return encode_message(&context.handle.compact(by, request).await?);
    }

    let description = (
        AuditOperation::HistoryCompacted,
        format!("at revision {}", request.revision),
    );
    let compacting = context.run_audited(caller, description, async move |handle, by| {
        handle.compact(&by, request).await
    });
    encode_message(&compacting.await?)
}
