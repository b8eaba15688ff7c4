//! Clients with leases: each grants leases, attaches keys to them, renews them for a while and lets them expire.

use std::time::Duration;

use kvorum_oracle::history::{Call, Request};
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use kvorum_tests::rpc::Rpc;
use tokio::time::timeout;

use super::LoadState;

/// The minimum TTL that etcd grants with default timeouts.
const TTL_S: i64 = 2;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// A lease as observed by its holder.
#[derive(Clone, Debug)]
pub struct LeaseRecord {
    pub id: i64,
    pub key: String,
    /// The lease must live until this time: when the last successful renewal was sent, plus the TTL.
    pub alive_until: u64,
    /// When a renewal reported that the lease does not exist.
    pub reported_gone_at: Option<u64>,
    /// The puts that attached keys to the lease.
    pub calls: Vec<Call>,
}

/// Holds one lease after the other until the load stops.
pub(super) async fn hold(shared: LoadState, number: usize, mut random: Rng) -> Vec<LeaseRecord> {
    let mut records = Vec::new();
    for turn in 1_i64.. {
        if shared.stopped() {
            break;
        }
        let id = turn * 1_000_000 + i64::try_from(number).expect("the number fits");
        records.extend(run_lease(&shared, id, &mut random).await);
    }
    records
}

/// Runs one lease from grant to expiry. Returns `None` if it is unknown whether the lease was granted.
async fn run_lease(shared: &LoadState, id: i64, random: &mut Rng) -> Option<LeaseRecord> {
    let mut rpc = shared.connect(random).await?;
    let called = shared.clock.nanos();
    let grant = pb::LeaseGrantRequest { ttl: TTL_S, id };
    let granted = timeout(RESPONSE_TIMEOUT, rpc.call(grant))
        .await
        .ok()?
        .ok()?;
    let mut record = LeaseRecord {
        id,
        key: format!("l/{id}"),
        alive_until: called + lifetime(granted.ttl),
        reported_gone_at: None,
        calls: Vec::new(),
    };

    let leased = pb::PutRequest {
        lease: id,
        ..pb::PutRequest::new(&record.key, format!("lease {id}"))
    };
    let request = Request::Put(leased);
    let put_result = super::record(shared, &rpc, request, &mut record.calls).await;
    let renewals = random.u64(..6);
    for _ in 0..renewals {
        if shared.stopped() || put_result.is_err() {
            break;
        }

        shared
            .sleep(Duration::from_millis(300 + random.u64(..400)))
            .await;

        // Renew through a random member, since all must support it.
        if let Some(other) = shared.connect(random).await {
            rpc = other;
        }

        let called = shared.clock.nanos();
        match timeout(RESPONSE_TIMEOUT, renew(&rpc, id)).await {
            Ok(Some(ttl)) if ttl > 0 => record.alive_until = called + lifetime(ttl),
            Ok(Some(_)) => {
                record.reported_gone_at = Some(shared.clock.nanos());
                break;
            }
            Ok(None) | Err(_) => {}
        }
    }

    Some(record)
}

async fn renew(rpc: &Rpc, id: i64) -> Option<i64> {
    let mut stream = rpc.open::<pb::LeaseKeepAliveRequest>();
    stream.send(pb::LeaseKeepAliveRequest { id }).await;
    stream.next().await.ok().map(|response| response.ttl)
}

fn lifetime(ttl_s: i64) -> u64 {
    u64::try_from(ttl_s).unwrap_or(0) * 1_000_000_000
}
