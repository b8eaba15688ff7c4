//! Automatic defragmentation: the state file must shrink after a compaction has freed most of it, while clients write.
//! Its data must survive SIGKILL at any time.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::scaled;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::requests::{self, incompressible, op, txn};
use kvorum_tests::rpc::Rpc;
use kvorum_tests::until::{until, within_async};

use crate::support::compare::{get, put};

/// Keys that are overwritten repeatedly. All but the last round is freed.
const KEYS: u64 = 20;
const VALUE_BYTES: usize = 1_000_000;
const MIB: u64 = 1 << 20;
/// Much longer than a defragmentation takes.
const DEFRAG_TIMEOUT: Duration = Duration::from_secs(120);

fn mib(path: &Path) -> u64 {
    fs::metadata(path).expect("the file exists").len() / MIB
}

async fn current(rpc: &Rpc) -> i64 {
    let status = rpc.call(pb::StatusRequest {}).await.expect("status");
    status.header.expect("header").revision
}

fn key(write: u64) -> String {
    format!("big/{:02}", write % KEYS)
}

fn value(write: u64) -> String {
    incompressible(write, VALUE_BYTES)
}

/// Asserts that every key has the whole value that [`fill_and_compact`] wrote last.
async fn assert_intact(rpc: &Rpc, total_mib: u64) {
    for write in total_mib - KEYS..total_mib {
        let found = rpc.call(get(&key(write))).await.expect("get").kvs;
        assert!(found[0].value == value(write), "{} differs", key(write));
    }
}

/// Returns the number of incomplete copies of the state file.
fn copy_count(member: &Member) -> u64 {
    let entries = fs::read_dir(&member.data_dir).expect("a directory");
    let names = entries.map(|entry| entry.expect("an entry").file_name());
    names
        .filter(|name| name.to_string_lossy().contains("incoming"))
        .count() as u64
}

/// Writes `total_mib` of large values and compacts all but the latest revision.
async fn fill_and_compact(rpc: &Rpc, total_mib: u64) {
    for n in 0..total_mib {
        rpc.call(put(&key(n), &value(n))).await.expect("put");
    }

    let request = pb::CompactionRequest {
        revision: current(rpc).await,
        physical: true,
    };
    rpc.call(request).await.expect("compaction");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn state_file_shrinks_after_compaction() {
    let total_mib = scaled(150);
    let dir = TestDir::new("smaller-file");
    let mut member = Member::plain(&dir)
        .flag("--quota-backend-bytes=8589934592")
        .started();
    let rpc = member.rpc().await;
    fill_and_compact(&rpc, total_mib).await;

    let file = member.data_dir.join("state.redb");
    let full = mib(&file);
    assert!(full * 10 > total_mib * 9, "{full} MiB of {total_mib}");

    let started = Instant::now();
    let mut written = 0_u64;
    let mut slowest = Duration::ZERO;
    let shrunk = within_async(DEFRAG_TIMEOUT, async || {
        let put_started = Instant::now();
        let text = written.to_string();
        rpc.call(put("counter", &text)).await.expect("put");
        slowest = slowest.max(put_started.elapsed());
        written += 1;
        let now = mib(&file);
        (now <= full / 3).then_some(now).ok_or(now)
    })
    .await
    .expect("the file shrinks");
    println!(
        "{full} MiB became {shrunk} MiB {:?} after the compaction; slowest of {written} puts {slowest:?}",
        started.elapsed()
    );
    member.wait_log(|log| log.contains("defragmented the state file"));

    // Kill instead of stopping, so that only durable data counts.
    member.kill();
    member.start();
    let rpc = member.rpc().await;
    let found = rpc.call(get("counter")).await.expect("get").kvs;
    assert_eq!(found[0].value, (written - 1).to_string().into_bytes());
    assert_intact(&rpc, total_mib).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier: long"]
async fn defrag_survives_kills() {
    const TOTAL_MIB: u64 = 120;

    let dir = TestDir::new("smaller-killed");
    let mut member = Member::plain(&dir)
        .flag("--quota-backend-bytes=8589934592")
        .started();
    let file = member.data_dir.join("state.redb");

    // On a busy host, the copy can be complete before the kill. That kill does not count.
    let (mut kills, mut interrupted) = (0, 0);
    while interrupted < scaled(3) {
        assert!(
            kills < scaled(12),
            "only {interrupted} kills interrupted a copy"
        );
        let rpc = member.rpc().await;
        let is_small = || mib(&file) < TOTAL_MIB / 2;
        if is_small() {
            fill_and_compact(&rpc, TOTAL_MIB).await;
        }

        until(|| {
            (copy_count(&member) > 0 || is_small())
                .then_some(())
                .ok_or("no copy")
        });
        // Vary the time of the kill.
        tokio::time::sleep(Duration::from_millis(100 * (kills % 4))).await;
        kills += 1;
        rpc.call(put("kills", &kills.to_string()))
            .await
            .expect("put");
        member.kill();

        let copies = copy_count(&member);
        assert!(copies <= 1, "the copy of an earlier start was not removed");
        interrupted += copies;

        member.start();
        let found = member.rpc().await.call(get("kills")).await.expect("get");
        assert_eq!(found.kvs[0].value, kills.to_string());
    }

    // After another kill, the values can only come from the completed copy.
    member.wait_log(|log| log.contains("defragmented the state file"));
    member.kill();
    member.start();
    assert!(mib(&file) < TOTAL_MIB / 2);
    assert_intact(&member.rpc().await, TOTAL_MIB).await;
}

/// The remaining keys have 60 MiB, but take only 30 MiB of the file. By their original size, a copy would gain too little.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn state_file_of_compressed_values_shrinks() {
    let dir = TestDir::new("compressed-file");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    let half_compressible = incompressible(1, VALUE_BYTES / 2) + &"x".repeat(VALUE_BYTES / 2);
    for number in 0..240 {
        let request = put(&format!("{}/{number}", number % 4), &half_compressible);
        rpc.call(request).await.expect("put");
    }

    let three_quarters = pb::DeleteRangeRequest {
        key: "1/".into(),
        range_end: "4/".into(),
        ..Default::default()
    };
    rpc.call(three_quarters).await.expect("delete");
    fill_and_compact(&rpc, 0).await;

    member.wait_log(|log| log.contains("defragmented the state file"));
}

/// Each of these values takes a page of its own, so the first copy is much larger than expected. That surplus goes away with
/// the values, and must not prevent a second copy.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "slow tier"]
async fn state_file_of_half_empty_pages_shrinks_again() {
    let dir = TestDir::new("half-empty-pages");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    let value = incompressible(1, 2100);
    for _ in 0..550 {
        let puts = (0..100).map(|key| op(requests::put(&key.to_string(), &value)));
        rpc.call(txn(puts.collect())).await.expect("txn");
    }

    // These revisions have about 64 MiB and 20 MiB.
    for (copies, kept_revisions) in [(1, 310), (2, 95)] {
        let request = pb::CompactionRequest {
            revision: current(&rpc).await - kept_revisions,
            physical: true,
        };
        rpc.call(request).await.expect("compaction");
        until(|| {
            let done = member.log().matches("defragmented the state file").count();
            (done == copies).then_some(()).ok_or(done)
        });
    }
    assert!(mib(&member.data_dir.join("state.redb")) < 80);
}
