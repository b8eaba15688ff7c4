//! Request bodies: JSON, with limits on size and time.

use std::time::Duration;

use axum::body::to_bytes;
use axum::extract::{FromRequest, Request};
use axum::http::{HeaderMap, header};
use kvorum_console_api::ErrorCode;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

use crate::error::ApiError;

/// Maximum body size of a form, larger than any of the console's.
const FORM_BYTES_MAX: usize = 16 * 1024;
/// Largest integer up to which a float has each one, 2^53.
const INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
/// Time limit for receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Parsed request body of at most `BYTES_MAX` bytes.
pub(crate) struct Posted<T, const BYTES_MAX: usize = FORM_BYTES_MAX>(pub(crate) T);

impl<T: DeserializeOwned, S: Send + Sync, const BYTES_MAX: usize> FromRequest<S>
    for Posted<T, BYTES_MAX>
{
    type Rejection = ApiError;

    async fn from_request(request: Request, _: &S) -> Result<Self, ApiError> {
        let too_large = || {
            let text = format!("the body is larger than {} KiB", BYTES_MAX / 1024);
            ApiError::new(ErrorCode::TooLarge, text)
        };
        let announced = request.headers().get(header::CONTENT_LENGTH);
        let announced = announced.and_then(|length| length.to_str().ok()?.parse::<usize>().ok());
        if announced.is_some_and(|length| length > BYTES_MAX) {
            return Err(too_large());
        }

        let body = to_bytes(request.into_body(), BYTES_MAX);
        let body = tokio::time::timeout(BODY_TIMEOUT, body).await;
        let body = body.map_err(|_| ApiError::invalid("the body was not received in time"))?;
        let body = body.map_err(|_| too_large())?;

        // The error of serde may contain parts of the body, which may have a password. Serde would take a list for an
        // object, too.
        let parsed = serde_json::from_slice(&body).and_then(|mut body: Map<String, Value>| {
            body.values_mut().for_each(make_integers);
            serde_json::from_value(body.into())
        });
        let parsed =
            parsed.map_err(|_| ApiError::invalid("the body is not valid JSON for this route"))?;
        Ok(Self(parsed))
    }
}

/// Turns numbers like `2.0` into integers, which they are by JSON Schema but not for serde.
fn make_integers(value: &mut Value) {
    match value {
        Value::Number(number) if number.is_f64() => {
            let whole = number.as_f64().filter(|float| float.fract() == 0.0);
            if let Some(float) = whole.filter(|float| float.abs() <= INTEGER_MAX) {
                *number = (float as i64).into();
            }
        }
        Value::Array(items) => items.iter_mut().for_each(make_integers),
        Value::Object(fields) => fields.values_mut().for_each(make_integers),
        _ => {}
    }
}

/// Returns `true` if the body is declared as JSON, which forms of other sites cannot do without a CORS preflight.
pub(crate) fn is_json(headers: &HeaderMap) -> bool {
    let mut declared = headers.get_all(header::CONTENT_TYPE).iter();
    let first = declared.next();
    let second = declared.next();
    let kind = first.and_then(|kind| kind.to_str().ok());
    let kind = kind.map(|kind| kind.split(';').next().unwrap_or_default().trim());
    second.is_none() && kind.is_some_and(|kind| kind.eq_ignore_ascii_case("application/json"))
}
