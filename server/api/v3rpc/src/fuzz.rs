//! Entry points for the fuzz targets: parsers that are otherwise reachable only through a connection. Not part of the
//! API.

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::error::{Code, Status};
use crate::grpc::compression::Encoding;
use crate::grpc::framing::MessageDecoder;
use crate::grpc::metadata::Metadata;
use crate::listener::authority_filter::AuthorityFilter;

/// Decodes the messages of a request body that arrives in the given chunks. Also returns the code of the error, if
/// there is one.
#[must_use]
pub fn messages(chunks: &[&[u8]], message_bytes_max: usize) -> (Vec<Bytes>, Option<Code>) {
    let mut frames = MessageDecoder::new(message_bytes_max, Encoding::Identity);
    let mut messages = Vec::new();
    for chunk in chunks {
        frames.push(Bytes::copy_from_slice(chunk));
        loop {
            match frames.take() {
                Ok(Some(message)) => messages.push(message),
                Ok(None) => break,
                Err(Status { code, .. }) => return (messages, Some(code)),
            }
        }
    }

    (messages, None)
}

/// Parses the metadata of a call and returns the code of the error, if there is one. Pairs that are not valid headers
/// are skipped, as HTTP/2 rejects them earlier.
pub fn metadata(pairs: &[(&[u8], &[u8])]) -> Option<Code> {
    let headers: HeaderMap = pairs
        .iter()
        .filter_map(|(name, value)| {
            let name = HeaderName::from_bytes(name).ok()?;
            Some((name, HeaderValue::from_bytes(value).ok()?))
        })
        .collect();
    Metadata::read(&headers).err().map(|status| status.code)
}

/// Returns the bytes that h2 reads if the bytes after the preface arrive in the given chunks.
#[must_use]
pub fn filter_authority(chunks: &[&[u8]]) -> Vec<u8> {
    let mut filter = AuthorityFilter::default();
    for chunk in chunks {
        filter.feed(chunk);
    }
    filter.finish();
    filter.out
}
