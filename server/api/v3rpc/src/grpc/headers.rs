//! Validation of gRPC request headers. Error texts and HTTP statuses are those of grpc-go, as its clients show them to
//! users.

use std::time::Duration;

use http::{HeaderMap, HeaderValue, Method, Request, Response, StatusCode, header::CONTENT_TYPE};

use crate::error::{Code, Status};
use crate::grpc::framing::error_response;
/// Malformed request header. The texts are grpc-go's.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum HeaderError {
    #[error("malformed grpc-timeout: {0}")]
    Timeout(#[from] TimeoutError),
    #[error(
        "malformed binary metadata {value:?} in header {name:?}: illegal base64 data at input byte {position}"
    )]
    Binary {
        name: String,
        value: String,
        position: usize,
    },
}

/// Invalid value of `grpc-timeout`.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum TimeoutError {
    #[error("transport: timeout string is too short: {0:?}")]
    TooShort(String),
    #[error("transport: timeout string is too long: {0:?}")]
    TooLong(String),
    #[error("transport: timeout unit is not recognized: {0:?}")]
    UnknownUnit(String),
    #[error("strconv.ParseUint: parsing {0:?}: invalid syntax")]
    InvalidNumber(String),
}

/// Returns `true` if the content type is `application/grpc`, with or without a suffix.
pub(crate) fn is_grpc(headers: &HeaderMap) -> bool {
    headers
        .get(CONTENT_TYPE)
        .and_then(|kind| kind.as_bytes().strip_prefix(b"application/grpc"))
        .is_some_and(|rest| matches!(rest.first(), None | Some(b'+' | b';')))
}

/// Returns the error response to a request that is not a valid gRPC call, or `None` if it is one.
pub(crate) fn reject_response<B>(request: &Request<B>) -> Option<Response<()>> {
    let headers = request.headers();
    if !is_grpc(headers) {
        let kind = headers
            .get(CONTENT_TYPE)
            .map_or(&b""[..], HeaderValue::as_bytes);
        let kind = String::from_utf8_lossy(kind);
        let text = format!("invalid gRPC request content-type {kind:?}");
        let status = Status::new(Code::InvalidArgument, text);

        return Some(with_http_status(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            &status,
        ));
    }

    let malformed = headers
        .iter()
        .find_map(|(name, value)| match name.as_str() {
            "grpc-timeout" => timeout(value).err(),
            name if name.ends_with("-bin") => check_binary(name, value).err(),
            _ => None,
        });
    if let Some(error) = malformed {
        return Some(with_http_status(
            StatusCode::BAD_REQUEST,
            &Status::internal(error.to_string()),
        ));
    }

    if request.method() != Method::POST {
        let text = format!(
            "Received a HEADERS frame with :method {:?} which should be POST",
            request.method().as_str()
        );
        return Some(with_http_status(
            StatusCode::METHOD_NOT_ALLOWED,
            &Status::internal(text),
        ));
    }

    None
}

fn with_http_status(http: StatusCode, status: &Status) -> Response<()> {
    let mut response = error_response(status);
    *response.status_mut() = http;
    response
}

/// Parses `grpc-timeout`: up to eight digits and a unit.
pub(crate) fn timeout(value: &HeaderValue) -> Result<Duration, HeaderError> {
    let text = String::from_utf8_lossy(value.as_bytes());
    Ok(parse_timeout(&text)?)
}

fn parse_timeout(text: &str) -> Result<Duration, TimeoutError> {
    match text.len() {
        0 | 1 => return Err(TimeoutError::TooShort(text.to_owned())),
        2..=9 => {}
        _ => return Err(TimeoutError::TooLong(text.to_owned())),
    }

    let unrecognized = || TimeoutError::UnknownUnit(text.to_owned());
    let unit = text.chars().last().ok_or_else(unrecognized)?;
    let to_duration: fn(u64) -> Duration = match unit {
        'H' => |count| Duration::from_secs(count * 3600),
        'M' => |count| Duration::from_secs(count * 60),
        'S' => Duration::from_secs,
        'm' => Duration::from_millis,
        'u' => Duration::from_micros,
        'n' => Duration::from_nanos,
        _ => return Err(unrecognized()),
    };

    let digits = text.strip_suffix(unit).unwrap_or_default();
    let is_numeric = digits.bytes().all(|digit| digit.is_ascii_digit());
    let count = is_numeric.then(|| digits.parse().ok()).flatten();
    count
        .map(to_duration)
        .ok_or_else(|| TimeoutError::InvalidNumber(digits.to_owned()))
}

/// Checks that binary metadata is valid base64. The server does not use it.
fn check_binary(name: &str, value: &HeaderValue) -> Result<(), HeaderError> {
    let Some(position) = invalid_base64_position(value.as_bytes()) else {
        return Ok(());
    };
    Err(HeaderError::Binary {
        name: name.to_owned(),
        value: String::from_utf8_lossy(value.as_bytes()).into_owned(),
        position,
    })
}

/// Returns the position of the first invalid base64 character. Padding is required if the length is a multiple of
/// four, else there must be none.
fn invalid_base64_position(value: &[u8]) -> Option<usize> {
    let padded = value.len().is_multiple_of(4);
    let digits = match value {
        [digits @ .., b'=', b'='] | [digits @ .., b'='] if padded => digits,
        unpadded => unpadded,
    };
    let digit = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/');
    let bad = digits.iter().position(|byte| !digit(byte));
    // A final group of one character is incomplete.
    bad.or_else(|| (digits.len() % 4 == 1).then(|| digits.len() - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rejection(
        method: Method,
        headers: &[(&'static str, &'static str)],
    ) -> Option<(u16, String)> {
        let mut request = Request::new(());
        *request.method_mut() = method;
        for (name, value) in headers {
            request
                .headers_mut()
                .append(*name, HeaderValue::from_static(value));
        }

        reject_response(&request).map(|response| {
            let text = response.headers()["grpc-message"].to_str().expect("ASCII");
            (response.status().as_u16(), text.to_owned())
        })
    }

    #[test]
    fn requires_grpc_content_type_and_post() {
        for kind in [
            "application/grpc",
            "application/grpc+proto",
            "application/grpc;charset=utf8",
        ] {
            assert_eq!(rejection(Method::POST, &[("content-type", kind)]), None);
        }

        for kind in [
            "application/grpcx",
            "application/grpc-web",
            "APPLICATION/GRPC",
        ] {
            let text = format!("invalid gRPC request content-type \"{kind}\"");
            assert_eq!(
                rejection(Method::POST, &[("content-type", kind)]),
                Some((415, text))
            );
        }

        assert_eq!(
            rejection(Method::POST, &[]),
            Some((415, "invalid gRPC request content-type \"\"".to_owned()))
        );

        assert_eq!(
            rejection(Method::PUT, &[("content-type", "application/grpc")]),
            Some((
                405,
                "Received a HEADERS frame with :method \"PUT\" which should be POST".to_owned()
            ))
        );
    }

    #[test]
    fn parses_timeouts() {
        for (text, expected) in [
            ("1H", Duration::from_secs(3600)),
            ("2M", Duration::from_secs(120)),
            ("3S", Duration::from_secs(3)),
            ("4m", Duration::from_millis(4)),
            ("5u", Duration::from_micros(5)),
            ("99999999n", Duration::from_nanos(99_999_999)),
        ] {
            assert_eq!(parse_timeout(text), Ok(expected));
        }
        for (text, problem) in [
            ("", "transport: timeout string is too short: \"\""),
            ("S", "transport: timeout string is too short: \"S\""),
            (
                "123456789S",
                "transport: timeout string is too long: \"123456789S\"",
            ),
            ("1x", "transport: timeout unit is not recognized: \"1x\""),
            ("12", "transport: timeout unit is not recognized: \"12\""),
            ("-1S", "strconv.ParseUint: parsing \"-1\": invalid syntax"),
            ("1 S", "strconv.ParseUint: parsing \"1 \": invalid syntax"),
        ] {
            assert_eq!(parse_timeout(text).expect_err(text).to_string(), problem);
        }
    }

    #[test]
    fn validates_binary_metadata() {
        for (value, bad) in [
            ("", None),
            ("AAE", None),
            ("AA==", None),
            ("AAA=", None),
            ("AAAA", None),
            ("!!!", Some(0)),
            ("AA,AA", Some(2)),
            ("A", Some(0)),
            ("AAAAA", Some(4)),
            ("AA=", Some(2)),
        ] {
            assert_eq!(invalid_base64_position(value.as_bytes()), bad, "{value}");
        }
    }
}
