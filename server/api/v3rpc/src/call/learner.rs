//! RPCs that a learner serves. Its data may be stale, so these are only RPCs that tolerate stale data; see
//! `isRPCSupportedForLearner` in etcd's `api/v3rpc/util.go`.

use bytes::Bytes;
use kvorum_member::MemberHandle;
use kvorum_proto::etcdserverpb::RangeRequest;

use crate::error::Status;
use crate::message_codec::decode;
use crate::route::{Route, Stream, Unary};

/// Returns `true` if the limits of a learner apply to a call. Before a member is ready, only administration gets this far,
/// and a joining host must serve that. Its health service still fails, so that probes keep applications away.
pub(crate) fn is_restricted(handle: &MemberHandle, route: &Route) -> bool {
    handle.is_learner() && (handle.is_ready() || route.is_health_service())
}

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
