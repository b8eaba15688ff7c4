//! Mirrors the source's leases in the target, where none may expire before it does in the source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tokio::time::{Instant, sleep};

use crate::call::{Interruption, call};
use crate::transaction::revision_of;
use crate::write_lock::LOCK_LEASE_ID;

/// TTL in seconds for a lease that expired in the source before it could be looked up. Its keys are deleted soon.
const EXPIRED_TTL_S: i64 = 60;
/// Highest minimum TTL in seconds: servers with a long election timeout raise shorter TTLs up to this.
const HIGHEST_MIN_TTL_S: i64 = 75;
/// Maximum number of concurrent lease requests.
const MAX_IN_FLIGHT: usize = 64;
/// Well below the minimum lease TTL of two seconds.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// Leases that exist in the target.
pub(crate) struct Leases(BTreeSet<i64>);

impl Leases {
    pub(crate) async fn of(target: &Client) -> Result<Self, Interruption> {
        list(target).await.map(Self)
    }

    /// Creates the leases that the target lacks.
    pub(crate) async fn ensure(
        &mut self,
        ids: BTreeSet<i64>,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let missing: Vec<_> = ids.difference(&self.0).copied().collect();
        let create = async |id| {
            let ttl = match time_to_live(source, id, false).await?.granted_ttl {
                ..=0 => EXPIRED_TTL_S,
                ttl => ttl,
            };
            call(target.lease().lease_grant(LeaseGrantRequest { id, ttl })).await
        };
        for_each_lease(&missing, create).await?;
        self.0.extend(missing);
        Ok(())
    }

    /// Revokes a lease in the target, which deletes its keys. Returns the resulting revision.
    pub(crate) async fn revoke(&mut self, id: i64, target: &Client) -> Result<i64, Interruption> {
        self.0.remove(&id);
        let revoked = call(target.lease().lease_revoke(LeaseRevokeRequest { id })).await?;
        Ok(revision_of(revoked.header.as_ref()))
    }

    /// Grants missing leases, and revokes those that have expired in the source and have no keys.
    pub(crate) async fn sync(
        &mut self,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let ids = list(source).await?;
        let expired: Vec<_> = self.0.difference(&ids).copied().collect();
        self.ensure(ids, source, target).await?;
        let revoke = async |id| {
            // Revoking a lease with keys would create a revision. Their deletion has yet to be replicated.
            let is_empty = time_to_live(target, id, true).await?.keys.is_empty();
            if is_empty {
                call(target.lease().lease_revoke(LeaseRevokeRequest { id })).await?;
            }
            Ok(is_empty.then_some(id))
        };
        for id in for_each_lease(&expired, revoke)
            .await?
            .into_iter()
            .flatten()
        {
            self.0.remove(&id);
        }

        Ok(())
    }

    /// Checks that TTLs match. They differ if a lease was revoked and granted again in the source while it still had
    /// keys in the target, which then keeps the original TTL.
    pub(crate) async fn check_ttls(
        &self,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let check = async |id| {
            let source_ttl = time_to_live(source, id, false).await?.granted_ttl;
            let target_ttl = time_to_live(target, id, false).await?.granted_ttl;
            if source_ttl <= 0
                || source_ttl == target_ttl
                || (source_ttl..=HIGHEST_MIN_TTL_S).contains(&target_ttl)
            {
                Ok(())
            } else {
                Err(Failure::error(format!(
                    "lease {id:x} has a TTL of {source_ttl} s in the source and {target_ttl} s in the target, because it was revoked and \
                     granted again. Revoke it in the source, and have its owner use a new ID"
                ))
                .into())
            }
        };
        let ids: Vec<_> = self.0.iter().copied().collect();
        for_each_lease(&ids, check).await.map(drop)
    }
}

/// Calls `call` for each lease, with bounded concurrency.
async fn for_each_lease<T>(
    ids: &[i64],
    call: impl AsyncFn(i64) -> Result<T, Interruption>,
) -> Result<Vec<T>, Interruption> {
    let calls = stream::iter(ids).map(|id| call(*id));
    calls.buffer_unordered(MAX_IN_FLIGHT).try_collect().await
}

/// Renews each lease of a cluster after a third of its TTL, until a request fails.
pub(crate) async fn renew(target: &Client) -> Result<(), Interruption> {
    let mut due: BTreeMap<i64, Instant> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let ids = list(target).await?;
        due.retain(|id, _| ids.contains(id));
        let requests = ids
            .into_iter()
            .filter(|id| due.get(id).is_none_or(|deadline| *deadline <= now));
        let requests: Vec<_> = requests.map(|id| LeaseKeepAliveRequest { id }).collect();
        let count = requests.len();
        if count > 0 {
            let requests = tokio_stream::StreamExt::chain(
                tokio_stream::iter(requests),
                tokio_stream::pending(),
            );
            let mut renewed = call(target.lease().lease_keep_alive(requests)).await?;
            for _ in 0..count {
                let lease = renewed.message().await;
                let Some(lease) = lease.map_err(|status| Interruption::of(&status))? else {
                    break;
                };
                let third = Duration::from_millis(lease.ttl.unsigned_abs().saturating_mul(333));
                due.insert(lease.id, now + third);
            }
        }

        sleep(RENEWAL_INTERVAL).await;
    }
}

async fn list(client: &Client) -> Result<BTreeSet<i64>, Interruption> {
    let leases = call(client.lease().lease_leases(LeaseLeasesRequest {})).await?;
    let ids = leases.leases.iter().map(|lease| lease.id);
    Ok(ids.filter(|id| *id != LOCK_LEASE_ID).collect())
}

/// Returns the TTL of a lease, and optionally its keys.
pub(crate) async fn time_to_live(
    client: &Client,
    id: i64,
    keys: bool,
) -> Result<LeaseTimeToLiveResponse, Interruption> {
    let request = LeaseTimeToLiveRequest { id, keys };
    call(client.lease().lease_time_to_live(request)).await
}
