//! `shadow`: keeps a second cluster identical to the first, revision by revision, until its clients move over.
//!
//! Both may be etcd or kvorum. Only etcd's API is used, so the way back is the same as the way there.

mod call;
mod changes;
mod clusters;
mod compare;
mod copy;
mod cut_over;
mod large_revision;
mod leases;
mod progress;
mod transaction;
mod write_lock;

use std::convert::Infallible;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use kvorum_proto::etcdserverpb::StatusRequest;
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep};

use self::call::{Interruption, call};
use self::changes::Changes;
use self::clusters::{Clusters, OtherCluster};
use self::copy::Copy;
use self::cut_over::StopSignals;
use self::progress::Progress;
use self::write_lock::WriteLock;
use crate::failure::Failure;
use crate::output::go_text::parse_duration;
use crate::output::printer::print;
use crate::session::{Client, Session};

/// Pause before the next attempt to connect.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// Interval at which leases without keys are compared.
const LEASE_INTERVAL: Duration = Duration::from_secs(2);
/// Revisions that the target may lack when the source begins to refuse writes. An etcd takes them in about a second.
const NEARLY_IDENTICAL: i64 = 1000;
/// Interval at which the state is printed.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

#[derive(Args, Debug)]
pub(crate) struct Shadow {
    #[command(flatten)]
    other: OtherCluster,
    /// Time between two comparisons of the whole contents
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    compare_interval: Duration,
    /// Once both are identical, end all writes to the source and run COMMAND. If anything fails, they go on
    #[arg(long)]
    cut_over: bool,
    /// Command that moves the clients to the new cluster
    #[arg(last = true, value_name = "COMMAND", requires = "cut_over")]
    exec: Vec<OsString>,
}

impl Shadow {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let clusters = self.other.with(session)?;
        if self.cut_over && self.exec.is_empty() {
            return Err(Failure::bad_args(
                "--cut-over needs the command that moves the clients, after `--`",
            ));
        }

        // Leases of the target must not end while the source does not answer.
        tokio::select! {
            result = self.copy(&clusters) => result,
            never = renew_leases(&clusters) => match never {},
        }
    }

    async fn copy(&self, clusters: &Clusters<'_>) -> Result<(), Failure> {
        // The first time, everything must be right. Later, members may come and go.
        let source = clusters.source().await?;
        let target = clusters.target().await?;
        check_different(&source, &target).await?;

        let mut lock = WriteLock::acquire(&target).await?;
        let copied = tokio::select! {
            copied = self.copy_alone(source, target, &mut lock, clusters) => copied,
            // A move has steps to undo.
            () = stopped(), if !self.cut_over => Err(Failure::error("stopped by a signal")),
        };
        if let Ok(target) = clusters.target().await {
            lock.release(&target).await;
        }

        copied
    }

    async fn copy_alone(
        &self,
        source: Client,
        target: Client,
        lock: &mut WriteLock,
        clusters: &Clusters<'_>,
    ) -> Result<(), Failure> {
        let mut copy = begin(source, target, lock, clusters).await?;
        print(format!("identical at revision {}\n", copy.revision))?;
        loop {
            let target = copy.target.clone();
            let followed = lock.hold(&target, self.follow(&mut copy, clusters)).await;
            let moved = match followed {
                // This has steps to undo, so that the end of the right must not end it.
                Ok(mut changes) => tokio::select! {
                    moved = cut_over::move_clients(&mut copy, &mut changes, clusters, &self.exec) => moved,
                    never = lock.keep(&target) => match never {},
                },
                Err(interruption) => Err(interruption),
            };
            let mut told = match moved {
                Ok(()) => return Ok(()),
                Err(Interruption::Connection(reason)) => reason,
                Err(other) => return Err(other.into()),
            };
            eprintln!("Warning: {told}; copying goes on as soon as both clusters answer");

            // No transaction may arrive on the old connection any more.
            drop((target, copy));
            copy = loop {
                sleep(RETRY_PAUSE).await;
                match resume(lock, clusters).await {
                    Ok(copy) => break copy,
                    Err(Interruption::Connection(reason)) if reason == told => {}
                    Err(Interruption::Connection(reason)) => {
                        eprintln!("Warning: {reason}");
                        told = reason;
                    }
                    Err(other) => return Err(other.into()),
                }
            };
        }
    }

    /// Copies changes until the clients can move, and returns those to come.
    async fn follow(
        &self,
        copy: &mut Copy,
        clusters: &Clusters<'_>,
    ) -> Result<Changes, Interruption> {
        // On a connection of its own: changes that wait to be read would hold up the answers to other calls.
        let watcher = clusters.source().await;
        let watcher = watcher.map_err(|failure| Interruption::Connection(failure.text))?;
        let mut changes = Changes::after(copy.revision, &watcher).await?;
        let begin = Instant::now();
        let every = |period| {
            let mut ticks = interval_at(begin + period, period);
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            ticks
        };
        let mut leases = every(LEASE_INTERVAL);
        let mut reports = every(REPORT_INTERVAL);

        // A period of 0 is none for tokio.
        let mut comparisons = every(self.compare_interval.max(Duration::from_millis(1)));

        // Copying goes on during a comparison. There is one at most.
        let mut comparison = FuturesUnordered::new();
        let mut compared = copy.revision;
        let mut progress = Progress::begin(copy).await?;
        loop {
            if self.cut_over && copy.behind().await? <= NEARLY_IDENTICAL {
                return Ok(changes);
            }
            tokio::select! {
                events = changes.next() => copy.apply(&events?).await?,
                _ = leases.tick() => copy.follow_leases().await?,
                _ = comparisons.tick(), if comparison.is_empty() => comparison.push(copy.compare()),
                Some(revision) = comparison.next() => match revision {
                    // The source has dropped this revision meanwhile. The next comparison is of a later one.
                    Err(Interruption::Compacted) => {}
                    revision => compared = revision?,
                },
                _ = reports.tick() => {
                    let progress = progress.report(copy).await?;
                    let seconds = begin.elapsed().as_secs();
                    print(format!(
                        "{progress}, identical for {seconds} s, compared at revision {compared}\n"
                    ))?;
                    if self.cut_over {
                        print(format!(
                            "The clients move once it is at most {NEARLY_IDENTICAL} behind. If it does not catch up, let them \
                             write less, or wait for a quieter time.\n"
                        ))?;
                    }
                }
            }
        }
    }
}

/// Waits for a signal that asks this program to end.
async fn stopped() {
    match StopSignals::catch() {
        Ok(mut signals) => drop(signals.next().await),
        Err(_) => std::future::pending().await,
    }
}

/// Goes on after a lost connection.
async fn resume(lock: &mut WriteLock, clusters: &Clusters<'_>) -> Result<Copy, Interruption> {
    let connected = async { Ok((clusters.source().await?, clusters.target().await?)) }.await;
    let (source, target) =
        connected.map_err(|failure: Failure| Interruption::Connection(failure.text))?;
    lock.renew(&target).await?;
    begin(source, target, lock, clusters).await
}

/// Compares both clusters, and begins to copy.
async fn begin(
    source: Client,
    target: Client,
    lock: &mut WriteLock,
    clusters: &Clusters<'_>,
) -> Result<Copy, Interruption> {
    let held = target.clone();
    let beginning = Copy::begin(source, target, clusters.transactions_at_once());
    lock.hold(&held, beginning).await
}

/// Renews all leases of the target.
async fn renew_leases(clusters: &Clusters<'_>) -> Infallible {
    loop {
        if let Ok(target) = clusters.target().await {
            // The other part of this command tells why the target does not answer.
            let _lost = leases::renew(&target).await;
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Rejects a source that is the target.
async fn check_different(source: &Client, target: &Client) -> Result<(), Failure> {
    let state = async |client: &Client| {
        let status = call(client.maintenance().status(StatusRequest {})).await?;
        let member = status
            .header
            .map(|header| (header.cluster_id, header.member_id));
        // A restored member can have the ids of the original.
        Result::<_, Interruption>::Ok((member, status.raft_term, status.raft_index))
    };
    if state(source).await? == state(target).await? {
        Err(Failure::bad_args(
            "both are the same cluster: give the one that runs here with --endpoints",
        ))
    } else {
        Ok(())
    }
}
