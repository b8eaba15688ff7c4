//! Last renewal of each lease through this member. The leader knows only the time, not the client.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_core::auth::AuthInfo;
use parking_lot::Mutex;

use crate::clients::origin::ClientOrigin;

/// Maximum number of leases. When it is reached, the older half is removed.
const LEASES_MAX: usize = 200_000;
/// Interval at which expired leases are removed.
const PURGE_INTERVAL_MS: u64 = 60_000;

/// Renewal of a lease by a client of this member.
#[derive(Clone, Debug)]
pub struct Renewal {
    /// The client, shared by all renewals of its stream.
    pub client: Arc<ClientOrigin>,
    pub auth_info: AuthInfo,
    pub at_ms: u64,
    /// Time at which the lease expires unless it is renewed again.
    pub expires_ms: u64,
}

/// Renewals of the leases that may still exist.
#[derive(Debug, Default)]
pub struct RecentRenewals(Mutex<RenewalTable>);

impl RecentRenewals {
    /// Replaces the last renewal of a lease.
    pub fn record(&self, lease: i64, renewal: Renewal) {
        self.0.lock().record(lease, renewal);
    }

    /// Returns the last renewal of a lease.
    #[must_use]
    pub fn get(&self, lease: i64) -> Option<Renewal> {
        self.0.lock().get(lease).cloned()
    }
}

#[derive(Debug, Default)]
struct RenewalTable {
    leases: BTreeMap<i64, Renewal>,
    purge_ms: u64,
}

impl RenewalTable {
    fn record(&mut self, lease: i64, renewal: Renewal) {
        let now_ms = renewal.at_ms;
        if now_ms >= self.purge_ms {
            self.purge_ms = now_ms + PURGE_INTERVAL_MS;
            self.leases.retain(|_, renewal| renewal.expires_ms > now_ms);
        }

        if self.leases.len() >= LEASES_MAX && !self.leases.contains_key(&lease) {
            let mut times: Vec<u64> = self.leases.values().map(|renewal| renewal.at_ms).collect();
            let (_, median, _) = times.select_nth_unstable(LEASES_MAX / 2);
            self.leases.retain(|_, renewal| renewal.at_ms > *median);
        }

        self.leases.insert(lease, renewal);
    }

    fn get(&self, lease: i64) -> Option<&Renewal> {
        self.leases.get(&lease)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_last_renewal_until_expiry() {
        let mut recent = RenewalTable::default();
        let renewal = |at_ms, ttl_ms| Renewal {
            client: Arc::default(),
            auth_info: AuthInfo::internal(),
            at_ms,
            expires_ms: at_ms + ttl_ms,
        };
        recent.record(1, renewal(0, 500_000));
        recent.record(2, renewal(10, 5000));
        recent.record(1, renewal(20, 500_000));
        assert_eq!(recent.get(1).map(|renewal| renewal.at_ms), Some(20));

        recent.record(3, renewal(100_000, 5000));
        assert!(recent.get(2).is_none() && recent.get(1).is_some());
        for lease in 0..=LEASES_MAX as u64 {
            recent.record(lease as i64, renewal(100_001 + lease / 1000, 5000));
        }

        assert!((1..=LEASES_MAX).contains(&recent.leases.len()));
        assert!(recent.get(0).is_none() && recent.get(LEASES_MAX as i64).is_some());
    }
}
