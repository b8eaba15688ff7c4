//! Overview of the leases for administrators. Computed on the replica thread, so its size and time are limited.

use super::lessor::{Lessor, RunningLease};
use crate::types::LeaseId;

/// Maximum number of leases in a report without ids.
const LEASES_MAX: usize = 200;
/// Maximum number of leases in a report with ids.
const IDS_MAX: usize = 1000;
/// Number of leases whose permissions are checked at most.
const CHECKED_MAX: usize = 5000;
/// Number of keys that are named for each lease, and their maximum length, bytes.
const KEYS_MAX: usize = 3;
const KEY_BYTES_MAX: usize = 256;
/// Number of keys among which they are looked for.
const KEYS_SEEN_MAX: usize = 64;

/// Leases of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseReport {
    /// Number of all leases.
    pub total: usize,
    /// Number of those without a renewal for more than half of their TTL.
    pub late: usize,
    /// Number of keys that are attached to any lease.
    pub keys: usize,
    /// The requested leases, or those that end first.
    pub leases: Vec<LeaseStatus>,
    /// True if there may be more leases to list.
    pub is_cut: bool,
}

/// One lease of a report.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseStatus {
    /// Id.
    pub id: LeaseId,
    /// Granted TTL, seconds.
    pub granted_s: i64,
    /// Remaining TTL, milliseconds.
    pub left_ms: u64,
    /// True if nobody has renewed it for more than half of its TTL. Clients renew after a third.
    pub is_late: bool,
    /// Number of attached keys.
    pub key_count: usize,
    /// The first attached keys, without very long ones.
    pub keys: Vec<Box<[u8]>>,
}

impl RunningLease<'_> {
    fn is_late(&self) -> bool {
        let granted_ms = u64::try_from(self.granted_s)
            .unwrap_or_default()
            .saturating_mul(1000);
        self.left_ms < granted_ms / 2
    }
}

impl From<RunningLease<'_>> for LeaseStatus {
    fn from(lease: RunningLease<'_>) -> Self {
        let keys = lease.keys.iter().take(KEYS_SEEN_MAX);
        let keys = keys.filter(|key| key.len() <= KEY_BYTES_MAX);
        Self {
            id: lease.id,
            granted_s: lease.granted_s,
            left_ms: lease.left_ms,
            is_late: lease.is_late(),
            key_count: lease.keys.len(),
            keys: keys.take(KEYS_MAX).cloned().collect(),
        }
    }
}

impl Lessor {
    /// Returns the leases with these ids, or without ids those that end first. Leases for which `may_read`, called with
    /// id and number of keys, returns `false` are only counted. Members that are not the primary lessor know of no time, and return nothing.
    #[must_use]
    pub fn report(
        &self,
        ids: Option<&[LeaseId]>,
        now_ms: u64,
        may_read: impl Fn(LeaseId, usize) -> bool,
    ) -> LeaseReport {
        let mut report = LeaseReport::default();
        for lease in self.running(now_ms) {
            report.total += 1;
            report.late += usize::from(lease.is_late());
            report.keys += lease.keys.len();
        }

        if let Some(ids) = ids {
            let found = ids.iter().take(IDS_MAX);
            let found = found.filter_map(|id| self.running_lease(*id, now_ms));
            let readable = found.filter(|lease| may_read(lease.id, lease.keys.len()));
            report.leases = readable.map(LeaseStatus::from).collect();
        } else {
            let first = self.ending_first(now_ms).take(CHECKED_MAX);
            let readable = first
                .filter(|lease| may_read(lease.id, lease.keys.len()))
                .take(LEASES_MAX);
            report.leases = readable.map(LeaseStatus::from).collect();
            let is_full = report.leases.len() == LEASES_MAX && report.total > LEASES_MAX;
            report.is_cut = is_full || report.total > CHECKED_MAX;
        }

        report
    }
}
