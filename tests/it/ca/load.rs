//! A load on all members that accounts for every request.
//!
//! Each worker puts a key and reads it back on one member. It opens a new connection every second and whenever its
//! certificate files change. A failed request is classified by the failures injected at that time
//! (`InjectedFailures`):
//!
//! * if its member was being killed or started, the client tries another member, and the request has failed only if
//!   none responds;
//! * if a leader was killed shortly before and the error is expected in that case, the client retries in the same way;
//! * anything else counts as failure, in particular every rejected certificate, on either side.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use kvorum_tests::rpc::Rpc;
use kvorum_tests::tls::{Files, PresentedCertificates};
use kvorum_tests::until::WAIT_TIMEOUT;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::support::compare::{get, put};

/// Deadline of one call.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// Delay between retries.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Workers reconnect after this time, so that they see the server's current certificate.
const CONNECTION_LIFETIME: Duration = Duration::from_secs(1);
/// How long after a leader is killed its in-flight requests may fail.
const LEADER_LOSS_WINDOW: Duration = Duration::from_secs(20);
/// Errors that requests may get after the loss of a leader.
const LEADER_LOSS_ERRORS: [&str; 4] = [
    "etcdserver: leader changed",
    "etcdserver: no leader",
    "etcdserver: request timed out",
    // After two election timeouts without a leader, for example because of a split vote.
    "kvorum: no leader; the request was not executed",
];

/// Failures that the test currently causes.
#[derive(Debug, Default)]
pub(crate) struct InjectedFailures {
    /// Killed members, with the time at which each was ready again, if it is.
    down: Mutex<BTreeMap<SocketAddr, Option<Instant>>>,
    /// When a leader was last killed.
    leader_killed: Mutex<Option<Instant>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl InjectedFailures {
    /// Call before killing a member.
    pub(crate) fn mark_down(&self, member: SocketAddr) {
        lock(&self.down).insert(member, None);
    }

    /// Call once the member is ready again.
    pub(crate) fn mark_up(&self, member: SocketAddr) {
        lock(&self.down).insert(member, Some(Instant::now()));
    }

    pub(crate) fn leader_killed(&self) {
        *lock(&self.leader_killed) = Some(Instant::now());
    }

    /// Returns `true` if a request started at `started` may have reached the member while it was down.
    fn was_down(&self, member: SocketAddr, started: Instant) -> bool {
        let down = lock(&self.down).get(&member).copied();
        down.is_some_and(|up_since| up_since.is_none_or(|up_since| started < up_since))
    }

    fn leader_lost(&self) -> bool {
        lock(&self.leader_killed).is_some_and(|at| at.elapsed() < LEADER_LOSS_WINDOW)
    }
}

/// Results of all requests.
#[derive(Debug, Default)]
pub(crate) struct Tally {
    pub(crate) done: AtomicU64,
    /// Retries on another member because the first was killed.
    pub(crate) retried_elsewhere: AtomicU64,
    /// Retries after a leader was killed.
    pub(crate) retried_later: AtomicU64,
    /// Descriptions of all other failures.
    pub(crate) failed: Mutex<Vec<String>>,
}

/// A load that runs until it is stopped.
pub(crate) struct Load {
    pub(crate) tally: Arc<Tally>,
    pub(crate) failures: Arc<InjectedFailures>,
    /// The certificates that each member has presented.
    pub(crate) seen: Vec<PresentedCertificates>,
    stop: Arc<AtomicBool>,
    workers: Vec<JoinHandle<()>>,
}

impl Load {
    /// Starts `workers_each` workers per member.
    pub(crate) fn start(members: &[SocketAddr], files: &Files, workers_each: usize) -> Self {
        let mut load = Self {
            tally: Arc::default(),
            failures: Arc::default(),
            seen: members
                .iter()
                .map(|_| PresentedCertificates::default())
                .collect(),
            stop: Arc::default(),
            workers: Vec::new(),
        };

        for (index, number) in
            (0..members.len()).flat_map(|p| (0..workers_each).map(move |n| (p, n)))
        {
            let worker = Worker {
                name: format!("{index}-{number}"),
                index,
                members: members.to_vec(),
                files: files.clone(),
                seen: load.seen.clone(),
                tally: load.tally.clone(),
                failures: load.failures.clone(),
                stop: load.stop.clone(),
            };
            load.workers.push(tokio::spawn(worker.run()));
        }

        load
    }

    /// Stops the workers and returns the final tally.
    pub(crate) async fn stop(self) -> (Arc<Tally>, Vec<PresentedCertificates>) {
        self.stop.store(true, Ordering::SeqCst);
        for worker in self.workers {
            worker.await.expect("no panic");
        }
        (self.tally, self.seen)
    }
}

struct Worker {
    name: String,
    index: usize,
    members: Vec<SocketAddr>,
    files: Files,
    seen: Vec<PresentedCertificates>,
    tally: Arc<Tally>,
    failures: Arc<InjectedFailures>,
    stop: Arc<AtomicBool>,
}

/// A connection and the client certificate that it uses.
struct WorkerConnection {
    rpc: Rpc,
    since: Instant,
    files: Vec<u8>,
}

/// Classification of a failed request.
enum FailureCause {
    MemberDown,
    LeaderLost,
    Failed,
}

impl Worker {
    async fn run(self) {
        let mut connection = None;
        let mut number = 0u64;
        while !self.stop.load(Ordering::SeqCst) {
            number += 1;
            let value = number.to_string();
            let started = Instant::now();
            if let Err(text) = self.request(self.index, &mut connection, &value).await {
                self.retry(&value, started, text).await;
            }
            self.tally.done.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn classify(&self, index: usize, started: Instant, text: &str) -> FailureCause {
        if self.failures.was_down(self.members[index], started) {
            FailureCause::MemberDown
        } else if self.failures.leader_lost() && LEADER_LOSS_ERRORS.iter().any(|t| text.contains(t))
        {
            FailureCause::LeaderLost
        } else {
            FailureCause::Failed
        }
    }

    /// Retries a failed request as a client that knows all members.
    async fn retry(&self, value: &str, first_started: Instant, first: String) {
        let mut index = self.index;
        let mut started = first_started;
        let mut text = first;
        loop {
            match self.classify(index, started, &text) {
                FailureCause::MemberDown => {
                    self.tally.retried_elsewhere.fetch_add(1, Ordering::Relaxed);
                    index = (index + 1) % self.members.len();
                }
                FailureCause::LeaderLost => {
                    self.tally.retried_later.fetch_add(1, Ordering::Relaxed);
                }
                FailureCause::Failed => return self.failed(index, &text),
            }

            if first_started.elapsed() > WAIT_TIMEOUT {
                return self.failed(index, &format!("retries timed out: {text}"));
            }

            sleep(RETRY_PAUSE).await;
            started = Instant::now();
            match self.request(index, &mut None, value).await {
                Ok(()) => return,
                Err(next) => text = next,
            }
        }
    }

    fn failed(&self, index: usize, text: &str) {
        let description = format!("{} of {} at member {index}: {text}", self.name, self.index);
        lock(&self.tally.failed).push(description);
    }

    /// Puts a value and reads it back.
    async fn request(
        &self,
        index: usize,
        connection: &mut Option<WorkerConnection>,
        value: &str,
    ) -> Result<(), String> {
        let request = async {
            let rpc = self.connection(index, connection).await?;
            let key = format!("load/{}", self.name);
            let describe =
                |status: tonic::Status| format!("{:?} {}", status.code(), status.message());
            rpc.call(put(&key, value)).await.map_err(describe)?;
            let found = rpc.call(get(&key)).await.map_err(describe)?;
            match found.kvs.first() {
                Some(pair) if pair.value == value => Ok(()),
                found => Err(format!("{key} is {found:?}, not {value}")),
            }
        };
        let result = timeout(CALL_TIMEOUT, request)
            .await
            .unwrap_or_else(|_| Err(format!("no response within {CALL_TIMEOUT:?}")));
        if result.is_err() {
            *connection = None;
        }

        result
    }

    async fn connection(
        &self,
        index: usize,
        connection: &mut Option<WorkerConnection>,
    ) -> Result<Rpc, String> {
        let files = self.files.state();
        if let Some(connection) = connection.as_ref()
            && connection.since.elapsed() < CONNECTION_LIFETIME
            && connection.files == files
        {
            return Ok(connection.rpc.clone());
        }

        let config = self.files.load_config(&self.seen[index]);
        let rpc = Rpc::connect_tls(self.members[index], config)
            .await
            .map_err(|error| error_chain(&error))?;
        *connection = Some(WorkerConnection {
            rpc: rpc.clone(),
            since: Instant::now(),
            files,
        });
        Ok(rpc)
    }
}

/// Formats an error with its chain of sources.
fn error_chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(error) = next {
        text = format!("{text}: {error}");
        next = error.source();
    }
    text
}
