//! Route that downloads a snapshot.

use std::sync::Arc;

use axum::body::Body;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use futures_util::stream::{self, StreamExt};
use kvorum_admin::audit::AuditRecord;
use kvorum_admin_api::{Empty, MemberIdentity, format};
use kvorum_member::{AdminError, SnapshotChunk, SnapshotError, SnapshotStream};
use kvorum_proto::AuditOperation;
use kvorum_types::Timestamp;

use crate::call::{Call, record};
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;

/// Length of the SHA-256 digest at the end of a snapshot file.
const DIGEST_BYTES: u64 = 32;

/// Takes a snapshot and sends it as a file. The download is audited, because it contains all data.
pub(crate) async fn download(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    _: Empty,
) -> Result<Response, AdminError> {
    let started = start(&console, &caller).await;
    let attempt = AuditRecord {
        operation: AuditOperation::SnapshotDownloaded,
        detail: match &started {
            Ok((_, first)) => format!("at revision {}", format::signed(first.revision)),
            Err(_) => String::new(),
        },
    };
    record(&console.gate, &caller, &peer, attempt, &started).await?;

    let (snapshot, first) = started?;
    let bytes = first.blob.len() as u64 + first.remaining_bytes + DIGEST_BYTES;
    let identity = console.admin.overview().identity;
    let name = file_name(&identity, first.revision, Timestamp::now());
    let gate = Arc::clone(&console.gate);
    let rest = stream::try_unfold(snapshot, move |mut snapshot| {
        let should_continue = gate.should_continue(&caller, &peer);
        async move {
            if !should_continue {
                return Err(AdminError::session_ended());
            }
            let chunk = snapshot
                .next()
                .await
                .map_err(|error| AdminError::unavailable(error.to_string()))?;
            Ok(chunk.map(|chunk| (chunk.blob, snapshot)))
        }
    });

    let first = stream::iter([Ok(first.blob)]);
    // An error, or a body shorter than `Content-Length`, aborts the connection, so a browser cannot mistake a truncated
    // file for a complete one.
    let file = first.chain(rest).take_until(console.feed.stopped());
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream".to_owned()),
        (header::CONTENT_LENGTH, bytes.to_string()),
        (
            header::CONTENT_DISPOSITION,
            format!("attachment; filename=\"{name}\""),
        ),
        (header::CACHE_CONTROL, "no-store".to_owned()),
    ];
    Ok((headers, Body::from_stream(file)).into_response())
}

/// Starts a snapshot and waits for its first chunk, which is available once the whole file has been written.
async fn start(
    console: &ConsoleState,
    caller: &ConsoleCaller,
) -> Result<(SnapshotStream, SnapshotChunk), AdminError> {
    let unavailable = |error: SnapshotError| AdminError::unavailable(error.to_string());
    let auth_info = console.store.current(caller.auth_info());
    let mut snapshot = console
        .member
        .maintenance()
        .snapshot(&auth_info, kvorum_member::request_memory::connection())
        .await
        .map_err(unavailable)?;
    let first = snapshot.next().await.map_err(unavailable)?;
    let stopped = || AdminError::unavailable("the member is stopping");
    Ok((snapshot, first.ok_or_else(stopped)?))
}

/// Returns a file name made of the cluster name, the revision and the time.
fn file_name(identity: &MemberIdentity, revision: i64, now: Timestamp) -> String {
    let cluster = match identity.cluster_name.as_str() {
        "" => identity.cluster_id.to_string(),
        name => name.to_owned(),
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let cluster: String = cluster
        .chars()
        .map(|c| if is_plain(c) { c } else { '_' })
        .collect();
    let mut time = now.to_string();
    time.retain(|c| c.is_ascii_alphanumeric());
    format!("{cluster}-revision-{revision}-{time}.db")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sanitizes_file_name() {
        let identity = MemberIdentity {
            cluster_name: "my \"cluster\"/ä".into(),
            ..MemberIdentity::default()
        };
        assert_eq!(
            file_name(&identity, 1234, Timestamp::from_unix_ms(951_782_400_000)),
            "my__cluster___-revision-1234-20000229T000000Z.db"
        );
    }
}
