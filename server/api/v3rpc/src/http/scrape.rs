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
    let gzip = kvorum_net::accepts_encoding(headers, "gzip");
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
    // Level 1 has fixed codes, which suit text badly.
    let mut encoder = GzEncoder::new(Vec::with_capacity(16 * 1024), Compression::new(2));
    encoder.write_all(text.as_bytes())?;
    Ok(encoder.finish()?.into())
}
