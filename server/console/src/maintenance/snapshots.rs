//! Snapshots: download of a new one, and the check of a file.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use futures_util::stream::{self, StreamExt};
use kvorum_console_api::{ErrorCode, MemberIdentity, SnapshotSummary, format};
use kvorum_member::{
    ConnectionInfo, SnapshotChunk, SnapshotError, SnapshotStream, SnapshotUploadError,
};

use crate::audit_record::{AuditRecord, record};
use crate::error::ApiError;
use crate::login::Caller;
use crate::state::{ConsoleState, ConsoleStateExt};
use crate::store::member::unix_ms;
use crate::web::response::json_response;
use crate::web::upload::Upload;

/// SHA-256 at the end of a snapshot file.
const DIGEST_BYTES: u64 = 32;

/// Takes a snapshot and sends it as a file. Recorded in the audit log, as it contains all data.
pub(crate) async fn download(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
) -> Result<Response, ApiError> {
    let begun = begin(&console, &caller).await;
    let attempt = AuditRecord {
        what: "snapshot downloaded",
        detail: match &begun {
            Ok((_, first)) => format!("at revision {}", format::signed(first.revision)),
            Err(_) => String::new(),
        },
    };
    record(&console.gate, &caller, &peer, attempt, &begun).await?;

    let (snapshot, first) = begun?;
    let bytes = first.blob.len() as u64 + first.remaining_bytes + DIGEST_BYTES;
    let identity = console.source.overview().identity;
    let name = file_name(&identity, first.revision, unix_ms());
    let gate = Arc::clone(&console.gate);
    let rest = stream::try_unfold(snapshot, move |mut snapshot| {
        let may_go_on = gate.may_go_on(&caller, &peer);
        async move {
            if !may_go_on {
                return Err("the session has ended".to_owned());
            }
            let chunk = snapshot.next().await.map_err(|error| error.to_string())?;
            Ok(chunk.map(|chunk| (chunk.blob, snapshot)))
        }
    });

    let first = stream::iter([Ok::<Bytes, String>(first.blob)]);
    // An error, or an end before the announced size, breaks the connection: no browser takes half a file for a whole one.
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

/// Starts a snapshot, and waits for its first part, which exists once the whole file does.
async fn begin(
    console: &ConsoleState,
    caller: &Caller,
) -> Result<(SnapshotStream, SnapshotChunk), ApiError> {
    let unavailable =
        |error: SnapshotError| ApiError::new(ErrorCode::Unavailable, error.to_string());
    let mut snapshot = console
        .source
        .snapshot(caller.auth_info())
        .await
        .map_err(unavailable)?;
    let first = snapshot.next().await.map_err(unavailable)?;
    let stopped = || ApiError::new(ErrorCode::Unavailable, "the member is stopping");
    Ok((snapshot, first.ok_or_else(stopped)?))
}

/// Returns the name of a file with the cluster, the revision and the time.
fn file_name(identity: &MemberIdentity, revision: i64, unix_ms: u64) -> String {
    let cluster = match identity.cluster_name.as_str() {
        "" => &identity.cluster_id,
        name => name,
    };
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    let cluster: String = cluster
        .chars()
        .map(|c| if is_plain(c) { c } else { '_' })
        .collect();
    let mut time = format::moment(i64::try_from(unix_ms).unwrap_or(i64::MAX));
    time.retain(|c| c.is_ascii_alphanumeric());
    format!("{cluster}-revision-{revision}-{time}.db")
}

/// Checks a snapshot file that is sent as the body.
pub(crate) async fn check(
    State(console): ConsoleStateExt,
    Extension(peer): Extension<ConnectionInfo>,
    Extension(caller): Extension<Caller>,
    body: Body,
) -> Result<Response, ApiError> {
    let mut upload = Upload::new(body);
    let summary = receive(&console, (&caller, &peer), &mut upload).await;
    upload.discard_rest().await;
    Ok(json_response(&summary?))
}

async fn receive(
    console: &ConsoleState,
    (caller, peer): (&Caller, &ConnectionInfo),
    upload: &mut Upload,
) -> Result<SnapshotSummary, ApiError> {
    let mut file = console.source.receive_snapshot(&caller.auth_info())?;
    while let Some(piece) = upload.next().await? {
        if !console.gate.may_go_on(caller, peer) {
            return Err(ApiError::new(
                ErrorCode::SignInRequired,
                "the session has ended",
            ));
        }
        file = blocking(move || file.write(&piece).map(|()| file)).await?;
    }

    let status = blocking(move || file.check()).await?;
    Ok(SnapshotSummary {
        revision: status.revision,
        keys: status.total_keys.map(|keys| keys as u64),
        bytes: status.total_size,
        hash: format!("{:x}", status.hash),
    })
}

/// Does something that waits for a disk.
async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SnapshotUploadError> + Send + 'static,
) -> Result<T, ApiError> {
    let result = tokio::task::spawn_blocking(work).await;
    let result = result.map_err(|error| ApiError::new(ErrorCode::Internal, error.to_string()))?;
    Ok(result?)
}

impl From<SnapshotUploadError> for ApiError {
    fn from(error: SnapshotUploadError) -> Self {
        let code = match &error {
            SnapshotUploadError::Rejected(_) => ErrorCode::Unavailable,
            SnapshotUploadError::TooLarge(_) => ErrorCode::TooLarge,
            SnapshotUploadError::Unusable(error) if error.is_corruption() => {
                ErrorCode::Unprocessable
            }
            SnapshotUploadError::Unusable(_) => ErrorCode::Unavailable,
        };
        Self::new(code, error.to_string())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_is_named_after_its_cluster_and_content() {
        let identity = MemberIdentity {
            cluster_name: "my \"cluster\"/ä".into(),
            ..MemberIdentity::default()
        };
        assert_eq!(
            file_name(&identity, 1234, 951_782_400_000),
            "my__cluster___-revision-1234-20000229T000000Z.db"
        );
    }
}
