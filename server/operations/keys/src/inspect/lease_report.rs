//! Lease reports. Only the leader knows the remaining TTLs; each member knows which of its own clients renew them.

use kvorum_admin_api::{ByteString, LeaseRenewal, LeaseReport, LeaseSummary};
use kvorum_core::auth::AuthInfo;
use kvorum_core::lease::{self, LeaseStatus};
use kvorum_core::{Error, LeaseId};
use kvorum_telemetry::clients::Renewal;

use super::Inspector;

impl Inspector {
    /// Returns the leases in `ids`, or those closest to expiry, without their renewals. Leases with keys that the
    /// caller may not read are omitted.
    ///
    /// # Errors
    /// Returns `NotLeader` on a follower, and an error if the caller is not authenticated.
    pub async fn lease_report(
        &self,
        caller: &AuthInfo,
        ids: Option<Vec<i64>>,
    ) -> Result<LeaseReport, Error> {
        let ids = ids.map(|ids| ids.into_iter().map(LeaseId).collect());
        Ok(describe(self.handle.lease_report(caller, ids).await?))
    }

    /// Returns the last renewal of each of these leases by a client of this member, if there was one.
    #[must_use]
    pub fn lease_renewals(&self, ids: &[i64]) -> Vec<Option<LeaseRenewal>> {
        let now_ms = self.handle.uptime_ms();
        let renewals = self.handle.telemetry().renewals();
        let describe = |renewal: Renewal| {
            let client = renewal.client.without_port().with_user(&renewal.auth_info);
            LeaseRenewal {
                client: kvorum_admin_api::ClientOrigin {
                    address: client.address_text(),
                    user: client.user,
                    user_agent: client.user_agent,
                },
                is_client_hidden: false,
                member_name: self.handle.identity().name.clone(),
                age_ms: now_ms.saturating_sub(renewal.at_ms),
            }
        };
        ids.iter()
            .map(|id| renewals.get(*id).map(describe))
            .collect()
    }
}

fn describe(report: lease::LeaseReport) -> LeaseReport {
    LeaseReport {
        total: report.total as u64,
        overdue: report.overdue as u64,
        keys: report.keys as u64,
        leases: report.leases.into_iter().map(summary).collect(),
        is_truncated: report.is_truncated,
        unreachable_members: Vec::new(),
    }
}

fn summary(lease: LeaseStatus) -> LeaseSummary {
    LeaseSummary {
        id: lease.id,
        ttl_s: u64::try_from(lease.granted_s).unwrap_or_default(),
        remaining_ms: lease.remaining_ms,
        is_overdue: lease.is_overdue,
        key_count: lease.key_count as u64,
        keys: lease.keys.iter().map(|key| ByteString::new(key)).collect(),
        renewal: None,
    }
}
