//! `Maintenance.Snapshot`: the file in chunks, followed by its checksum. As in etcd, responses have no header.

use kvorum_member::MemberHandle;
use kvorum_proto::etcdserverpb::{SnapshotRequest, SnapshotResponse};

use crate::access::credentials::Credentials;
use crate::error::Status;
use crate::grpc::message_stream::MessageStream;
use crate::grpc::response_stream::ResponseStream;
use crate::limits::client::ClientLimiter;
use crate::version::STORAGE_VERSION;

/// Sends the snapshot as fast as the client reads. Stops creating it when the client cancels the call.
pub(crate) async fn snapshot(
    handle: &MemberHandle,
    limiter: &ClientLimiter,
    credentials: &Credentials,
    messages: &mut MessageStream,
    out: &mut ResponseStream,
) -> Result<(), Status> {
    let SnapshotRequest {} = out.receive_single(messages).await?;
    let permit = limiter.acquire_step().await;
    let auth_info = credentials.auth_info(handle).await?;

    // The member creates only a few snapshots concurrently; no client may use all of them.
    let _snapshot_permit = limiter.acquire_snapshot()?;
    let mut stream = handle.maintenance().snapshot(&auth_info).await?;
    drop(permit);
    while let Some(chunk) = stream.next().await? {
        let response = SnapshotResponse {
            header: None,
            remaining_bytes: chunk.remaining_bytes,
            blob: chunk.blob,
            version: STORAGE_VERSION.to_owned(),
        };
        out.send_message(&response).await?;
    }

    Ok(())
}
