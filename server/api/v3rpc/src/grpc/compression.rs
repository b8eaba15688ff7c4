//! Decompression of request messages. Like etcd, the server accepts gzip; it never compresses responses, which every
//! client supports.

use std::io::Read;

use bytes::Bytes;
use flate2::read::MultiGzDecoder;
use http::HeaderValue;

use crate::error::{Code, Status};

/// Compression of a client's messages, from the `grpc-encoding` header.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Encoding {
    /// No compression.
    #[default]
    Identity,
    /// gzip, for each message whose prefix has the compressed flag.
    Gzip,
}

impl Encoding {
    /// Parses the `grpc-encoding` header.
    pub(crate) fn parse(header: Option<&HeaderValue>) -> Result<Self, Status> {
        match header.map(HeaderValue::as_bytes) {
            None | Some(b"" | b"identity") => Ok(Self::Identity),
            Some(b"gzip") => Ok(Self::Gzip),
            Some(other) => {
                let other = String::from_utf8_lossy(other);
                Err(Status::unimplemented(format!(
                    "grpc: Decompressor is not installed for grpc-encoding {other:?}"
                )))
            }
        }
    }

    /// Decompresses a message. Stops at `message_bytes_max`, however small the compressed message is.
    pub(crate) fn decompress(
        self,
        message: &[u8],
        message_bytes_max: usize,
    ) -> Result<Bytes, Status> {
        if self == Self::Identity {
            return Err(Status::internal(
                "grpc: compressed flag set with identity or empty encoding",
            ));
        }

        let mut decompressed = Vec::new();
        let limit = (message_bytes_max as u64).saturating_add(1);
        MultiGzDecoder::new(message)
            .take(limit)
            .read_to_end(&mut decompressed)
            .map_err(|error| {
                Status::internal(format!("grpc: failed to decompress the message: {error}"))
            })?;

        if decompressed.len() > message_bytes_max {
            return Err(Status::new(
                Code::ResourceExhausted,
                format!(
                    "grpc: received message after decompression larger than max {message_bytes_max}"
                ),
            ));
        }

        Ok(decompressed.into())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use flate2::{Compression, write::GzEncoder};

    use super::*;

    fn gzip(bytes: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::best());
        encoder.write_all(bytes).expect("memory");
        encoder.finish().expect("memory")
    }

    #[test]
    fn decompresses_gzip_up_to_limit() {
        let decompressed = Encoding::Gzip.decompress(&gzip(b"hello"), 5);
        assert_eq!(decompressed, Ok(Bytes::from_static(b"hello")));
        let bomb = gzip(&vec![0; 10_000_000]);
        assert!(bomb.len() < 20_000);

        let error = Encoding::Gzip
            .decompress(&bomb, 1000)
            .expect_err("too large");
        assert_eq!(
            (error.code, &*error.message),
            (
                Code::ResourceExhausted,
                "grpc: received message after decompression larger than max 1000"
            )
        );

        let invalid = Encoding::Gzip
            .decompress(b"no gzip", 1000)
            .expect_err("malformed");
        assert_eq!(invalid.code, Code::Internal);

        let compressed = gzip(b"hello");
        let invalid = Encoding::Gzip.decompress(&compressed[..compressed.len() - 1], 1000);
        assert_eq!(invalid.expect_err("truncated").code, Code::Internal);
    }

    #[test]
    fn parses_encoding_header() {
        let parse = |value: &'static str| Encoding::parse(Some(&HeaderValue::from_static(value)));
        assert_eq!(Encoding::parse(None), Ok(Encoding::Identity));
        assert_eq!(parse("identity"), Ok(Encoding::Identity));
        assert_eq!(parse("gzip"), Ok(Encoding::Gzip));

        let error = parse("snappy").expect_err("unknown");
        assert_eq!(
            (error.code, &*error.message),
            (
                Code::Unimplemented,
                "grpc: Decompressor is not installed for grpc-encoding \"snappy\""
            )
        );

        let flagged = Encoding::Identity
            .decompress(b"", 10)
            .expect_err("not compressed");
        assert_eq!(flagged.code, Code::Internal);
    }
}
