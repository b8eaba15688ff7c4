//! Lease, lock and election requests.

use kvorum_admin_api::queries::LeasesQuery;
use kvorum_admin_api::{Empty, GrantLeaseRequest, LeaseRef, LeaseReport, endpoints};

use super::{ApiError, call};

/// Returns the leases that expire soonest or, if `id` is not empty, the lease with that ID.
pub(crate) async fn leases(id: &str) -> Result<LeaseReport, ApiError> {
    let id = (!id.is_empty()).then(|| id.to_owned());
    call(endpoints::ListLeases, &LeasesQuery { id }).await
}

/// Grants a lease. If `id` is empty, the member generates one.
pub(crate) async fn grant_lease(ttl_s: i64, id: String) -> Result<LeaseRef, ApiError> {
    call(endpoints::GrantLease, &GrantLeaseRequest { ttl_s, id }).await
}

/// Renews a lease once.
pub(crate) async fn renew_lease(id: String) -> Result<Empty, ApiError> {
    call(endpoints::RenewLease, &LeaseRef { id }).await
}

/// Revokes a lease, which deletes its keys.
pub(crate) async fn revoke_lease(id: String) -> Result<Empty, ApiError> {
    call(endpoints::RevokeLease, &LeaseRef { id }).await
}
