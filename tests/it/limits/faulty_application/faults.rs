//! What the faulty application does.

use std::io::{self, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::{join_all, try_join_all};
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::requests::{get, op, put, range, txn};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::tls::Files;
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tonic::Status;

use super::LOCK;

/// Time for which a flood lasts. A leak lasts until it is rejected.
const FLOOD_DURATION: Duration = Duration::from_secs(5);
/// TTL of the leases that have leaked keys. They expire once the offender has exited.
const SESSION_TTL_S: i64 = 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    LeaksValues,
    LeaksKeys,
    LeaksKeysOnOneLease,
    LeaksKeysOnManyLeases,
    LeaksLeases,
    LeaksWatchers,
    AbandonsWebSocketMessages,
    ExpensiveWrites,
    ExpensiveReads,
    LargeDeniedPuts,
    ListsLeases,
    AbusesKeyRoutes,
}

impl Fault {
    pub(super) const ALL: [Self; 12] = [
        Self::LeaksValues,
        Self::LeaksKeys,
        Self::LeaksKeysOnOneLease,
        Self::LeaksKeysOnManyLeases,
        Self::LeaksLeases,
        Self::LeaksWatchers,
        Self::AbandonsWebSocketMessages,
        Self::ExpensiveWrites,
        Self::ExpensiveReads,
        Self::LargeDeniedPuts,
        Self::ListsLeases,
        Self::AbusesKeyRoutes,
    ];

    /// Returns `true` if it adds to the store until that is rejected.
    pub(super) const fn is_leak(self) -> bool {
        matches!(
            self,
            Self::LeaksValues | Self::LeaksKeys | Self::LeaksLeases
        ) || self.sessions() > 0
    }

    /// Returns the number of leases to which it attaches keys.
    pub(super) const fn sessions(self) -> usize {
        match self {
            Self::LeaksKeysOnOneLease => 1,
            Self::LeaksKeysOnManyLeases => 20,
            _ => 0,
        }
    }

    /// Returns the number of concurrent requests to each member.
    const fn concurrency(self) -> u64 {
        match self {
            Self::LeaksWatchers => 1,
            Self::LeaksKeys
            | Self::LeaksKeysOnOneLease
            | Self::LeaksKeysOnManyLeases
            | Self::AbusesKeyRoutes => 4,
            Self::AbandonsWebSocketMessages | Self::LeaksLeases => 48,
            _ => 32,
        }
    }
}

/// One process of the faulty application.
#[derive(Clone)]
pub(super) struct Offender {
    pub(super) files: Files,
    pub(super) address: SocketAddr,
    /// Source of the keys that it leaks, shared with the other processes.
    pub(super) ids: Arc<AtomicU64>,
}

impl Offender {
    /// Commits a fault, and exits. Returns the error with which a leak was stopped.
    pub(super) async fn misbehave(self, fault: Fault) -> Result<(), Status> {
        let rpc = self.files.connect(self.address).await;
        let rpc = rpc.map_err(|error| Status::unavailable(error.to_string()))?;
        let grant = pb::LeaseGrantRequest {
            ttl: SESSION_TTL_S,
            id: 0,
        };
        let sessions = try_join_all((0..fault.sessions()).map(|_| rpc.call(grant))).await?;
        let sessions = Vec::from_iter(sessions.iter().map(|lease| lease.id));

        let start = Instant::now();
        let worker = async |_| {
            while fault.is_leak() || start.elapsed() < FLOOD_DURATION {
                let sent = self.send(fault, &rpc, &sessions).await;
                if fault.is_leak() {
                    sent?;
                }
            }
            Ok(())
        };
        tokio::select! {
            results = join_all((0..fault.concurrency()).map(worker)) => results.into_iter().collect(),
            renewed = renew(&rpc, &sessions), if !sessions.is_empty() => renewed,
        }
    }

    async fn send(&self, fault: Fault, rpc: &Rpc, sessions: &[i64]) -> Result<(), Status> {
        let id = self.ids.fetch_add(1, Ordering::Relaxed);
        let leak_keys = |count: usize, key_bytes: usize| {
            let puts = (0..count).map(|n| {
                let lease = sessions.iter().cycle().nth(n).copied().unwrap_or(0);
                op(put(&format!("/bad/leak/{id}/{n:0key_bytes$}"), "").with_lease(lease))
            });
            rpc.call(txn(puts.collect()))
        };
        let (files, address) = (self.files.clone(), self.address);

        match fault {
            Fault::LeaksValues => {
                let value = "v".repeat(100_000);
                rpc.call(put(&format!("/bad/leak/{id}"), &value)).await?;
            }
            Fault::LeaksKeys => drop(leak_keys(20, 500).await?),
            Fault::LeaksKeysOnOneLease => drop(leak_keys(100, 2).await?),
            Fault::LeaksKeysOnManyLeases => drop(leak_keys(100, 200).await?),
            Fault::LeaksLeases => {
                rpc.call(pb::LeaseGrantRequest { ttl: 3600, id: 0 }).await?;
            }
            Fault::LeaksWatchers => leak_watchers(rpc).await?,
            Fault::AbandonsWebSocketMessages => {
                let sent = spawn_blocking(move || abandon_message(&files, address));
                sent.await.expect("no panic")?;
            }
            Fault::ExpensiveWrites => {
                rpc.call(expensive(op(put("/bad/seed/0", "v")))).await?;
            }
            Fault::ExpensiveReads => {
                rpc.call(expensive(op(get("/bad/seed/0")))).await?;
            }
            Fault::LargeDeniedPuts => {
                rpc.call(put(LOCK, &"v".repeat(1 << 20))).await?;
            }
            Fault::ListsLeases => {
                rpc.call(pb::LeaseLeasesRequest {}).await?;
            }
            Fault::AbusesKeyRoutes => {
                let sent = spawn_blocking(move || abuse_key_route(&files, address, id));
                sent.await.expect("no panic")?;
            }
        }
        Ok(())
    }
}

/// Keeps leases alive until that fails.
async fn renew(rpc: &Rpc, leases: &[i64]) -> Result<(), Status> {
    let mut renewals = rpc.open();
    loop {
        for id in leases.iter().copied() {
            renewals.send(pb::LeaseKeepAliveRequest { id }).await;
            renewals.next().await?;
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Creates watchers until one is rejected, and keeps them for a while.
async fn leak_watchers(rpc: &Rpc) -> Result<(), Status> {
    let mut watch = rpc.open::<pb::WatchRequest>();
    let create = pb::WatchCreateRequest {
        key: format!("/bad/{:04000}", 0).into(),
        ..Default::default()
    };
    loop {
        watch.create(create.clone()).await;
        if watch.next().await?.canceled {
            sleep(FLOOD_DURATION).await;
            return Ok(());
        }
    }
}

/// Sends most of a large WebSocket message, and keeps the socket open for a while.
fn abandon_message(files: &Files, address: SocketAddr) -> io::Result<()> {
    let mut socket = files.connect_http1(address)?;
    socket.sock.set_write_timeout(Some(FLOOD_DURATION))?;
    socket.write_all(
        b"GET /v3/watch HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
          Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n",
    )?;
    socket.read_exact(&mut [0])?;

    // The frame announces 3 MiB, and has an empty mask.
    let mut frame = b"\x81\xff\0\0\0\0\0\x30\0\0\0\0\0\0\"".to_vec();
    frame.resize(2_900_000, b'a');
    socket.write_all(&frame)?;
    std::thread::sleep(FLOOD_DURATION);
    Ok(())
}

/// Returns a transaction whose compares load the values of all seeded keys several times.
fn expensive(operation: pb::RequestOp) -> pb::TxnRequest {
    let keys = range("/bad/seed/", "/bad/seed0");
    let compare = pb::Compare {
        result: pb::compare::CompareResult::NotEqual.into(),
        target: pb::compare::CompareTarget::Value.into(),
        key: keys.key,
        range_end: keys.range_end,
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![compare; 4],
        ..txn(vec![operation])
    }
}

fn abuse_key_route(files: &Files, address: SocketAddr, id: u64) -> io::Result<()> {
    let folder = json!({"base64": "L2JhZC8="});
    let plan = |exclusions: usize| {
        let except = vec![folder.clone(); exclusions];
        let plan =
            json!({"key": folder, "is_prefix": true, "source": {"revision": 1}, "except": except});
        json!({"plan": plan, "expected_revision": 2}).to_string()
    };
    let (request, body) = match id % 4 {
        0 => ("POST /admin/v1/keys/apply", plan(20_000)),
        1 => ("POST /admin/v1/keys/apply", plan(900)),
        2 => ("GET /admin/v1/keys?prefix=/bad/&limit=1000", String::new()),
        _ => ("GET /admin/v1/keys/changes?prefix=/bad/", String::new()),
    };
    let headers = ["Content-Type: application/json"];
    files.request(address, request, &headers, &body).map(drop)
}
