//! Lease, lock and election requests.

use kvorum_admin_api::queries::LeasesQuery;
use kvorum_admin_api::{Empty, GrantLeaseRequest, LeaseId, LeaseRef, LeaseReport, endpoints};
use kvorum_ui_logic::api::ApiError;

use super::call;

/// Parses an ID that the user has typed, or left empty.
fn parse_optional_id(text: &str) -> Result<Option<LeaseId>, ApiError> {
    let text = text.trim();
    let id = (!text.is_empty()).then(|| text.parse()).transpose();
    id.map_err(|_| ApiError::invalid_input("invalid lease ID: expected 1 to 16 hexadecimal digits"))
}

/// Returns the leases that expire soonest or, if `id` is not empty, the lease with that ID.
pub(crate) async fn leases(id: &str) -> Result<LeaseReport, ApiError> {
    let id = parse_optional_id(id)?;
    call(endpoints::ListLeases, &LeasesQuery { id }).await
}

/// Grants a lease, whose ID the member generates.
pub(crate) async fn grant_lease(ttl_s: i64) -> Result<LeaseRef, ApiError> {
    call(
        endpoints::GrantLease,
        &GrantLeaseRequest { ttl_s, id: None },
    )
    .await
}

/// Revokes a lease, which deletes its keys.
pub(crate) async fn revoke_lease(id: LeaseId) -> Result<Empty, ApiError> {
    call(endpoints::RevokeLease, &LeaseRef { id }).await
}
