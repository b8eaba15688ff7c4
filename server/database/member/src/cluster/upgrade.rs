//! Reads and raises the cluster's feature level.

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::feature_level::{FeatureLevel, FeatureLevelState};

use crate::handle::{ClusterHandle, MemberHandle};
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};

impl MemberHandle {
    /// Returns the feature level as applied by this member.
    #[must_use]
    pub fn feature_level(&self) -> FeatureLevelState {
        self.shared.replicated.view().feature_level
    }
}

impl ClusterHandle<'_> {
    /// Raises the feature level to the highest one that all members support. Returns the levels before and after.
    ///
    /// # Errors
    /// Returns `Unhealthy` if a member is not connected, and an error if the caller lacks the root role or the cluster
    /// is unavailable.
    pub async fn raise_feature_level(
        self,
        caller: &AuthInfo,
    ) -> Result<(FeatureLevel, FeatureLevel), Error> {
        self.handle.read_barrier().await?;
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let before = self.handle.feature_level().level;

        let request = |id| ReplicaRequest::RaiseFeatureLevel(id, caller.clone());
        match self.handle.call_replica(request).await? {
            ReplicaResponse::Applied(Ok(_)) => Ok((before, self.handle.feature_level().level)),
            ReplicaResponse::Applied(Err(error)) | ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }
}
