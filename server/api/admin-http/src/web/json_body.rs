//! Parsing of JSON request bodies, with a size limit.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, header};
use futures_util::StreamExt as _;
use kvorum_member::{AdminError, request_memory};
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Default body size limit, larger than any console form needs.
pub(crate) const FORM_BYTES_MAX: usize = 16 * 1024;
/// 2^53, up to which an `f64` represents every integer exactly.
const INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
/// Time limit for receiving a body, where one applies.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// A value in a body is there as text, parsed and decoded at the same time.
const BODY_COPIES: usize = 3;

/// Parses a body of at most `bytes_max` bytes.
pub(crate) async fn read_json<T: DeserializeOwned>(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<T, AdminError> {
    let text = read_body(headers, body, bytes_max).await?;

    // serde's error is discarded, because it may quote a password from the body.
    let request = parse(&text);
    let request =
        request.ok_or_else(|| AdminError::invalid("the body is not valid JSON for this route"))?;

    // Many small elements take far more than their text, and the request has had no effect yet.
    drop(text);
    request_memory::check()?;
    Ok(request)
}

/// Receives a body of at most `bytes_max` bytes, once the request has the memory for it.
pub(crate) async fn read_body(
    headers: &HeaderMap,
    body: Body,
    bytes_max: usize,
) -> Result<Vec<u8>, AdminError> {
    let too_large = || {
        let text = format!("the body is larger than {} KiB", bytes_max / 1024);
        AdminError::too_large(text)
    };
    let declared = headers
        .get(header::CONTENT_LENGTH)
        .and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
    if declared.is_some_and(|length| length > bytes_max) {
        return Err(too_large());
    }

    let declared_bytes = declared.unwrap_or(0);
    request_memory::reserve(BODY_COPIES * declared_bytes).await?;

    let mut text = Vec::with_capacity(declared_bytes);
    let mut chunks = body.into_data_stream();
    while let Some(chunk) = chunks.next().await {
        let chunk = chunk.map_err(|_| AdminError::invalid("failed to read the request body"))?;
        let bytes = text.len() + chunk.len();
        if bytes > bytes_max {
            return Err(too_large());
        }
        if bytes > text.capacity() {
            request_memory::reserve((BODY_COPIES - 1) * bytes).await?;
        }
        text.extend_from_slice(&chunk);
    }
    Ok(text)
}

/// Waits for `reading`, within a time limit if the request `has_timeout`.
pub(crate) async fn within_timeout<T>(
    has_timeout: bool,
    reading: impl Future<Output = Result<T, AdminError>>,
) -> Result<T, AdminError> {
    let limit = if has_timeout {
        BODY_TIMEOUT
    } else {
        Duration::MAX
    };
    let received = tokio::time::timeout(limit, reading).await;
    received.map_err(|_| AdminError::invalid("timed out reading the request body"))?
}

fn parse<T: DeserializeOwned>(body: &[u8]) -> Option<T> {
    // serde would also accept an array for a struct.
    if !body.trim_ascii_start().starts_with(b"{") {
        return None;
    }
    // A generic tree can take a hundred times the size of its text, so only small bodies get their numbers normalized.
    if body.len() > FORM_BYTES_MAX {
        return serde_json::from_slice(body).ok();
    }

    let mut tree = serde_json::from_slice(body).ok()?;
    normalize_integers(&mut tree);
    serde_json::from_value(tree).ok()
}

/// Converts numbers like `2.0` to integers. JSON Schema treats them as integers, but serde does not.
fn normalize_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            let integral = number.as_f64().filter(|float| float.fract() == 0.0);
            if let Some(float) = integral.filter(|float| float.abs() <= INTEGER_MAX) {
                *number = (float as i64).into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(normalize_integers),
        Value::Object(fields) => fields.values_mut().for_each(normalize_integers),
        _ => {}
    }
}

/// Returns `true` if the body is declared as JSON, which a cross-site form cannot do without a CORS preflight.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let mut declared = headers.get_all(header::CONTENT_TYPE).iter();
    let first = declared.next();
    let second = declared.next();
    let kind = first
        .and_then(|kind| kind.to_str().ok())
        .map(|kind| kind.split(';').next().unwrap_or_default().trim());
    second.is_none() && kind.is_some_and(|kind| kind.eq_ignore_ascii_case("application/json"))
}
