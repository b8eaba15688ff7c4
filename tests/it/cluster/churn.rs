//! Continuous overwrites with a small quota and automatic compaction: the cluster must run without manual maintenance.

use std::{
    fs,
    path::Path,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering},
    },
    time::{Duration, Instant},
};

use kvorum_test_support::scaled;
use kvorum_tests::cluster::Cluster;
use kvorum_tests::requests::incompressible;
use kvorum_tests::until::within_async;
use tokio::{task::JoinHandle, time::sleep};

use super::history_check;
use super::latency::LatencyStats;
use crate::support::compare::put;

const MIB: u64 = 1 << 20;
const QUOTA: u64 = 32 * MIB;
/// Together the writers produce about 2 MiB/s, of which compaction retains a few seconds.
const WRITERS: u64 = 8;
const PAUSE: Duration = Duration::from_millis(16);
const VALUE_BYTES: usize = 4096;
const KEYS: u64 = 200;
/// Size limit of a data directory. Files keep free pages until they are reused, and grow in large steps.
const FILE_MAX: u64 = 6 * QUOTA;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn churn_at_quota_needs_no_maintenance() {
    let seconds = scaled(30);
    let quota = format!("--quota-backend-bytes={QUOTA}");
    let flags = [
        &quota,
        "--auto-compaction-mode=periodic",
        "--auto-compaction-retention=4s",
    ];
    let cluster = Cluster::start_with("churn", 3, &flags);
    let duration = Duration::from_secs(seconds);
    let started = Instant::now();
    let written = Arc::new(AtomicU64::new(0));

    let mut writers = Vec::new();
    for writer in 0..WRITERS {
        let written = Arc::clone(&written);
        let rpc = cluster.rpc(writer as usize % 3).await;
        let value: Arc<str> = incompressible(1, VALUE_BYTES).into();
        writers.push(tokio::spawn(async move {
            let mut times = Vec::new();
            for number in 0.. {
                // On a slow disk, keep going until more than the quota has been written.
                if started.elapsed() >= duration && written.load(Ordering::Relaxed) > QUOTA {
                    break;
                }

                let key = format!("churn/{:04}", (number * WRITERS + writer) % KEYS);
                let called = Instant::now();
                rpc.call(put(&key, &value))
                    .await
                    .unwrap_or_else(|status| panic!("after {:?}: {status}", started.elapsed()));
                written.fetch_add(VALUE_BYTES as u64, Ordering::Relaxed);
                times.push((called - started, called.elapsed()));
                sleep(PAUSE).await;
            }

            times
        }));
    }

    let is_done = || writers.iter().all(JoinHandle::is_finished);
    let largest = peak_disk_usage(&cluster, is_done).await;
    let mut all = Vec::new();
    for writer in writers {
        all.extend(writer.await.expect("the writer succeeds"));
    }

    print_summary(&all, duration, largest);
    let written = all.len() as u64 * VALUE_BYTES as u64;
    assert!(written > QUOTA, "only {} MiB written", written / MIB);
    assert!(largest < FILE_MAX, "a state of {} MiB", largest / MIB);

    cluster.wait_converged().await;
    history_check::check_hashes_equal(&cluster)
        .await
        .unwrap_or_else(|error| panic!("{error}"));
}

/// Returns the largest disk usage of any member until the writers finish.
async fn peak_disk_usage(cluster: &Cluster, is_done: impl Fn() -> bool) -> u64 {
    let mut largest = 0;
    let over = within_async(Duration::MAX, async || {
        for member in &cluster.members {
            largest = largest.max(bytes_in(&member.data_dir));
        }
        is_done().then_some(()).ok_or(())
    });
    let _over = over.await;
    largest
}

/// Returns the disk usage of a folder, without holes in sparse files.
fn bytes_in(dir: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt as _;

    let mut sum = 0;
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        // Files may disappear concurrently.
        sum += match entry.metadata() {
            Ok(metadata) if metadata.is_dir() => bytes_in(&entry.path()),
            Ok(metadata) => metadata.blocks() * 512,
            Err(_) => 0,
        };
    }

    sum
}

fn print_summary(all: &[(Duration, Duration)], duration: Duration, largest: u64) {
    let mut parts = vec![LatencyStats::default(); 3];
    for (called, took) in all {
        let part = called.as_secs_f64() / duration.as_secs_f64() * 3.0;
        parts[(part as usize).min(2)].add(*took);
    }

    let p999: Vec<String> = parts
        .iter()
        .map(|part| format!("{:.1} ms", part.quantile(0.999).as_secs_f64() * 1e3))
        .collect();

    println!(
        "churn: {} writes of {VALUE_BYTES} B in {duration:?}, quota {} MiB, largest data directory {} MiB; \
         p99.9 in each third: {}",
        all.len(),
        QUOTA / MIB,
        largest / MIB,
        p999.join(", ")
    );
}
