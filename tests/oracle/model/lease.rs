//! Leases. A key belongs to the lease in its latest record, so there is no table of attachments.

use bytes::Bytes;
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};

use super::{Interval, Model, ModelError, Outcome, header};

const MAX_TTL_S: i64 = 9_000_000_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The TTL that was granted.
    pub ttl_s: i64,
    /// Expiry time, unless the lease is renewed.
    pub expires_ms: i64,
}

impl Model {
    /// Handles a lease grant. The caller must already have replaced ID 0 with a generated ID.
    pub fn lease_grant(&mut self, request: &LeaseGrantRequest) -> Outcome<LeaseGrantResponse> {
        self.reject_if_corrupt()?;
        self.reject_if_no_space()?;
        if request.ttl > MAX_TTL_S {
            return Err(ModelError::LeaseTtlTooLarge);
        }
        if self.leases.contains_key(&request.id) {
            return Err(ModelError::LeaseExists);
        }

        let ttl_s = request.ttl.max(self.limits.min_lease_ttl_s);
        self.leases.insert(
            request.id,
            Lease {
                ttl_s,
                expires_ms: self.now_ms + ttl_s * 1000,
            },
        );

        Ok(LeaseGrantResponse {
            header: header(self.revision),
            id: request.id,
            ttl: ttl_s,
            error: String::new(),
        })
    }

    /// Revokes a lease and deletes its keys in one transaction.
    pub fn lease_revoke(&mut self, request: &LeaseRevokeRequest) -> Outcome<LeaseRevokeResponse> {
        self.reject_if_corrupt()?;
        self.require_lease(request.id)?;
        for key in self.attached(request.id) {
            self.remove(&Interval::One(key));
        }

        self.commit();
        self.leases.remove(&request.id);
        Ok(LeaseRevokeResponse {
            header: header(self.revision),
        })
    }

    /// Handles a keep-alive. A TTL of 0 means that the lease does not exist.
    pub fn lease_keep_alive(&mut self, request: &LeaseKeepAliveRequest) -> LeaseKeepAliveResponse {
        let now_ms = self.now_ms;
        let ttl = self.leases.get_mut(&request.id).map_or(0, |lease| {
            lease.expires_ms = now_ms + lease.ttl_s * 1000;
            lease.ttl_s
        });

        LeaseKeepAliveResponse {
            header: header(self.revision),
            id: request.id,
            ttl,
        }
    }

    /// Returns the remaining TTL of a lease and, if requested, its keys in ascending order.
    #[must_use]
    pub fn lease_time_to_live(&self, request: &LeaseTimeToLiveRequest) -> LeaseTimeToLiveResponse {
        let mut response = LeaseTimeToLiveResponse {
            header: header(self.revision),
            id: request.id,
            ttl: -1,
            granted_ttl: 0,
            keys: Vec::new(),
        };
        if let Some(lease) = self.leases.get(&request.id) {
            response.ttl = (lease.expires_ms - self.now_ms).max(0) / 1000;
            response.granted_ttl = lease.ttl_s;
            if request.keys {
                response.keys = self.attached(request.id);
            }
        }

        response
    }

    /// Lists the leases in order of expiry.
    #[must_use]
    pub fn lease_leases(&self) -> LeaseLeasesResponse {
        let mut by_expiry: Vec<(i64, i64)> = self
            .leases()
            .map(|(id, lease)| (lease.expires_ms, id))
            .collect();
        by_expiry.sort_unstable();

        let leases = by_expiry
            .into_iter()
            .map(|(_, id)| LeaseStatus { id })
            .collect();

        LeaseLeasesResponse {
            header: header(self.revision),
            leases,
        }
    }

    pub fn leases(&self) -> impl Iterator<Item = (i64, Lease)> + '_ {
        self.leases.iter().map(|(id, lease)| (*id, *lease))
    }

    /// Returns the current time of the lease clock.
    #[must_use]
    pub fn now_ms(&self) -> i64 {
        self.now_ms
    }

    /// Advances the lease clock. Expired leases remain until the leader revokes them with `lease_revoke`.
    pub fn advance_ms(&mut self, by_ms: i64) {
        self.now_ms += by_ms;
    }

    /// Returns the IDs of the expired leases in ascending order.
    #[must_use]
    pub fn expired(&self) -> Vec<i64> {
        let expired = self
            .leases
            .iter()
            .filter(|(_, lease)| lease.expires_ms <= self.now_ms);
        expired.map(|(id, _)| *id).collect()
    }

    /// Resets every lease to its full TTL, as a newly elected leader does.
    pub fn restart_leases(&mut self) {
        for lease in self.leases.values_mut() {
            lease.expires_ms = self.now_ms + lease.ttl_s * 1000;
        }
    }

    /// Returns the keys attached to a lease in ascending order.
    #[must_use]
    pub fn attached(&self, id: i64) -> Vec<Bytes> {
        let pairs = self.pairs(&Interval::all(), self.revision);
        pairs
            .into_iter()
            .filter(|kv| kv.lease == id)
            .map(|kv| kv.key.clone())
            .collect()
    }

    /// Fails if the lease does not exist. ID 0 means no lease.
    pub(super) fn require_lease(&self, id: i64) -> Outcome<()> {
        if id == 0 || self.leases.contains_key(&id) {
            Ok(())
        } else {
            Err(ModelError::LeaseNotFound)
        }
    }
}
