//! RPCs that a learner serves. Its data may be stale, so these are only RPCs that tolerate stale data; see
//! `isRPCSupportedForLearner` in etcd's `api/v3rpc/util.go`.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::RangeRequest;

use crate::error::Status;
use crate::message_codec::decode;
use crate::route::{Stream, Unary};

/// Returns `true` if a learner serves this call.
pub(crate) fn allows_unary(rpc: Unary, message: &Bytes) -> Result<bool, Status> {
    match rpc {
        Unary::Status => Ok(true),
        Unary::Range => decode(message.clone()).map(|range: RangeRequest| range.serializable),
        _ => Ok(false),
    }
}

/// Returns `true` if a learner serves this stream.
pub(crate) const fn allows_stream(rpc: Stream) -> bool {
    matches!(rpc, Stream::Snapshot)
}
