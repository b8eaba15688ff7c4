//! Protobuf messages of the files. They are proto2, so fields with the value 0 are written, too.

use bytes::Bytes;
use kvorum_proto::kvorumpb::ConfState;

pub(super) const METADATA: i64 = 1;
pub(super) const ENTRY: i64 = 2;
pub(super) const STATE: i64 = 3;
/// First record of a file, with the checksum of all files before it.
pub(super) const CHECKSUM: i64 = 4;
pub(super) const SNAPSHOT: i64 = 5;

/// The upper byte of a frame's length is the padding up to the next multiple of 8, with this bit set.
pub(super) const HAS_PADDING: u64 = 1 << 63;
pub(super) const PADDING_SHIFT: u32 = 56;

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    #[prost(int64, required, tag = "1")]
    pub(super) kind: i64,
    #[prost(uint32, required, tag = "2")]
    pub(super) checksum: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Metadata {
    #[prost(uint64, required, tag = "1")]
    pub(super) member_id: u64,
    #[prost(uint64, required, tag = "2")]
    pub(super) cluster_id: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Entry {
    /// 0 for a request.
    #[prost(int32, required, tag = "1")]
    pub(super) kind: i32,
    #[prost(uint64, required, tag = "2")]
    pub(super) term: u64,
    #[prost(uint64, required, tag = "3")]
    pub(super) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(super) data: Bytes,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct State {
    #[prost(uint64, required, tag = "1")]
    pub(super) term: u64,
    #[prost(uint64, required, tag = "2")]
    pub(super) vote: u64,
    #[prost(uint64, required, tag = "3")]
    pub(super) commit: u64,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Snapshot {
    #[prost(uint64, required, tag = "1")]
    pub(super) index: u64,
    #[prost(uint64, required, tag = "2")]
    pub(super) term: u64,
    #[prost(message, optional, tag = "3")]
    pub(super) conf_state: Option<ConfState>,
}

/// Content of a `.snap` file.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SnapFile {
    #[prost(uint32, required, tag = "1")]
    pub(super) checksum: u32,
    /// Encoded [`RaftSnapshot`].
    #[prost(bytes = "vec", tag = "2")]
    pub(super) data: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RaftSnapshot {
    /// The v2 store as JSON.
    #[prost(string, tag = "1")]
    pub(super) data: String,
    #[prost(message, required, tag = "2")]
    pub(super) metadata: RaftSnapshotMetadata,
}

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RaftSnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    pub(super) conf_state: Option<ConfState>,
    #[prost(uint64, required, tag = "2")]
    pub(super) index: u64,
    #[prost(uint64, required, tag = "3")]
    pub(super) term: u64,
}

/// Request of the v2 API (`etcdserverpb.Request`).
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct V2KeyRequest {
    #[prost(string, tag = "2")]
    pub(super) method: String,
    #[prost(bytes = "bytes", tag = "3")]
    pub(super) path: Bytes,
    #[prost(bool, tag = "5")]
    pub(super) is_directory: bool,
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) previous_value: Bytes,
    #[prost(uint64, tag = "7")]
    pub(super) previous_index: u64,
    #[prost(bool, tag = "12")]
    pub(super) is_recursive: bool,
}

impl V2KeyRequest {
    /// Decodes an entry if it concerns a key of a client. These are stored under `/1`, which is removed from the path.
    pub(super) fn parse(data: &Bytes) -> Option<Self> {
        let mut request: Self = prost::Message::decode(data.clone()).ok()?;
        request.path = request.path.slice_ref(request.path.strip_prefix(b"/1")?);
        (!request.method.is_empty()).then_some(request)
    }
}
