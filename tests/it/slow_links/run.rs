//! Runs the scripts against one server, beside healthy clients of the same user.

use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::proxy::{LinkFaults, ProxyNetwork};
use kvorum_tests::requests::put;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{WAIT_TIMEOUT, until_async};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::clients::{Client, GoClient, Outcome, prefix_range, run_call};
use super::work::{self, Call, Kind, Library, REPORTS, Round, Script};

/// Index of the server in the proxy's network. The clients follow.
const SERVER: usize = 0;
/// Time after which a round is taken to hang.
const ROUND_TIMEOUT: Duration = work::STALL.saturating_add(WAIT_TIMEOUT.saturating_mul(4));
/// Time between two calls of a healthy client.
const PACE: Duration = Duration::from_secs(1);

/// What happened to one call of a script.
pub(super) struct CallRecord<'a> {
    pub(super) library: Library,
    pub(super) round: &'a Round,
    pub(super) call: &'a Call,
    pub(super) outcome: Outcome,
    /// For a write, how often the stored keys show that it was applied.
    pub(super) applied: Option<i64>,
}

/// What happened to a client with a good link, which repeats one call.
pub(super) struct HealthyRecord {
    pub(super) call: Call,
    pub(super) outcomes: Vec<Outcome>,
    /// Longest time from a first attempt to the next success.
    pub(super) longest_wait: Duration,
}

pub(super) struct Report<'a> {
    /// In the order of the scripts.
    pub(super) calls: Vec<CallRecord<'a>>,
    pub(super) healthy: Vec<HealthyRecord>,
}

/// Writes the keys that the scripts expect.
pub(super) async fn fill(server: &Member, scripts: &[Script]) {
    let rpc = server.rpc().await;
    for (key, bytes) in work::initial_keys(scripts) {
        let written = rpc.call(put(&key, &"v".repeat(bytes))).await;
        written.expect("an idle server accepts it");
    }
}

pub(super) async fn run<'a>(
    name: &str,
    server: &Member,
    scripts: &'a [Script],
    go: &Path,
) -> Report<'a> {
    let (running, is_running) = watch::channel(());
    let lists = REPORTS.call(Kind::List);
    let mut healthy = Vec::new();
    for call in [work::small_read(), lists.clone(), lists] {
        let repeating = repeat(server.rpc().await, call, is_running.clone());
        healthy.push(tokio::spawn(repeating));
    }

    let network = ProxyNetwork::default();
    let clients = scripts.iter().zip(SERVER + 1..).map(|(script, index)| {
        let port = network.front_for(index, SERVER, server.address().port());
        run_script(name, script, Link(&network, index), port, go)
    });
    let mut calls: Vec<_> = join_all(clients).await.into_iter().flatten().collect();
    drop(running);

    let healthy = join_all(healthy).await.into_iter();
    let healthy = healthy.map(|ended| ended.expect("no panic")).collect();
    let rpc = server.rpc().await;
    for record in &mut calls {
        record.applied = times_applied(&rpc, record.call).await;
    }
    Report { calls, healthy }
}

/// The link of one client.
struct Link<'a>(&'a ProxyNetwork, usize);

impl Link<'_> {
    /// Applies the faults of a round, and returns after its pause.
    async fn apply(&self, round: &Round) {
        let Self(network, client) = *self;
        let set = |holds_requests, holds_responses| {
            let faults = |blocked| LinkFaults {
                blocked,
                ..round.link
            };
            network.set(client, SERVER, faults(holds_requests));
            network.set(SERVER, client, faults(holds_responses));
        };

        set(false, false);
        if let Some(pause) = round.pause {
            sleep(pause.after).await;
            set(pause.holds_requests, true);
            sleep(pause.duration).await;
            set(false, false);
        }
    }
}

async fn run_script<'a>(
    server: &str,
    script: &'a Script,
    link: Link<'_>,
    port: u16,
    go: &Path,
) -> Vec<CallRecord<'a>> {
    let (library, address) = (script.library, format!("127.0.0.1:{port}"));
    let mut client = match library {
        Library::Go => Client::Go(GoClient::start(go, &address)),
        Library::Tonic => {
            let connected = Rpc::connect(&format!("http://{address}")).await;
            Client::Tonic(connected.expect("the proxy listens"))
        }
    };

    let mut records = Vec::new();
    for round in &script.rounds {
        // Each round begins with an open connection.
        until_async(async || client.run(&[work::small_read()]).await.remove(0)).await;

        let label = format!("{server}, {library:?}, {}", round.name);
        let start = Instant::now();
        let calling = timeout(ROUND_TIMEOUT, client.run(&round.calls));
        let ((), outcomes) = tokio::join!(link.apply(round), calling);
        let outcomes = outcomes.unwrap_or_else(|_| panic!("{label}: hangs"));
        println!("{label}: {:.1?}", start.elapsed());
        assert_eq!(outcomes.len(), round.calls.len());

        let outcomes = round.calls.iter().zip(outcomes);
        records.extend(outcomes.map(|(call, outcome)| CallRecord {
            library,
            round,
            call,
            outcome,
            applied: None,
        }));
    }
    records
}

/// Repeats a call until the sender of `is_running` is dropped.
async fn repeat(rpc: Rpc, call: Call, is_running: watch::Receiver<()>) -> HealthyRecord {
    let mut outcomes = Vec::new();
    let mut longest_wait = Duration::ZERO;
    let mut first_attempt = None;
    while is_running.has_changed().is_ok() {
        let since = *first_attempt.get_or_insert_with(Instant::now);
        let outcome = timeout(ROUND_TIMEOUT, run_call(&rpc, &call)).await;
        let outcome = outcome.unwrap_or_else(|_| Err("no response".to_owned()));
        longest_wait = longest_wait.max(since.elapsed());
        if outcome.is_ok() {
            first_attempt = None;
        }

        outcomes.push(outcome);
        sleep(PACE).await;
    }

    HealthyRecord {
        call,
        outcomes,
        longest_wait,
    }
}

/// A repeated take leaves no trace in the store. It returns no values, though.
async fn times_applied(rpc: &Rpc, call: &Call) -> Option<i64> {
    if matches!(call.kind, Kind::List | Kind::Watch) {
        return None;
    }

    let request = pb::RangeRequest {
        keys_only: true,
        ..prefix_range(&call.key)
    };
    let pairs = rpc.call(request).await.expect("the server is idle").kvs;
    Some(if call.kind == Kind::Put {
        pairs.first().map_or(0, |pair| pair.version)
    } else {
        i64::from(pairs.is_empty())
    })
}
