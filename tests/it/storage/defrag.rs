//! Automatic defragmentation: the state file must shrink after a compaction has freed most of it, while clients write.
//! Its data must survive SIGKILL at any time.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use kvorum_tests::rpc::Rpc;
use kvorum_tests::scale::scaled;
use kvorum_tests::until::within_async;

use crate::support::compare::{get, put};

/// Keys that are overwritten repeatedly. All but the last round is freed.
const KEYS: u64 = 20;
const VALUE_BYTES: usize = 1_000_000;
const MIB: u64 = 1 << 20;
/// Much longer than a defragmentation takes.
const DEFRAG_TIMEOUT: Duration = Duration::from_secs(120);

/// Finds the state file below the test directory.
fn state_file(dir: &Path) -> PathBuf {
    let mut dirs = vec![dir.to_path_buf()];
    while let Some(data_dir) = dirs.pop() {
        for entry in fs::read_dir(data_dir).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.ends_with("state.redb") {
                return path;
            }
            if path.is_dir() {
                dirs.push(path);
            }
        }
    }

    panic!("no state file under {}", dir.display());
}

fn mib(path: &Path) -> u64 {
    fs::metadata(path).expect("the file exists").len() / MIB
}

async fn current(rpc: &Rpc) -> i64 {
    let status = rpc.call(pb::StatusRequest {}).await.expect("status");
    status.header.expect("header").revision
}

/// Writes `total_mib` of large values and compacts all but the latest revision.
async fn fill_and_compact(rpc: &Rpc, total_mib: u64) {
    for n in 0..total_mib {
        let value = format!("{n:08}").repeat(VALUE_BYTES / 8);
        rpc.call(put(&format!("big/{:02}", n % KEYS), &value))
            .await
            .expect("put");
    }

    let request = pb::CompactionRequest {
        revision: current(rpc).await,
        physical: true,
    };
    rpc.call(request).await.expect("compaction");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn state_file_shrinks_after_compaction() {
    let total_mib = scaled(300);
    let dir = TestDir::new("smaller-file");
    let mut member = Member::plain(&dir)
        .flag("--quota-backend-bytes=8589934592")
        .started();
    let rpc = member.rpc().await;
    fill_and_compact(&rpc, total_mib).await;

    let file = state_file(dir.path());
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
    });
    let shrunk = shrunk.await.expect("the file shrinks");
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

    for key in 0..KEYS {
        let found = rpc.call(get(&format!("big/{key:02}"))).await.expect("get");
        let latest = (0..total_mib).rev().find(|n| n % KEYS == key);
        let expected = format!("{:08}", latest.expect("every key was written"));
        assert_eq!(&found.kvs[0].value[..8], expected.as_bytes(), "key {key}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn defrag_survives_kills() {
    let kills = scaled(4);
    let dir = TestDir::new("smaller-killed");
    let mut member = Member::plain(&dir)
        .flag("--quota-backend-bytes=8589934592")
        .started();
    let rpc = member.rpc().await;
    fill_and_compact(&rpc, 120).await;

    for kill in 0..kills {
        member.wait_log(|log| log.contains("defragmenting the state file"));
        // Vary the time of the kill.
        tokio::time::sleep(Duration::from_millis(40 * (kill + 1))).await;
        let rpc = member.rpc().await;
        let text = kill.to_string();
        rpc.call(put("kill", &text)).await.expect("put");
        member.kill();
        member.start();

        let rpc = member.rpc().await;
        let found = rpc.call(get("kill")).await.expect("get").kvs;
        assert_eq!(found[0].value, text.into_bytes());

        let files = fs::read_dir(state_file(dir.path()).parent().expect("a directory"));
        let names = files
            .expect("a directory")
            .map(|entry| entry.expect("entry").file_name());
        let names: Vec<String> = names.map(|n| n.to_string_lossy().into_owned()).collect();
        let incoming = names.iter().filter(|n| n.contains("incoming"));

        // A new defragmentation may have started already.
        assert!(incoming.count() <= 1, "{names:?}");
        let size_mib = mib(&state_file(dir.path()));
        if size_mib < 64 {
            println!("defragmentation finished before kill {kill}: {size_mib} MiB");
            break;
        }
    }

    member.stop();
}
