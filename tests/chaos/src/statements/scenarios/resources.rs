//! Disks that are full or slow, and clients that lack what they need.

use std::fs;
use std::process::Command;

use kvorum_tests::process::Process;
use kvorum_tests::requests::incompressible;
use rustix::process::Signal;
use serde_json::Value;

use super::advice;
use crate::files;
use crate::model::HostId;
use crate::statements::ledger::Invariant;
use crate::statements::rules::{Condition, PING_INTERVAL, Seconds};
use crate::statements::said::{items, series};
use crate::statements::site::{ScenarioCluster, Step};

/// Writes values of this size to one key of the application.
pub(super) fn put_large_values(site: &mut ScenarioCluster, count: usize, bytes: usize) -> Step {
    fs::write(site.hosts.dir.join("value"), incompressible(1, bytes))
        .expect("failed to write a file");
    (0..count).try_for_each(|_| site.run(1, "kvorum put /shop/large < value"))
}

/// Starts a client that watches the keys of the application, and waits until it receives events.
pub(super) fn start_watcher(site: &mut ScenarioCluster, host: HostId) -> Step<Process> {
    let mut command = site.hosts.command(host, &site.hosts.binary);
    command.arg("ctl").args(site.hosts.application_flags(host));
    command.args(["watch", "--prefix", "/shop/"]);
    let watcher = Process::spawn(command, "watcher");

    site.wait(|_| {
        let log = watcher.log();
        log.contains("/shop/a")
            .then_some(())
            .ok_or_else(|| format!("the watcher receives no event: {log}"))
    })?;
    Ok(watcher)
}

/// Delays one in `every` writes to the log of the first host, until the result is dropped.
fn delay_log_writes(site: &ScenarioCluster, delay: Seconds, every: u32) -> Process {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-qq", "-o/dev/null", "-etrace=pwrite64"]);
    strace.arg(format!(
        "-einject=pwrite64:delay_enter={:.0}ms:when=1+{every}",
        delay * 1000.0
    ));

    // In a cluster of one, several threads write the log, so the filter is by file.
    let entries = fs::read_dir(site.hosts.data_dir(1).join("log")).expect("the member has a log");
    for path in entries.flatten().map(|entry| entry.path()) {
        if path.extension().is_some_and(|extension| extension == "log") {
            strace.arg("-P").arg(path);
        }
    }

    strace.arg("-p").arg(site.pid(1).to_string());
    Process::spawn(strace, "strace")
}

/// Another program fills the disk.
pub(super) fn disk_full(site: &mut ScenarioCluster) -> Step {
    let disk = site.hosts.disk(1);
    files::mount_disk(&disk);
    site.form(1)?;

    site.begin(Condition::DiskFull(1));
    files::fill_disk(&disk, 15 << 20);
    site.hold(Condition::DiskFull(1))?;
    // This includes a heartbeat in the time in which it must report the failure.
    site.pause(PING_INTERVAL / 2.0)?;

    site.end(Condition::DiskFull(1));
    files::free_disk(&disk);
    Ok(())
}

/// Every write to the log takes 650 ms.
pub(super) fn slow_disk(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;

    site.begin(Condition::SlowDisk(1));
    let tracer = delay_log_writes(site, 0.65, 1);
    site.hold(Condition::SlowDisk(1))?;

    site.end(Condition::SlowDisk(1));
    drop(tracer);
    Ok(())
}

/// Every sixth write to the log takes 800 ms. Each p99 must be within one bucket of that.
pub(super) fn slow_writes(site: &mut ScenarioCluster) -> Step {
    const DELAY: Seconds = 0.8;

    site.form(1)?;
    site.begin(Condition::SlowSync);
    let tracer = delay_log_writes(site, DELAY, 6);
    for _ in 0..24 {
        site.write()?;
        site.pause(0.5)?;
    }
    drop(tracer);
    site.end(Condition::SlowSync);

    // Coarse points of the history are written every ten seconds.
    site.pause(12.0)?;
    let writes = site.ledger.with(|ledger| ledger.writes.clone());
    let slowest = writes
        .iter()
        .map(|write| write.seconds())
        .fold(0.0, f64::max);
    if slowest < DELAY {
        return Err(format!("no write was delayed: {slowest:.3} s"));
    }

    // Each bucket is twice as wide as the one before, and its upper bound stands for it.
    let plausible = DELAY / 2.0..=slowest * 4.0;
    for (source, p99) in reported_p99s(site) {
        if !p99.is_some_and(|p99| plausible.contains(&p99)) {
            let detail =
                format!("every sixth write took {DELAY} s, but the p99 of {source} is {p99:?} s");
            site.check(Invariant::Numbers, Err(detail));
        }
    }
    Ok(())
}

/// Returns the p99 of the first host by each source that a dashboard can use; `None` where it is missing.
fn reported_p99s(site: &ScenarioCluster) -> Vec<(String, Option<Seconds>)> {
    let metrics = site.hosts.monitor(1, "/metrics").unwrap_or_default();
    let metric = "etcd_disk_wal_fsync_duration_seconds_bucket";
    let buckets: Vec<(Seconds, f64)> = series(&metrics, metric, "le")
        .into_iter()
        .filter_map(|(bound, count)| Some((bound.parse::<f64>().ok()?, count)))
        .collect();
    let mut p99s = vec![(metric.to_owned(), p99_of(&buckets))];

    for span_s in [600, 3600] {
        let path = format!("/metrics/history?span_s={span_s}");
        let history = site.hosts.get(1, &path).unwrap_or_default();
        let points = items(&history["members"][0]["report"]);

        let of_point = |point: &Value| point["commit"]["p99_ms"].as_f64();
        let worst = points.iter().filter_map(of_point).reduce(f64::max);
        p99s.push((
            format!("the worst point of {path}"),
            worst.map(|ms| ms / 1000.0),
        ));
        p99s.push((
            format!("the histograms of {path}"),
            p99_of(&summed_buckets(points)),
        ));
    }

    p99s
}

/// Sums the histograms of the history's points. Returns each upper bound with its cumulative count.
fn summed_buckets(points: &[Value]) -> Vec<(Seconds, f64)> {
    let mut buckets = Vec::new();
    let mut bound = 64e-6;
    let mut total = 0.0;
    for bucket in 0..16_usize {
        let counts = points
            .iter()
            .filter_map(|point| point["commit_counts"][bucket].as_f64());
        total += counts.sum::<f64>();
        buckets.push((bound, total));
        bound *= 2.0;
    }
    buckets
}

/// Returns the upper bound of the bucket with the 99th percentile, from cumulative counts.
fn p99_of(buckets: &[(Seconds, f64)]) -> Option<Seconds> {
    let (_, total) = *buckets.last()?;
    let bucket = buckets
        .iter()
        .find(|(_, count)| *count > 0.0 && *count >= 0.99 * total);
    bucket.map(|(bound, _)| *bound)
}

/// Old revisions take nine tenths of the quota.
pub(super) fn quota(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    site.run(
        1,
        "kvorum config set auto-compaction-retention=0 quota-backend-bytes=1000000",
    )?;

    site.begin(Condition::QuotaNearlyFull);
    put_large_values(site, 9, 95_000)?;
    site.hold(Condition::QuotaNearlyFull)?;
    advice::require(site, 1, Condition::QuotaNearlyFull);
    Ok(())
}

/// A watching client freezes, and more events follow than the buffers of its connection hold.
pub(super) fn frozen_watcher(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    let watcher = start_watcher(site, 1)?;

    watcher.signal(Signal::STOP);
    put_large_values(site, 8, 1_000_000)?;
    site.begin(Condition::WatcherFrozen);
    site.hold(Condition::WatcherFrozen)?;
    advice::require(site, 1, Condition::WatcherFrozen);
    Ok(())
}

/// After a restart, a file is in the place of the declared application's directory.
pub(super) fn application_files(site: &mut ScenarioCluster) -> Step {
    site.form(1)?;
    let directory = site.hosts.path(1, "shop");

    site.stop(1);
    site.begin(Condition::ApplicationLacksFiles);
    files::remove(&directory);
    fs::write(&directory, "").expect("failed to write a file");
    site.start(1);
    site.hold(Condition::ApplicationLacksFiles)?;

    site.end(Condition::ApplicationLacksFiles);
    files::remove(&directory);
    site.run(1, "test -s h1/shop/shop.crt")
}
