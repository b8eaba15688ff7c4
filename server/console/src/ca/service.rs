//! Access to the cluster CA.

use futures_util::future::BoxFuture;
use kvorum_console_api::ClusterCaStatus;
use kvorum_member::ca::{CaChange, CaRequestError};
use kvorum_member::{Error, MemberHandle};
use kvorum_proto::kvorumpb::TokenCreateResponse;

use super::status;
use crate::store::access::StoreError;

/// Access to the cluster CA.
pub(crate) trait CaService: Send + Sync + 'static {
    /// Returns the status, or `None` if the cluster has no CA.
    fn report(&self) -> Option<ClusterCaStatus>;

    /// Executes a change and returns the join token, if one was created. `by` is stored with it.
    fn change(
        &self,
        by: String,
        change: CaChange,
    ) -> BoxFuture<'_, Result<Option<TokenCreateResponse>, StoreError>>;
}

impl CaService for MemberHandle {
    fn report(&self) -> Option<ClusterCaStatus> {
        let trust = self.ca_state();
        let is_there = trust.is_initialized();
        is_there.then(|| status::ca_status(self, &trust))
    }

    fn change(
        &self,
        by: String,
        change: CaChange,
    ) -> BoxFuture<'_, Result<Option<TokenCreateResponse>, StoreError>> {
        Box::pin(async move { self.change_ca(&by, change).await.map_err(refusal) })
    }
}

/// Converts an error and separates invalid requests from temporary failures.
fn refusal(error: CaRequestError) -> StoreError {
    let text = error.to_string();
    match error {
        CaRequestError::Rejected(Error::Ca(_) | Error::MemberNotFound) => StoreError::Invalid(text),
        CaRequestError::Rejected(_) | CaRequestError::Own(_) => StoreError::Unavailable(text),
        _ => StoreError::Invalid(text),
    }
}
