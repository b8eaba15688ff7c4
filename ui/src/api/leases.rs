//! Lease, lock and election requests.

use kvorum_admin_api::{Empty, GrantLeaseRequest, LeaseRef, LeaseReport, LockReport};

use super::{ApiError, get, post};
use crate::keys_url::escape;

/// Returns the leases that expire soonest or, if `id` is not empty, the lease with that ID.
pub(crate) async fn leases(id: &str) -> Result<LeaseReport, ApiError> {
    match id {
        "" => get("/admin/v1/leases").await,
        id => get(&format!("/admin/v1/leases?id={}", escape(id))).await,
    }
}

pub(crate) async fn locks() -> Result<LockReport, ApiError> {
    get("/admin/v1/locks").await
}

/// Grants a lease. If `id` is empty, the member generates one.
pub(crate) async fn grant_lease(ttl_s: i64, id: String) -> Result<LeaseRef, ApiError> {
    post("/admin/v1/leases/grant", &GrantLeaseRequest { ttl_s, id }).await
}

/// Renews a lease once.
pub(crate) async fn renew_lease(id: String) -> Result<Empty, ApiError> {
    post("/admin/v1/leases/renew", &LeaseRef { id }).await
}

/// Revokes a lease, which deletes its keys.
pub(crate) async fn revoke_lease(id: String) -> Result<Empty, ApiError> {
    post("/admin/v1/leases/revoke", &LeaseRef { id }).await
}
