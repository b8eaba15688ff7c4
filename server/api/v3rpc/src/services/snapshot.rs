//! `Maintenance.Snapshot`: the file in chunks, followed by its checksum. As in etcd, responses have no header.

use std::sync::Arc;

use kvorum_core::etcd_version::STORAGE_VERSION;
use kvorum_member::MemberHandle;
use kvorum_proto::AuditOperation;
use kvorum_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};
use kvorum_telemetry::ClientOrigin;

use crate::access::credentials::Credentials;
use crate::error::Status;
use crate::grpc::framing::encode_message;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::limits::client::ClientLimiter;
use crate::services::audit;

/// Sends the snapshot as fast as the client reads. Stops creating it when the client cancels the call.
pub(crate) async fn snapshot(
    handle: &MemberHandle,
    limiter: &ClientLimiter,
    credentials: &Credentials,
    origin: &ClientOrigin,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let SnapshotRequest {} = out.receive_single(messages).await?;
    let permit = limiter.acquire_step().await;
    let caller = credentials.identify(handle).await?;
    drop(permit);

    let connection = Some(Arc::clone(&out.info.progress));
    let maintenance = handle.maintenance();
    let mut stream = maintenance.snapshot(&caller.auth_info, connection).await?;

    let cert_user = Some(&*origin.user).filter(|user| !user.is_empty());
    let description = (AuditOperation::SnapshotDownloaded, "");
    audit::write(
        handle,
        audit::event(&caller, cert_user, origin.address, description),
    )
    .await;

    while let Some(chunk) = stream.next().await? {
        let response = SnapshotResponse {
            header: None,
            remaining_bytes: chunk.remaining_bytes,
            blob: chunk.blob,
            version: STORAGE_VERSION.to_owned(),
        };
        out.send_response(encode_message(&response)?.into()).await;
    }

    Ok(())
}
