//! Overview of the leases for administrators. Computed on the replica thread, so its size and time are limited.

use super::lessor::{ActiveLease, Lessor, ttl_to_ms};
use crate::types::LeaseId;

/// Maximum number of leases in a report without IDs.
const LEASES_MAX: usize = 200;
/// Maximum number of leases in a report with IDs.
const IDS_MAX: usize = 1000;
/// Maximum number of leases whose permissions are checked.
const CHECKED_MAX: usize = 5000;
/// Maximum number of keys listed for each lease.
const KEYS_MAX: usize = 3;
/// Maximum length of a listed key, in bytes.
const KEY_BYTES_MAX: usize = 256;
/// Maximum number of keys scanned for each lease.
const KEYS_SCANNED_MAX: usize = 64;

/// Leases of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseReport {
    /// Total number of leases.
    pub total: usize,
    /// Number of leases that have not been renewed for more than half of their TTL.
    pub overdue: usize,
    /// Number of keys that are attached to any lease.
    pub keys: usize,
    /// The requested leases, or those that expire first.
    pub leases: Vec<LeaseStatus>,
    /// True if there may be more leases to list.
    pub is_truncated: bool,
}

/// One lease of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Lease ID.
    pub id: LeaseId,
    /// Granted TTL, in seconds.
    pub granted_s: i64,
    /// Remaining TTL, in milliseconds.
    pub remaining_ms: u64,
    /// True if the lease has not been renewed for more than half of its TTL. Clients renew after a third.
    pub is_overdue: bool,
    /// Number of attached keys.
    pub key_count: usize,
    /// The first attached keys, excluding very long ones.
    pub keys: Vec<Box<[u8]>>,
}

impl ActiveLease<'_> {
    fn is_overdue(&self) -> bool {
        self.remaining_ms < ttl_to_ms(self.granted_s) / 2
    }
}

impl From<ActiveLease<'_>> for LeaseStatus {
    fn from(lease: ActiveLease<'_>) -> Self {
        let keys = lease
            .keys
            .iter()
            .take(KEYS_SCANNED_MAX)
            .filter(|key| key.len() <= KEY_BYTES_MAX);
        Self {
            id: lease.id,
            granted_s: lease.granted_s,
            remaining_ms: lease.remaining_ms,
            is_overdue: lease.is_overdue(),
            key_count: lease.keys.len(),
            keys: keys.take(KEYS_MAX).cloned().collect(),
        }
    }
}

impl Lessor {
    /// Returns the leases in `ids`, or those that expire first if `ids` is `None`. `may_read` receives each lease's ID
    /// and key count; leases that it rejects are counted but not listed. The report is empty unless this member is the
    /// primary lessor.
    #[must_use]
    pub fn report(
        &self,
        ids: Option<&[LeaseId]>,
        now_ms: u64,
        may_read: impl Fn(LeaseId, usize) -> bool,
    ) -> LeaseReport {
        let mut report = LeaseReport::default();
        for lease in self.active(now_ms) {
            report.total += 1;
            report.overdue += usize::from(lease.is_overdue());
            report.keys += lease.keys.len();
        }

        if let Some(ids) = ids {
            let found = ids
                .iter()
                .take(IDS_MAX)
                .filter_map(|id| self.active_lease(*id, now_ms));
            let readable = found.filter(|lease| may_read(lease.id, lease.keys.len()));
            report.leases = readable.map(LeaseStatus::from).collect();
        } else {
            let first = self.active_by_deadline(now_ms).take(CHECKED_MAX);
            let readable = first
                .filter(|lease| may_read(lease.id, lease.keys.len()))
                .take(LEASES_MAX);
            report.leases = readable.map(LeaseStatus::from).collect();
            let is_full = report.leases.len() == LEASES_MAX && report.total > LEASES_MAX;
            report.is_truncated = is_full || report.total > CHECKED_MAX;
        }

        report
    }
}
