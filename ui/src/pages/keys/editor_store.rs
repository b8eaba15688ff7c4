//! The requests with which the editor saves.

use kvorum_admin_api::{ChangeKind, KeyVersion, LeaseId, PutKeyRequest, endpoints};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::pages::keys::editor::save::Store;
use kvorum_ui_logic::pages::keys::editor::version::Version;

use super::version_diff::version;
use crate::api;

/// Number of changes that are searched for the author of a conflicting one.
const CONFLICT_HISTORY: i64 = 5;

pub(super) struct MemberStore;

impl Store for MemberStore {
    async fn put(&self, request: &PutKeyRequest) -> Result<(), ApiError> {
        api::call(endpoints::PutKey, request).await.map(drop)
    }

    async fn read(&self, key: &[u8], reveal: bool) -> Result<Option<Version>, ApiError> {
        version(key, None, reveal).await
    }

    async fn author(&self, key: &[u8], revision: i64) -> Option<String> {
        // The key may have changed again since it was read.
        let is_theirs = |change: &&KeyVersion| match change.change {
            ChangeKind::Put { .. } => change.revision == revision,
            ChangeKind::Delete => revision == 0,
        };

        let history = api::history(key, None, CONFLICT_HISTORY).await.ok()?;
        Some(history.versions.iter().find(is_theirs)?.author.to_string())
    }

    async fn grant(&self, ttl_s: i64) -> Result<LeaseId, ApiError> {
        Ok(api::grant_lease(ttl_s).await?.id)
    }

    async fn revoke_if_empty(&self, lease: LeaseId) {
        // After a failure, the lease expires by itself.
        let report = api::leases(&lease.to_string()).await.unwrap_or_default();
        if report.leases.iter().any(|found| found.key_count == 0) {
            let _ = api::revoke_lease(lease).await;
        }
    }
}
