//! What a member knows about leases beyond etcd's API: the leader their state, and each member who renews them.

use std::sync::Arc;

use kvorum_core::auth::AuthInfo;
use kvorum_core::lease::LeaseReport;
use kvorum_core::{Error, LeaseId};
use kvorum_telemetry::ClientOrigin;
use kvorum_telemetry::clients::Renewal;

use crate::handle::MemberHandle;
use crate::state::replica_channel::{ReplicaRequest, ReplicaResponse, mismatched_response};

impl MemberHandle {
    /// Returns the leases in `ids`, or those closest to expiry. Leases with keys that the caller may not read are omitted.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, and an error if the caller is not authenticated.
    pub async fn lease_report(
        &self,
        caller: &AuthInfo,
        ids: Option<Vec<LeaseId>>,
    ) -> Result<LeaseReport, Error> {
        let request = |id| ReplicaRequest::LeaseReport(id, ids, caller.clone());
        match self.call_replica(request).await? {
            ReplicaResponse::LeaseReport(report) => Ok(report),
            ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }

    /// Returns the leases that have an owner, as this member has applied them, by ID.
    ///
    /// # Errors
    /// Returns an error if the member is stopping.
    pub async fn lease_owners(&self) -> Result<Vec<(LeaseId, Arc<str>)>, Error> {
        match self.call_replica(ReplicaRequest::LeaseOwners).await? {
            ReplicaResponse::LeaseOwners(owners) => Ok(owners),
            ReplicaResponse::Rejected(error) => Err(error),
            _ => mismatched_response(),
        }
    }

    /// Records which client renewed a lease. A TTL of 0 means that the lease does not exist.
    pub(crate) fn record_renewal(
        &self,
        caller: &AuthInfo,
        client: &Arc<ClientOrigin>,
        lease: i64,
        ttl_s: i64,
    ) {
        if ttl_s <= 0 {
            return;
        }

        self.telemetry().metrics().leases.renewed.inc();
        let at_ms = self.shared.clock.now_ms();
        let renewal = Renewal {
            client: client.clone(),
            auth_info: caller.clone(),
            at_ms,
            expires_ms: at_ms + ttl_s.unsigned_abs() * 1000,
        };
        self.telemetry().renewals().record(lease, renewal);
    }
}
