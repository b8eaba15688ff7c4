//! KV service. It bypasses tonic, so that already encoded key-value pairs are copied directly into the response buffer.
//! A tonic service took 1.1 to 1.4 times as much CPU time per small call.

use bytes::Bytes;
use kvorum_member::{AuthInfo, MemberHandle, MemoryReservation};
use kvorum_proto::{AuditOperation, etcdserverpb::CompactionRequest};

use crate::error::Status;
use crate::grpc::framing::encode_message;
use crate::grpc::response_writer::EncodedResponse;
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
