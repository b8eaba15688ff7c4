//! Runs the clients of one measurement, on one single-threaded runtime per core.
//!
//! Each connection belongs to one runtime, together with all of its clients, so a call never crosses threads. The
//! runtimes run only inside [`Load::run_for`]. In between, the load and its clock are paused, which lets several
//! servers take turns.

use std::{
    convert::Infallible,
    num::NonZero,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicU64, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use tokio::{runtime::Runtime, sync::oneshot};

use crate::{
    call_stats::{CallStats, Phase},
    client::{Client, ConnectOptions},
};

/// Time without progress after which a run is aborted.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// Clock that excludes the time during which the load was paused.
struct Clock {
    epoch: Instant,
    paused_ns: AtomicU64,
}

impl Clock {
    fn now_ns(&self) -> u64 {
        self.epoch.elapsed().as_nanos() as u64 - self.paused_ns.load(Ordering::Relaxed)
    }

    /// Sets the clock back to the time at which the load was paused.
    fn resume_at(&self, now_ns: u64) {
        self.paused_ns
            .fetch_add(self.now_ns() - now_ns, Ordering::Relaxed);
    }
}

/// A client's access to the clock and to the statistics of its runtime.
#[derive(Clone)]
pub(crate) struct Recorder {
    clock: Arc<Clock>,
    stats: Arc<Mutex<CallStats>>,
}

impl Recorder {
    pub(crate) fn now_ns(&self) -> u64 {
        self.clock.now_ns()
    }

    /// The lock is never contended, because each runtime has its own statistics.
    pub(crate) fn stats(&self) -> MutexGuard<'_, CallStats> {
        self.stats.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn should_continue(&self) -> bool {
        self.stats().should_continue()
    }

    /// Records the result of a call that started at `start_ns`.
    pub(crate) fn record(&self, start_ns: u64, result: Result<()>) {
        match result {
            Ok(()) => self.stats().record(self.now_ns() - start_ns),
            Err(error) => self.stats().fail(&format!("{error:#}")),
        }
    }
}

struct Worker {
    runtime: Runtime,
    recorder: Recorder,
}

/// Connections and clients of one measurement.
pub(crate) struct Load {
    /// Connection `n` belongs to worker `n % workers.len()`.
    connections: Vec<Client>,
    workers: Vec<Worker>,
    clock: Arc<Clock>,
    paused_at_ns: u64,
    exit_sender: mpsc::Sender<Result<()>>,
    exits: mpsc::Receiver<Result<()>>,
    /// Number of clients that are expected to finish and have not yet.
    running: usize,
}

impl Load {
    /// Opens `count` connections, round-robin over the endpoints.
    pub(crate) fn connect(endpoints: &[ConnectOptions], count: usize) -> Result<Self> {
        let clock = Arc::new(Clock {
            epoch: Instant::now(),
            paused_ns: AtomicU64::new(0),
        });

        let cores = thread::available_parallelism().map_or(1, NonZero::get);
        let mut workers = Vec::new();
        for _ in 0..cores.min(count) {
            let recorder = Recorder {
                clock: clock.clone(),
                stats: Arc::new(Mutex::new(CallStats::new()?)),
            };
            let runtime = new_runtime()?;
            workers.push(Worker { runtime, recorder });
        }

        let assignments = workers.iter().cycle().zip(endpoints.iter().cycle());
        let connections = assignments
            .take(count)
            .map(|(worker, endpoint)| {
                worker
                    .runtime
                    .block_on(with_timeout(Client::connect(endpoint)))
            })
            .collect::<Result<_>>()?;

        let (exit_sender, exits) = mpsc::channel();
        Ok(Self {
            connections,
            workers,
            clock,
            paused_at_ns: 0,
            exit_sender,
            exits,
            running: 0,
        })
    }

    /// Adds a client on a connection. It must finish once its recorder says so; an error aborts the run.
    pub(crate) fn spawn<F>(&mut self, connection: usize, client: impl FnOnce(Client, Recorder) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        self.running += 1;
        self.spawn_task(connection, client);
    }

    /// Adds a client that runs until the load is dropped, or until it aborts the run with an error.
    pub(crate) fn spawn_endless<F>(
        &self,
        connection: usize,
        client: impl FnOnce(Client, Recorder) -> F,
    ) where
        F: Future<Output = Result<Infallible>> + Send + 'static,
    {
        self.spawn_task(connection, |connection, recorder| {
            let task = client(connection, recorder);
            async move { task.await.map(|never| match never {}) }
        });
    }

    fn spawn_task<F>(&self, connection: usize, client: impl FnOnce(Client, Recorder) -> F)
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let worker = &self.workers[connection % self.workers.len()];
        let task = client(
            self.connections[connection].clone(),
            worker.recorder.clone(),
        );
        let exit_sender = self.exit_sender.clone();
        worker
            .runtime
            .spawn(async move { exit_sender.send(task.await) });
    }

    pub(crate) fn threads(&self) -> usize {
        self.workers.len()
    }

    /// Returns the total time that the load has run.
    pub(crate) fn elapsed(&self) -> Duration {
        Duration::from_nanos(self.paused_at_ns)
    }

    pub(crate) fn set_phase(&mut self, phase: Phase) {
        for worker in &self.workers {
            worker.recorder.stats().phase = phase;
        }
    }

    /// Returns the combined statistics of all clients.
    pub(crate) fn stats(&self) -> Result<CallStats> {
        let mut total = CallStats::new()?;
        for worker in &self.workers {
            total.add(&worker.recorder.stats())?;
        }
        Ok(total)
    }

    /// Runs the clients for `duration`, or until all of them have finished.
    pub(crate) fn run_for(&mut self, duration: Duration) -> Result<()> {
        self.clock.resume_at(self.paused_at_ns);
        let deadline = Instant::now() + duration;

        let result = thread::scope(|scope| {
            // Dropping these senders at the end of the closure pauses the runtimes.
            let mut pause_senders = Vec::new();
            for worker in &self.workers {
                let (sender, paused) = oneshot::channel::<()>();
                pause_senders.push(sender);
                scope.spawn(|| worker.runtime.block_on(paused));
            }

            while self.running > 0 {
                let remaining = deadline.saturating_duration_since(Instant::now());
                let Ok(exit) = self.exits.recv_timeout(remaining) else {
                    break;
                };
                exit?;
                self.running -= 1;
            }
            Ok(())
        });

        self.paused_at_ns = self.clock.now_ns();
        result
    }

    /// Runs the clients until all of them have finished.
    pub(crate) fn run_to_completion(&mut self) -> Result<()> {
        while self.running > 0 {
            let before = self.stats()?.operations;
            self.run_for(RESPONSE_TIMEOUT)?;
            ensure!(
                self.running == 0 || self.stats()?.operations > before,
                "no response from the server for {RESPONSE_TIMEOUT:?}"
            );
        }
        Ok(())
    }
}

/// Makes calls outside of a measurement, on a new connection.
pub(crate) fn call_once<T>(
    endpoint: &ConnectOptions,
    call: impl AsyncFnOnce(&mut Client) -> Result<T>,
) -> Result<T> {
    let connect_and_call = async { call(&mut Client::connect(endpoint).await?).await };
    new_runtime()?.block_on(with_timeout(connect_and_call))
}

pub(crate) fn new_runtime() -> Result<Runtime> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build();
    runtime.context("failed to create a runtime")
}

pub(crate) async fn with_timeout<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let result = tokio::time::timeout(RESPONSE_TIMEOUT, future).await;
    result.with_context(|| format!("no response from the server for {RESPONSE_TIMEOUT:?}"))?
}
