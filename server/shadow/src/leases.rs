//! Leases of the target: those of the source, and none ends before it has ended there.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use kvorum_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseKeepAliveRequest, LeaseLeasesRequest, LeaseRevokeRequest,
    LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
};
use tokio::time::{Instant, sleep};

use super::call::{Interruption, call};
use super::transaction::revision_of;
use super::write_lock::LOCK;
use crate::failure::Failure;
use crate::session::Client;

/// Lifetime of a lease that ended in the source before it could be looked up, seconds. Its keys are deleted soon.
const ENDED_TTL_S: i64 = 60;
/// Lifetime that servers with a long election timeout give to leases that ask for less, seconds.
const SHORTEST_TTL_MAX_S: i64 = 75;
/// Leases that are created or revoked at once.
const AT_ONCE: usize = 64;
/// Interval at which leases are renewed. The shortest ones last two seconds.
const RENEWAL_INTERVAL: Duration = Duration::from_millis(500);

/// Leases that exist in the target.
pub(super) struct Leases(BTreeSet<i64>);

impl Leases {
    pub(super) async fn of(target: &Client) -> Result<Self, Interruption> {
        list(target).await.map(Self)
    }

    /// Creates the leases that the target lacks.
    pub(super) async fn ensure(
        &mut self,
        ids: BTreeSet<i64>,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let missing: Vec<_> = ids.difference(&self.0).copied().collect();
        let create = async |id| {
            let ttl = match time_to_live(source, id, false).await?.granted_ttl {
                ..=0 => ENDED_TTL_S,
                ttl => ttl,
            };
            call(target.lease().lease_grant(LeaseGrantRequest { id, ttl })).await
        };
        each(&missing, create).await?;
        self.0.extend(missing);
        Ok(())
    }

    /// Revokes a lease of the target, which deletes its keys. Returns the revision of that.
    pub(super) async fn revoke(&mut self, id: i64, target: &Client) -> Result<i64, Interruption> {
        self.0.remove(&id);
        let revoked = call(target.lease().lease_revoke(LeaseRevokeRequest { id })).await?;
        Ok(revision_of(revoked.header.as_ref()))
    }

    /// Creates and revokes leases that no key has.
    pub(super) async fn follow(
        &mut self,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let ids = list(source).await?;
        let ended: Vec<_> = self.0.difference(&ids).copied().collect();
        self.ensure(ids, source, target).await?;
        let revoke = async |id| {
            // Its keys are deleted by a change that is on its way.
            let is_empty = time_to_live(target, id, true).await?.keys.is_empty();
            if is_empty {
                call(target.lease().lease_revoke(LeaseRevokeRequest { id })).await?;
            }
            Ok(is_empty.then_some(id))
        };
        for id in each(&ended, revoke).await?.into_iter().flatten() {
            self.0.remove(&id);
        }

        Ok(())
    }

    /// Checks that leases last as long as in the source. One that was revoked there and granted again while it had keys
    /// here is still the first one.
    pub(super) async fn check_lifetimes(
        &self,
        source: &Client,
        target: &Client,
    ) -> Result<(), Interruption> {
        let check = async |id| {
            let theirs = time_to_live(source, id, false).await?.granted_ttl;
            let ours = time_to_live(target, id, false).await?.granted_ttl;
            if theirs <= 0 || theirs == ours || (theirs..=SHORTEST_TTL_MAX_S).contains(&ours) {
                Ok(())
            } else {
                Err(Failure::error(format!(
                    "lease {id:x} lasts {theirs} s in the source and {ours} s in the target, as it was revoked and granted \
                     again. Revoke it in the source, and let its owner take another id"
                ))
                .into())
            }
        };
        let ids: Vec<_> = self.0.iter().copied().collect();
        each(&ids, check).await.map(drop)
    }
}

/// Makes a call for each of these leases, several at once.
async fn each<T>(
    ids: &[i64],
    call: impl AsyncFn(i64) -> Result<T, Interruption>,
) -> Result<Vec<T>, Interruption> {
    let calls = stream::iter(ids).map(|id| call(*id));
    calls.buffer_unordered(AT_ONCE).try_collect().await
}

/// Renews all leases of a cluster until it does not answer: each once a third of its time has passed.
pub(super) async fn renew(target: &Client) -> Result<(), Interruption> {
    let mut due: BTreeMap<i64, Instant> = BTreeMap::new();
    loop {
        let now = Instant::now();
        let ids = list(target).await?;
        due.retain(|id, _| ids.contains(id));
        let requests = ids
            .into_iter()
            .filter(|id| due.get(id).is_none_or(|at| *at <= now));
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
    Ok(ids.filter(|id| *id != LOCK).collect())
}

/// Returns the lifetime of a lease, with its keys if they are wanted.
pub(super) async fn time_to_live(
    client: &Client,
    id: i64,
    keys: bool,
) -> Result<LeaseTimeToLiveResponse, Interruption> {
    let request = LeaseTimeToLiveRequest { id, keys };
    call(client.lease().lease_time_to_live(request)).await
}
