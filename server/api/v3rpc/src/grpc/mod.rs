//! gRPC protocol: framing, headers, compression, and the message streams of a call.
//!
//! Start reading at [`framing`].

mod chunks;
pub(crate) mod compression;
pub(crate) mod framing;
pub(crate) mod headers;
pub(crate) mod message_stream;
pub(crate) mod metadata;
pub(crate) mod range_response;
pub(crate) mod read_ahead;
pub(crate) mod response_stream;
pub(crate) mod response_writer;
pub(crate) mod stream_traffic;
