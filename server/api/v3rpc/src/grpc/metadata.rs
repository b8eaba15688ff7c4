//! Metadata of a gRPC request: timeout, leader requirement, client version, compression.

use std::time::Duration;

use http::HeaderMap;

use crate::error::Status;
use crate::grpc::compression::Encoding;
use crate::grpc::headers;

/// Request metadata that this server uses.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Metadata<'a> {
    pub(crate) timeout: Option<Duration>,
    pub(crate) require_leader: bool,
    pub(crate) client_api_version: &'a str,
    pub(crate) encoding: Encoding,
}

impl<'a> Metadata<'a> {
    /// Parses the headers of a gRPC request.
    pub(crate) fn read(headers: &'a HeaderMap) -> Result<Self, Status> {
        let mut version = None;
        let mut timeout = None;
        let mut has_leader = None;
        let mut encoding = None;

        // One pass is cheaper than a lookup for each of them.
        for (name, value) in headers {
            let found = match name.as_str() {
                "client-api-version" => &mut version,
                "grpc-timeout" => &mut timeout,
                "hasleader" => &mut has_leader,
                "grpc-encoding" => &mut encoding,
                _ => continue,
            };
            found.get_or_insert(value);
        }

        let client_api_version = match version {
            None => "unknown",
            Some(value) => std::str::from_utf8(value.as_bytes())
                .map_err(|_| Status::INVALID_CLIENT_API_VERSION)?,
        };
        let timeout = timeout
            .map(headers::timeout)
            .transpose()
            .map_err(|error| Status::internal(error.to_string()))?;
        if timeout == Some(Duration::ZERO) {
            return Err(Status::deadline_exceeded());
        }

        Ok(Self {
            timeout,
            require_leader: has_leader.is_some_and(|value| value == "true"),
            client_api_version,
            encoding: Encoding::parse(encoding)?,
        })
    }
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;
    use crate::error::Code;

    fn headers(pairs: &[(&'static str, &[u8])]) -> HeaderMap {
        pairs
            .iter()
            .map(|(name, value)| {
                let value = HeaderValue::from_bytes(value).expect("a header value");
                (http::HeaderName::from_static(name), value)
            })
            .collect()
    }

    #[test]
    fn parses_metadata() {
        let headers = headers(&[
            ("hasleader", b"true"),
            ("client-api-version", b"3.6.1"),
            ("grpc-timeout", b"7S"),
        ]);
        let metadata = Metadata::read(&headers).expect("valid");
        assert_eq!(
            metadata,
            Metadata {
                timeout: Some(Duration::from_secs(7)),
                require_leader: true,
                client_api_version: "3.6.1",
                encoding: Encoding::Identity,
            }
        );

        let none = HeaderMap::new();
        assert_eq!(
            Metadata::read(&none).expect("valid").client_api_version,
            "unknown"
        );
    }

    #[test]
    fn rejects_unknown_compression() {
        for name in [&b""[..], b"identity"] {
            assert!(Metadata::read(&headers(&[("grpc-encoding", name)])).is_ok());
        }

        let headers = headers(&[("grpc-encoding", b"snappy")]);
        let status = Metadata::read(&headers).expect_err("not installed");
        assert_eq!(status.code, Code::Unimplemented);
        assert_eq!(
            status.message,
            "grpc: Decompressor is not installed for grpc-encoding \"snappy\""
        );
    }

    #[test]
    fn rejects_non_utf8_client_version() {
        let headers = headers(&[("client-api-version", b"\xff\xfe")]);
        let status = Metadata::read(&headers).expect_err("not UTF-8");
        assert_eq!(status.code, Code::InvalidArgument);
        assert_eq!(status.message, "etcdserver: invalid client api version");
    }
}
