//! Descriptors of all messages, for the conversion between JSON and the wire format.

/// The compiled `.proto` files: an encoded `google.protobuf.FileDescriptorSet`.
pub const FILE_DESCRIPTOR_SET: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));
