//! Compression of responses.

use std::io::Write as _;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use kvorum_admin_api::ErrorCode;
use kvorum_member::{AdminError, request_memory};

/// Smaller bodies fit into one packet anyway.
const BODY_BYTES_MIN: usize = 1024;

/// Compresses a response whose body is already in memory.
pub(crate) async fn gzip(response: Response) -> Result<Response, AdminError> {
    let internal = |error: &dyn ToString| AdminError::new(ErrorCode::Internal, error.to_string());
    let (mut head, body) = response.into_parts();
    let body = to_bytes(body, usize::MAX)
        .await
        .map_err(|error| internal(&error))?;
    if body.len() < BODY_BYTES_MIN {
        return Ok(Response::from_parts(head, body.into()));
    }

    // The encoder has large tables, so it is created where the request is charged for it.
    let output = Vec::with_capacity(body.len());
    let mut encoder = GzEncoder::new(output, Compression::new(3));
    request_memory::check()?;

    let compress = move || encoder.write_all(&body).and_then(|()| encoder.finish());
    let compressed = request_memory::spawn_blocking(compress).await?;
    let mut compressed = compressed.map_err(|error| internal(&error))?;
    compressed.shrink_to_fit();

    head.headers
        .insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
    Ok(Response::from_parts(head, Body::from(compressed)))
}
