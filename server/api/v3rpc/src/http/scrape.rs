//! `/metrics` in the Prometheus text format, compressed if the scraper accepts gzip.

use std::{
    io::{self, Write},
    sync::Arc,
};

use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use kvorum_member::MemberHandle;
use prometheus::TextEncoder;

use super::{go_error, text};
use crate::context::IoContext;
use crate::limits::client::DetachedPermit;

const PROMETHEUS_TEXT: HeaderValue =
    HeaderValue::from_static("text/plain; version=0.0.4; charset=utf-8; escaping=underscores");

/// Renders the metrics on a blocking thread, so that encoding thousands of lines does not delay clients.
pub(super) async fn scrape(
    cx: &IoContext,
    headers: &HeaderMap,
    permit: DetachedPermit,
) -> Response<Bytes> {
    let handle = cx.handle.clone();
    let metrics = Arc::clone(&cx.metrics);
    let gzip = accepts_gzip(headers);
    let rendering = tokio::task::spawn_blocking(move || {
        // The work continues if the scraper disconnects, so it owns the permit.
        let _permit = permit;
        metrics.scrapes.in_flight.inc();
        let body = body(&handle, gzip);
        metrics.scrapes.in_flight.dec();
        body
    });

    // A join error means that the runtime is shutting down.
    match rendering.await.map_err(io::Error::other).flatten() {
        Ok(body) => {
            cx.metrics.scrapes.done("200");
            let mut response = text(StatusCode::OK, PROMETHEUS_TEXT, body);
            if gzip {
                let gzip = HeaderValue::from_static("gzip");
                response
                    .headers_mut()
                    .insert(header::CONTENT_ENCODING, gzip);
            }
            response
        }
        Err(error) => {
            cx.metrics.scrapes.done("500");
            let message = format!("An error has occurred while serving metrics:\n\n{error}");
            go_error(StatusCode::INTERNAL_SERVER_ERROR, &message)
        }
    }
}

fn body(handle: &MemberHandle, gzip: bool) -> io::Result<Bytes> {
    let text = TextEncoder::new()
        .encode_to_string(&handle.gather())
        .map_err(io::Error::other)?;
    if !gzip {
        return Ok(text.into());
    }
    let mut encoder = GzEncoder::new(Vec::with_capacity(16 * 1024), Compression::fast());
    encoder.write_all(text.as_bytes())?;
    Ok(encoder.finish()?.into())
}

/// Returns `true` if `Accept-Encoding` lists gzip with a nonzero quality.
fn accepts_gzip(headers: &HeaderMap) -> bool {
    let lists = headers.get_all(header::ACCEPT_ENCODING).iter();
    lists.filter_map(|list| list.to_str().ok()).any(|list| {
        let list = list.to_ascii_lowercase();
        let mut items = list.split(',').map(str::trim);
        items.any(|item| item.starts_with("gzip") && !item.ends_with("q=0"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_accept_encoding() {
        let accepts = |list: &'static str| {
            let mut headers = HeaderMap::new();
            headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static(list));
            accepts_gzip(&headers)
        };
        assert!(accepts("gzip"));
        assert!(accepts("zstd, deflate;q=0.5, GZIP;q=0.1"));
        assert!(!accepts("gzip;q=0"));
        assert!(!accepts("zstd"));
        assert!(!accepts(""));
        assert!(!accepts_gzip(&HeaderMap::new()));
    }
}
