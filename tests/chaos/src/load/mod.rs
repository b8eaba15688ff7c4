//! Load on all members: clients write, read and compare, and record the time and result of each call.

mod leases;
mod watchers;
mod workload;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use kvorum_oracle::history::{Call, Reply, Request};
use kvorum_oracle::watch_guarantees::WatcherLog;
use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::Rng;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::until_async;
use rustls::ClientConfig;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::Status;

pub use leases::LeaseRecord;
use workload::OperationSource;

/// Time after which a client gives up a call and tries another member.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(4);
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
const PAUSE_AFTER_FAILURE: Duration = Duration::from_millis(20);

/// Amount of load.
#[derive(Clone, Copy, Debug)]
pub struct LoadOptions {
    pub clients: usize,
    /// Mean delay between two calls of a client.
    pub pause: Duration,
    pub watchers: usize,
    pub lease_holders: usize,
    pub seed: u64,
}

impl LoadOptions {
    /// Enough load to always have calls in flight, but light enough for two cores.
    pub fn standard(seed: u64) -> Self {
        Self {
            clients: 12,
            pause: Duration::from_millis(20),
            watchers: 3,
            lease_holders: 3,
            seed,
        }
    }
}

/// The clock shared by all recorded calls.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    pub fn nanos(self) -> u64 {
        u64::try_from(self.0.elapsed().as_nanos()).expect("the elapsed time fits")
    }
}

impl Default for Clock {
    fn default() -> Self {
        Self(Instant::now())
    }
}

/// Where clients connect.
#[derive(Clone, Debug)]
pub struct Endpoints {
    pub urls: Vec<String>,
    /// Required for `https` URLs, which must contain IP addresses.
    pub tls: Option<Arc<ClientConfig>>,
}

impl Endpoints {
    /// Connects to a URL, which need not be one of [`urls`](Self::urls).
    pub async fn connect(&self, url: &str) -> Result<Rpc, tonic::transport::Error> {
        match (url.strip_prefix("https://"), &self.tls) {
            (Some(address), Some(tls)) => {
                let address = address.parse().expect("an IP address and a port");
                Rpc::connect_tls(address, Arc::clone(tls)).await
            }
            _ => Rpc::connect(url).await,
        }
    }
}

/// Shared state of all clients: endpoints, stop signal, acknowledged calls.
#[derive(Clone, Debug)]
struct LoadState {
    clock: Clock,
    endpoints: watch::Receiver<Endpoints>,
    stop: watch::Receiver<bool>,
    acknowledged: Arc<Mutex<Vec<u64>>>,
}

impl LoadState {
    fn stopped(&self) -> bool {
        *self.stop.borrow()
    }

    /// Sleeps, returning early if the load is stopped.
    async fn sleep(&self, duration: Duration) {
        let mut stop = self.stop.clone();
        // The caller checks `stopped` either way.
        let _ = timeout(duration, stop.wait_for(|stop| *stop)).await;
    }

    /// Connects to a random member. Returns `None` if it is unreachable.
    async fn connect(&self, random: &mut Rng) -> Option<Rpc> {
        let endpoints = self.endpoints.borrow().clone();
        let url = &endpoints.urls[random.u64(..endpoints.urls.len() as u64) as usize];
        let connected = timeout(CONNECT_TIMEOUT, endpoints.connect(url)).await;
        match connected {
            Ok(Ok(rpc)) => Some(rpc),
            _ => {
                self.sleep(PAUSE_AFTER_FAILURE).await;
                None
            }
        }
    }
}

/// A running load.
#[derive(Debug)]
pub struct Load {
    shared: LoadState,
    history: History,
    probes: Mutex<Vec<Call>>,
    endpoints: watch::Sender<Endpoints>,
    stop: watch::Sender<bool>,
    clients: Vec<JoinHandle<Vec<Call>>>,
    watchers: Vec<JoinHandle<Vec<WatcherLog>>>,
    leases: Vec<JoinHandle<Vec<LeaseRecord>>>,
}

/// Recorded calls of a load.
#[derive(Debug, Default)]
pub struct History {
    pub calls: Vec<Call>,
    pub watches: Vec<WatcherLog>,
    pub leases: Vec<LeaseRecord>,
    clock: Clock,
    /// The first unused number for a client or lease holder. The numbers make values and lease IDs unique.
    next_number: usize,
}

impl Load {
    /// Starts the clients, watchers and lease holders.
    pub fn start(urls: Vec<String>, options: LoadOptions) -> Self {
        Self::resume(History::default(), Endpoints { urls, tls: None }, options)
    }

    /// Like [`start`](Self::start), but appends to the history of an earlier load on the same cluster.
    pub fn resume(mut history: History, endpoints: Endpoints, options: LoadOptions) -> Self {
        let first = history.next_number;
        history.next_number += options.clients.max(options.lease_holders);

        let endpoints = watch::Sender::new(endpoints);
        let stop = watch::Sender::new(false);
        let shared = LoadState {
            clock: history.clock,
            endpoints: endpoints.subscribe(),
            stop: stop.subscribe(),
            acknowledged: Arc::default(),
        };

        let mut random = Rng::with_seed(options.seed);
        let clients = (first..first + options.clients)
            .map(|number| {
                tokio::spawn(client(shared.clone(), number, options.pause, random.fork()))
            })
            .collect();
        let watchers = (0..options.watchers)
            .map(|number| tokio::spawn(watchers::watch(shared.clone(), number, random.fork())))
            .collect();
        let leases = (first..first + options.lease_holders)
            .map(|number| tokio::spawn(leases::hold(shared.clone(), number, random.fork())))
            .collect();

        Self {
            clients,
            watchers,
            leases,
            shared,
            history,
            probes: Mutex::default(),
            endpoints,
            stop,
        }
    }

    /// Updates the endpoints after a membership change.
    pub fn set_urls(&self, urls: Vec<String>) {
        self.endpoints
            .send_modify(|endpoints| endpoints.urls = urls);
    }

    /// Updates the URLs and the TLS configuration.
    pub fn set_endpoints(&self, endpoints: Endpoints) {
        self.endpoints.send_replace(endpoints);
    }

    /// Sends one write on this connection, and records it like those of the clients.
    pub async fn probe(&self, rpc: &Rpc) -> Result<(), Status> {
        let value = self.shared.clock.nanos().to_string();
        let mut calls = Vec::new();
        let response = record(
            &self.shared,
            rpc,
            Request::Put(pb::PutRequest::new("probe", &value)),
            &mut calls,
        )
        .await;
        let probes = self.probes.lock();
        probes
            .unwrap_or_else(PoisonError::into_inner)
            .append(&mut calls);
        response.map(drop)
    }

    pub fn clock(&self) -> Clock {
        self.shared.clock
    }

    /// Returns the times of all acknowledged writes, sorted.
    pub fn acknowledged(&self) -> Vec<u64> {
        let mut all = self
            .shared
            .acknowledged
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone();
        all.sort_unstable();
        all
    }

    /// Waits until this many more writes have been acknowledged.
    pub async fn progress(&self, writes: usize) {
        let goal = self.count() + writes;
        until_async(async || {
            let count = self.count();
            (count >= goal).then_some(()).ok_or((count, goal))
        })
        .await;
    }

    fn count(&self) -> usize {
        let acknowledged = self.shared.acknowledged.lock();
        acknowledged.unwrap_or_else(PoisonError::into_inner).len()
    }

    /// Returns the longest gap between acknowledged writes that overlaps the interval.
    pub fn longest_gap(&self, from: u64, to: u64) -> Duration {
        let all = self.acknowledged();
        let gaps = all
            .windows(2)
            .filter(|pair| pair[1] >= from && pair[0] <= to);
        let longest = gaps.map(|pair| pair[1] - pair[0]).max();
        Duration::from_nanos(longest.unwrap_or(u64::MAX))
    }

    /// Stops the load and returns its history.
    pub async fn stop(self) -> History {
        self.stop.send_replace(true);
        let mut history = self.history;
        let probes = self.probes.into_inner();
        history
            .calls
            .extend(probes.unwrap_or_else(PoisonError::into_inner));

        for client in self.clients {
            let calls = client.await.expect("a client does not panic");
            history.calls.extend(calls);
        }

        for watcher in self.watchers {
            let watches = watcher.await.expect("a watcher does not panic");
            history.watches.extend(watches);
        }

        for holder in self.leases {
            let leases = holder.await.expect("a lease holder does not panic");
            for mut lease in leases {
                history.calls.append(&mut lease.calls);
                history.leases.push(lease);
            }
        }

        history
    }
}

async fn client(shared: LoadState, number: usize, pause: Duration, mut random: Rng) -> Vec<Call> {
    let mut source = OperationSource::new(number, random.fork());
    let mut calls = Vec::new();
    let mut rpc = None;
    while !shared.stopped() {
        let Some(connected) = &rpc else {
            rpc = shared.connect(&mut random).await;
            continue;
        };

        let request = source.next();
        match record(&shared, connected, request, &mut calls).await {
            Ok(reply) => source.learn(&reply),
            Err(_) => {
                rpc = None;
                shared.sleep(PAUSE_AFTER_FAILURE).await;
            }
        }

        let max_pause_us = 2 * u64::try_from(pause.as_micros()).unwrap_or(0) + 1;
        shared
            .sleep(Duration::from_micros(random.u64(..max_pause_us)))
            .await;
    }

    calls
}

/// Sends a request and records it with its timestamps. A failed write is recorded as indeterminate, since it may have
/// been applied.
async fn record(
    shared: &LoadState,
    rpc: &Rpc,
    request: Request,
    calls: &mut Vec<Call>,
) -> Result<Reply, Status> {
    let is_streamed = calls.len().is_multiple_of(2);
    let called = shared.clock.nanos();
    let response = timeout(RESPONSE_TIMEOUT, send(rpc, &request, is_streamed)).await;
    let returned = shared.clock.nanos();
    let response =
        response.unwrap_or_else(|_| Err(Status::deadline_exceeded("the request timed out")));
    if response.is_ok() && may_write(&request) {
        let acknowledged = shared.acknowledged.lock();
        acknowledged
            .unwrap_or_else(PoisonError::into_inner)
            .push(returned);
    }
    if response.is_ok() || may_write(&request) {
        calls.push(Call {
            called,
            returned,
            request,
            reply: response.clone().ok(),
        });
    }

    response
}

fn may_write(request: &Request) -> bool {
    !matches!(request, Request::Range(_))
}

/// Sends a request and strips the response header down to the revision, the only field that the model knows.
async fn send(rpc: &Rpc, request: &Request, is_streamed: bool) -> Result<Reply, Status> {
    let revision_only = |header: Option<pb::ResponseHeader>| {
        header.map(|header| pb::ResponseHeader {
            revision: header.revision,
            ..Default::default()
        })
    };
    Ok(match request.clone() {
        Request::Range(request) => {
            let mut reply = if is_streamed {
                rpc.stream_range(request).await?
            } else {
                rpc.call(request).await?
            };
            reply.header = revision_only(reply.header);
            Reply::Range(reply)
        }
        Request::Put(request) => {
            let mut reply = rpc.call(request).await?;
            reply.header = revision_only(reply.header);
            Reply::Put(reply)
        }
        Request::DeleteRange(request) => {
            let mut reply = rpc.call(request).await?;
            reply.header = revision_only(reply.header);
            Reply::DeleteRange(reply)
        }
        Request::Txn(request) => {
            let mut reply = rpc.call(request).await?;
            reply.header = revision_only(reply.header);
            Reply::Txn(reply)
        }
    })
}
