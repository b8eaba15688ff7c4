//! Compression of responses.

use std::io::Write as _;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderMap, HeaderValue, header};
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

/// Returns `true` if the client accepts a response in this encoding.
pub(crate) fn accepts(request: &HeaderMap, encoding: &str) -> bool {
    let list = request.get(header::ACCEPT_ENCODING);
    list.and_then(|list| list.to_str().ok())
        .is_some_and(|list| lists(list, encoding))
}

/// Returns `true` if an Accept-Encoding list contains `encoding` without excluding it by `q=0`.
fn lists(list: &str, encoding: &str) -> bool {
    list.split(',').any(|item| {
        let mut parts = item.split(';').map(str::trim);
        let named = parts
            .next()
            .is_some_and(|name| name.eq_ignore_ascii_case(encoding));
        let quality = parts
            .find_map(|part| part.strip_prefix("q="))
            .map(str::parse::<f32>);
        named && !matches!(quality, Some(Ok(0.0)))
    })
}

#[cfg(test)]
mod tests {
    use super::lists;

    #[test]
    fn parses_accept_encoding() {
        assert!(lists("gzip, deflate, br;q=0.9", "br"));
        assert!(!lists("gzip, br;q=0", "br"));
        assert!(!lists("", "gzip"));
        assert!(!lists("brotli", "br"));
    }
}
