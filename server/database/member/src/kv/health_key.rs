//! The key `health`, which etcdctl, Milvus and Dapr read to test their connection.
//!
//! A certificate of the cluster CA opens only its application's prefix, so that test would fail. The holder may therefore
//! get this one key while it does not exist. That reveals whether it exists now, and the store's revision, which an empty
//! transaction returns too. Only reads outside of transactions qualify, so the exception never reaches the state machine.

use kvorum_core::Error;
use kvorum_core::auth::AuthInfo;
use kvorum_core::command_result::RangeResult;
use kvorum_proto::etcdserverpb::RangeRequest;

use crate::auth::identity::is_cluster_certificate;
use crate::handle::MemberHandle;

const KEY: &str = "health";

/// Returns `true` if the exception covers this request. A past revision would reveal when the key existed.
pub(super) fn is_connection_test(caller: &AuthInfo, request: &RangeRequest) -> bool {
    is_cluster_certificate(caller)
        && request.key == KEY
        && request.range_end.is_empty()
        && request.revision <= 0
}

impl MemberHandle {
    /// Returns the empty result of a connection test, or `PermissionDenied` if the key exists.
    pub(super) async fn read_absent_health_key(&self) -> Result<RangeResult, Error> {
        // Not the caller's request, whose filters could probe the revisions of an existing key.
        let request = RangeRequest {
            key: KEY.into(),
            count_only: true,
            ..RangeRequest::default()
        };

        let result = self.read_range(&request).await?;
        if result.count == 0 {
            Ok(result)
        } else {
            Err(Error::PermissionDenied)
        }
    }
}
