//! `kvorum migrate shadow`: keeps a target cluster identical to a source cluster, revision by revision, until cutover.
//!
//! Either cluster may be etcd or kvorum. Only etcd's API is used, so migrating back works the same way.
//!
//! Start reading at [`Shadow::follow`], the main loop. `changes` watches the source, `replicator` applies each revision
//! to the target, `compare` verifies the result, and `cut_over` switches the clients.

// Unlike the standard macro, this one does not panic if standard error is a closed pipe.
#[macro_use(eprintln)]
extern crate anstream;

mod call;
mod changes;
mod clusters;
mod compare;
mod cut_over;
mod large_revision;
mod leases;
mod progress;
mod replicator;
mod transaction;
mod write_lock;

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use clap::{Args, Subcommand};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvorum_ctl::extension::{Extension, Session, print};
use kvorum_ctl::{Client, Failure};
use kvorum_proto::etcdserverpb::StatusRequest;
use kvorum_proto::parse_duration;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use crate::call::{Interruption, call};
use crate::changes::Changes;
use crate::clusters::{Clusters, OtherCluster};
use crate::cut_over::StopSignals;
use crate::progress::Progress;
use crate::replicator::Replicator;
use crate::write_lock::WriteLock;

/// Delay between connection attempts.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Interval for synchronizing leases that have no keys.
const LEASE_INTERVAL: Duration = Duration::from_secs(2);
/// Maximum lag in revisions at which the cutover starts. etcd applies this many in about a second.
const MAX_CUTOVER_LAG: i64 = 1000;
/// Interval between progress reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The `shadow` subcommand, as an extension of `kvorum ctl`.
#[derive(Debug, Subcommand)]
pub enum ShadowCommand {
    /// Replicate a cluster to an identical copy until its clients are switched over
    Shadow(Shadow),
}

impl Extension for ShadowCommand {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self::Shadow(shadow) = self;
        shadow.run(session).await
    }
}

#[derive(Args, Debug)]
pub struct Shadow {
    #[command(flatten)]
    other: OtherCluster,
    /// Interval between full comparisons of the two clusters
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    compare_interval: Duration,
    /// Experimental: once the target has caught up, block writes to the source and run COMMAND. Writes resume if
    /// anything fails, or if copying the last changes takes more than 30s
    #[arg(long)]
    cut_over: bool,
    /// Command that switches the clients to the target cluster
    #[arg(last = true, value_name = "COMMAND", requires = "cut_over")]
    exec: Vec<OsString>,
}

impl Shadow {
    async fn run(self, session: &Session) -> Result<(), Failure> {
        let clusters = self.other.resolve(session)?;
        if self.cut_over && self.exec.is_empty() {
            return Err(Failure::bad_args(
                "--cut-over requires a command that switches the clients, after `--`",
            ));
        }

        // Keep the target's leases alive even while the source is unavailable.
        tokio::select! {
            result = self.replicate(&clusters) => result,
            never = renew_leases(&clusters) => match never {},
        }
    }

    async fn replicate(&self, clusters: &Clusters<'_>) -> Result<(), Failure> {
        // Connection errors are fatal at startup, but retried later.
        let source = clusters.source().await?;
        let target = clusters.target().await?;
        check_different(&source, &target).await?;

        let mut lock = WriteLock::acquire(&target).await?;
        let result = tokio::select! {
            result = self.replicate_locked(source, target, &mut lock, clusters) => result,
            // A cutover handles signals itself, as it has to roll back.
            () = wait_for_signal(), if !self.cut_over => Err(Failure::error("stopped by a signal")),
        };
        if let Ok(target) = clusters.target().await {
            lock.release(&target).await;
        }

        result
    }

    async fn replicate_locked(
        &self,
        source: Client,
        target: Client,
        lock: &mut WriteLock,
        clusters: &Clusters<'_>,
    ) -> Result<(), Failure> {
        let mut replicator = start_replicator(source, target, lock, clusters).await?;
        print(format!("identical at revision {}\n", replicator.revision))?;
        loop {
            let target = replicator.target.clone();
            let followed = lock
                .hold(&target, self.follow(&mut replicator, clusters))
                .await;
            let result = match followed {
                // A cutover must be able to roll back, so losing the lock must not cancel it.
                Ok(mut changes) => tokio::select! {
                    result = cut_over::cut_over(&mut replicator, &mut changes, clusters, &self.exec) => result,
                    never = lock.keep_alive(&target) => match never {},
                },
                Err(interruption) => Err(interruption),
            };
            let mut last_error = match result {
                Ok(()) => return Ok(()),
                Err(Interruption::Connection(reason)) => reason,
                Err(other) => return Err(other.into()),
            };
            eprintln!(
                "Warning: {last_error}; replication will resume when both clusters are reachable"
            );

            // Close the old connection, so that no further transaction is sent on it.
            drop((target, replicator));
            replicator = loop {
                sleep(RETRY_DELAY).await;
                match resume(lock, clusters).await {
                    Ok(replicator) => break replicator,
                    Err(Interruption::Connection(reason)) if reason == last_error => {}
                    Err(Interruption::Connection(reason)) => {
                        eprintln!("Warning: {reason}");
                        last_error = reason;
                    }
                    Err(other) => return Err(other.into()),
                }
            };
        }
    }

    /// Replicates changes until the cutover can start, and returns the watch for the remaining ones.
    async fn follow(
        &self,
        replicator: &mut Replicator,
        clusters: &Clusters<'_>,
    ) -> Result<Changes, Interruption> {
        // Use a separate connection, as unread watch events would delay the responses to other calls.
        let watcher = clusters.source().await;
        let watcher = watcher.map_err(|failure| Interruption::Connection(failure.text))?;
        let mut changes = Changes::after(replicator.revision, &watcher).await?;
        let start = Instant::now();
        let every = |period| {
            let mut ticks = interval_at(start + period, period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        let mut leases = every(LEASE_INTERVAL);
        let mut reports = every(REPORT_INTERVAL);

        // tokio panics on a zero period.
        let mut comparisons = every(self.compare_interval.max(Duration::from_millis(1)));

        // At most one comparison runs, concurrently with replication.
        let mut comparison = FuturesUnordered::new();
        let mut compared = replicator.revision;
        let mut progress = Progress::start(replicator).await?;
        loop {
            if self.cut_over && replicator.lag().await? <= MAX_CUTOVER_LAG {
                return Ok(changes);
            }
            tokio::select! {
                events = changes.next() => replicator.apply(&events?).await?,
                _ = leases.tick() => replicator.sync_leases().await?,
                _ = comparisons.tick(), if comparison.is_empty() => comparison.push(replicator.compare()),
                Some(revision) = comparison.next() => match revision {
                    // The source has compacted this revision in the meantime. The next comparison uses a later one.
                    Err(Interruption::Compacted) => {}
                    revision => compared = revision?,
                },
                _ = reports.tick() => {
                    let progress = progress.report(replicator).await?;
                    let seconds = start.elapsed().as_secs();
                    print(format!(
                        "{progress}, identical for {seconds} s, compared at revision {compared}\n"
                    ))?;
                    if self.cut_over {
                        print(format!(
                            "The cutover starts once the target is at most {MAX_CUTOVER_LAG} revisions behind. If it does not catch up, \
                             reduce the write load or retry at a quieter time.\n"
                        ))?;
                    }
                }
            }
        }
    }
}

/// Waits for a termination signal.
async fn wait_for_signal() {
    match StopSignals::catch() {
        Ok(mut signals) => drop(signals.next().await),
        Err(_) => std::future::pending().await,
    }
}

/// Reconnects and reacquires the write lock after a lost connection.
async fn resume(lock: &mut WriteLock, clusters: &Clusters<'_>) -> Result<Replicator, Interruption> {
    let connected = async { Ok((clusters.source().await?, clusters.target().await?)) }.await;
    let (source, target) =
        connected.map_err(|failure: Failure| Interruption::Connection(failure.text))?;
    lock.renew(&target).await?;
    start_replicator(source, target, lock, clusters).await
}

/// Compares the clusters and creates the replicator, while holding the write lock.
async fn start_replicator(
    source: Client,
    target: Client,
    lock: &mut WriteLock,
    clusters: &Clusters<'_>,
) -> Result<Replicator, Interruption> {
    let lock_client = target.clone();
    let start = Replicator::start(source, target, clusters.max_in_flight());
    lock.hold(&lock_client, start).await
}

/// Renews all leases of the target.
async fn renew_leases(clusters: &Clusters<'_>) -> Infallible {
    loop {
        if let Ok(target) = clusters.target().await {
            // Errors are reported by the replication loop.
            let _ = leases::renew(&target).await;
        }
        sleep(RETRY_DELAY).await;
    }
}

/// Checks that the source and the target are different clusters.
async fn check_different(source: &Client, target: &Client) -> Result<(), Failure> {
    let state = async |client: &Client| {
        let status = call(client.maintenance().status(StatusRequest {})).await?;
        let member = status
            .header
            .map(|header| (header.cluster_id, header.member_id));
        // IDs alone are not enough: a restored member can have the same ones as the original.
        Result::<_, Interruption>::Ok((member, status.raft_term, status.raft_index))
    };
    if state(source).await? == state(target).await? {
        Err(Failure::bad_args(
            "the source and the target are the same cluster: specify the local cluster with --endpoints",
        ))
    } else {
        Ok(())
    }
}
