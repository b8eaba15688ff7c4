//! JSON to the wire format of protobuf and back, as etcd's gateway does it; no network.
//!
//! A body is cut into JSON values first ([`Values`]), under the rules of Go's `encoding/json`; each value is then read
//! into a message under the stricter rules of protojson. Users see the texts of both, line and column included.

mod read;
mod scan;
mod write;

use std::sync::LazyLock;

use kvorum_proto::descriptor::FILE_DESCRIPTOR_SET;
use prost_reflect::{DescriptorPool, MessageDescriptor};
use tokio::sync::Semaphore;

pub use scan::Values;

use crate::{
    error::{Code, Status},
    route,
};

/// Maximum nesting of messages, as in nested transactions. prost decodes no deeper ones.
const MESSAGE_DEPTH_MAX: usize = 100;

/// Error of a conversion between JSON and protobuf. Its text is shown to the user.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Malformed(String);

impl Malformed {
    /// A finding of protojson.
    fn proto(text: impl std::fmt::Display) -> Self {
        Self(format!("proto: {text}"))
    }
}

impl From<Malformed> for Status {
    fn from(malformed: Malformed) -> Self {
        Self::new(Code::InvalidArgument, malformed.to_string())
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
    let method = service.methods().find(|it| it.name() == method.name)?;
    Some((method.input(), method.output()))
}

/// Returns the descriptor of a message by its full name, such as `etcdserverpb.PutRequest`.
#[cfg(test)]
fn shape(name: &str) -> Option<MessageDescriptor> {
    POOL.as_ref()?.get_message_by_name(name)
}

/// Reads one JSON value as a message of the given shape and encodes that.
///
/// # Errors
///
/// protojson's text on what does not fit.
pub fn to_wire(json: &[u8], shape: &MessageDescriptor) -> Result<Vec<u8>, Malformed> {
    read::message(json, shape)
}

/// Writes an encoded message as JSON: fields in the order of their declaration, zeros left out, no blanks.
///
/// # Errors
///
/// If the bytes are no such message.
pub fn to_json(wire: &[u8], shape: &MessageDescriptor) -> Result<String, Malformed> {
    let mut json = Vec::with_capacity(wire.len().saturating_mul(3) / 2);
    serde_json::to_writer(&mut json, &write::Encoded { wire, shape }).map_err(Malformed::proto)?;
    // What grew by doubling may wait for its reader: without the spare half.
    json.shrink_to_fit();
    String::from_utf8(json).map_err(Malformed::proto)
}

/// Writes a response of this server as JSON.
pub(super) fn response_json(wire: &[u8], shape: &MessageDescriptor) -> Result<String, Status> {
    to_json(wire, shape).map_err(|malformed| Status::internal(malformed.to_string()))
}

/// Messages from this size on are converted on a thread of their own: other clients wait meanwhile.
const LARGE_BYTES: usize = 64 << 10;
/// Large conversions at a time. A message takes many times its size while it is converted.
static LARGE: Semaphore = Semaphore::const_new(2);

/// Runs the conversion of a message of this size.
///
/// # Errors
///
/// That of the conversion, or that the server stops.
pub(super) async fn run<T: Send + 'static, E: Into<Status> + Send + 'static>(
    bytes: usize,
    convert: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, Status> {
    if bytes < LARGE_BYTES {
        return convert().map_err(Into::into);
    }

    let turn = LARGE.acquire().await;
    let convert = move || {
        // If the caller leaves, the conversion goes on.
        let _turn = turn;
        convert()
    };
    let converted = tokio::task::spawn_blocking(convert).await;
    let converted = converted.map_err(|error| Status::internal(error.to_string()))?;
    converted.map_err(Into::into)
}

/// Reads a body that was sent to a path of the gateway, and writes down each message in it again. For fuzzing: whatever
/// the bytes are, this neither panics nor takes more memory than a small multiple of them.
///
/// # Errors
///
/// What the user would be told.
pub fn round_trip(path: &[u8], body: &[u8]) -> Result<Vec<Vec<u8>>, Malformed> {
    let path = String::from_utf8_lossy(path);
    let messages = route::behind_json_path(&path).and_then(messages);
    let (request, _) = messages.ok_or_else(|| Malformed("unknown path".to_owned()))?;
    let mut values = Values::default();
    values.push(body);

    let mut written = Vec::new();
    while let Some(json) = values.finish()? {
        let wire = to_wire(&json, &request)?;
        written.push(to_json(&wire, &request)?.into_bytes());
    }

    Ok(written)
}

#[cfg(test)]
mod tests;
