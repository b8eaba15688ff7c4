//! gRPC protocol: framing, headers, compression, and the handling of unary and streaming calls.
//!
//! Start reading at [`unary`].

pub(crate) mod call_body;
pub(crate) mod call_trace;
pub(crate) mod compression;
pub(crate) mod framing;
pub(crate) mod headers;
pub(crate) mod message_codec;
pub(crate) mod message_stream;
pub(crate) mod metadata;
pub(crate) mod response_stream;
pub(crate) mod response_writer;
pub(crate) mod server_streaming;
pub(crate) mod slow_request;
pub(crate) mod stream_traffic;
pub(crate) mod traffic;
pub(crate) mod unary;
