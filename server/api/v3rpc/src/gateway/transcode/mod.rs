//! Conversion between JSON and the protobuf wire format, compatible with etcd's gateway. Performs no I/O.
//!
//! A body is first split into JSON values ([`JsonSplitter`]) by the rules of Go's `encoding/json`. Each value is then
//! parsed into a message by the stricter rules of protojson. Users see the error texts of both, including line
//! and column.

mod lines;
mod read;
mod scan;
mod write;

use std::sync::LazyLock;

use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use tokio::sync::Semaphore;

pub(super) use lines::LineWriter;
pub use scan::JsonSplitter;

use crate::{
    error::{Code, Status},
    route,
};

/// Maximum nesting depth of messages, such as nested transactions. Equals prost's recursion limit.
const MESSAGE_DEPTH_MAX: usize = 100;

/// Error of a conversion between JSON and protobuf. Its text is shown to the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct TranscodeError(String);

impl TranscodeError {
    /// Creates an error with protojson's prefix.
    fn proto(text: impl std::fmt::Display) -> Self {
        Self(format!("proto: {text}"))
    }
}

impl From<TranscodeError> for Status {
    fn from(error: TranscodeError) -> Self {
        Self::new(Code::InvalidArgument, error.to_string())
    }
}

/// Descriptors of all services and messages.
static POOL: LazyLock<Option<DescriptorPool>> =
    LazyLock::new(|| DescriptorPool::decode(FILE_DESCRIPTOR_SET).ok());

/// Returns the descriptors of an RPC's request and response.
pub(super) fn messages(
    method: &kvorum_proto::Method,
) -> Option<(MessageDescriptor, MessageDescriptor)> {
    let service = POOL.as_ref()?.get_service_by_name(method.service)?;
    let method = service
        .methods()
        .find(|candidate| candidate.name() == method.name)?;
    Some((method.input(), method.output()))
}

/// Returns the descriptor of a message by its full name, such as `etcdserverpb.PutRequest`.
#[cfg(test)]
fn descriptor(name: &str) -> Option<MessageDescriptor> {
    POOL.as_ref()?.get_message_by_name(name)
}

/// Parses one JSON value as a message of the given type and encodes it as protobuf. Errors have protojson's texts.
pub fn to_wire(json: &[u8], descriptor: &MessageDescriptor) -> Result<Vec<u8>, TranscodeError> {
    read::message(json, descriptor)
}

/// Converts an encoded message to compact JSON, with fields in declaration order and default values omitted.
pub fn to_json(wire: &[u8], descriptor: &MessageDescriptor) -> Result<String, TranscodeError> {
    let mut json = String::with_capacity(wire.len().saturating_mul(3) / 2);
    write::message(wire, descriptor, &mut json)?;

    // The buffer may be held until a slow client reads it, so release its spare capacity.
    json.shrink_to_fit();
    Ok(json)
}

/// Converts a response of this server to JSON.
pub(super) fn response_json(wire: &[u8], descriptor: &MessageDescriptor) -> Result<String, Status> {
    to_json(wire, descriptor).map_err(|error| Status::internal(error.to_string()))
}

/// Messages of at least this size are converted on a blocking thread, so that they do not delay other clients.
const LARGE_BYTES: usize = 64 << 10;
/// Limits concurrent large conversions, each of which takes many times the message size in memory.
static LARGE_PERMITS: Semaphore = Semaphore::const_new(2);

/// Runs the conversion of a message of size `bytes`, on a blocking thread if it is large.
pub(super) async fn run<T: Send + 'static, E: Into<Status> + Send + 'static>(
    bytes: usize,
    convert: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Status> {
    if bytes < LARGE_BYTES {
        return convert().map_err(Into::into);
    }

    let permit = LARGE_PERMITS.acquire().await;
    let convert = move || {
        // The conversion continues if the call is canceled, so it owns the permit.
        let _permit = permit;
        convert()
    };
    let converted = tokio::task::spawn_blocking(convert)
        .await
        .map_err(|error| Status::internal(error.to_string()))?;
    converted.map_err(Into::into)
}

/// Parses a request body for a gateway path and converts each message back to JSON. For fuzzing: no input may cause a
/// panic or use more memory than a small multiple of its size.
pub fn round_trip(path: &[u8], body: &[u8]) -> Result<Vec<Vec<u8>>, TranscodeError> {
    let path = String::from_utf8_lossy(path);
    let messages = route::find_by_json_path(&path).and_then(messages);
    let (request, _) = messages.ok_or_else(|| TranscodeError("unknown path".to_owned()))?;
    let mut splitter = JsonSplitter::default();
    splitter.push(body);

    let mut encoded = Vec::new();
    while let Some(json) = splitter.finish()? {
        let wire = to_wire(&json, &request)?;
        encoded.push(to_json(&wire, &request)?.into_bytes());
    }

    Ok(encoded)
}

#[cfg(test)]
mod tests;
