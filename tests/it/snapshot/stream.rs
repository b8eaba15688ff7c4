//! Snapshots during other activity: writes, clients that disconnect, and further snapshots.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kvorum_etcd_files::bbolt::SnapshotItem;
use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;
use tonic::Code;

use super::content::write_many;
use super::{read, save};
use crate::support::compare::{op, put, txn};

/// Returns the latest values of the two keys that are always written together.
fn pair_in(items: &[SnapshotItem]) -> (Option<Vec<u8>>, Option<Vec<u8>>) {
    let value = |key: &str| {
        items.iter().rev().find_map(|item| match item {
            SnapshotItem::Record { kv, .. } if kv.key == key => Some(kv.value.to_vec()),
            _ => None,
        })
    };
    (value("left"), value("right"))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_is_consistent_and_up_to_date() {
    let dir = TestDir::new("snapshot-moment");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    write_many(&rpc, 5000, 500).await;

    let done = Arc::new(AtomicBool::new(false));
    let writer = tokio::spawn({
        let rpc = rpc.clone();
        let done = done.clone();
        async move {
            let mut count = 0;
            while !done.load(Ordering::SeqCst) {
                let value = count.to_string();
                let both = vec![op(put("left", &value)), op(put("right", &value))];
                rpc.call(txn(both)).await.expect("txn");
                count += 1;
            }
            count
        }
    });

    for round in 0..8 {
        let mark = format!("mark/{round}");
        let written = rpc
            .call(put(&mark, ""))
            .await
            .expect("put")
            .header
            .expect("header");

        let (summary, items) = read(&save(&rpc).await.expect("a snapshot"));
        assert!(
            summary.revision >= written.revision,
            "an acknowledged write is missing"
        );

        let (left, right) = pair_in(&items);
        assert_eq!(left, right, "the snapshot has a partial transaction");
        let marks = items.iter().filter(
            |item| matches!(item, SnapshotItem::Record { kv, .. } if kv.key.starts_with(b"mark/")),
        );
        assert_eq!(marks.count(), round + 1);
    }

    done.store(true, Ordering::SeqCst);
    assert!(writer.await.expect("the writer finishes") > 0);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn canceled_downloads_release_resources() {
    let dir = TestDir::new("snapshot-cancel");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;

    // More than the flow-control windows hold, so that the snapshot blocks until the client reads.
    write_many(&rpc, 20_000, 1000).await;

    // Exceed the concurrency limit, so that each download must release its slot.
    for _ in 0..12 {
        let other = member.rpc().await;
        let mut stream = other.open::<pb::SnapshotRequest>();
        stream.send(pb::SnapshotRequest {}).await;
        let first = loop {
            match stream.next().await {
                Ok(first) => break first,
                // The server has not noticed the previous disconnect yet.
                Err(busy) if busy.code() == Code::ResourceExhausted => {
                    stream = other.open::<pb::SnapshotRequest>();
                    stream.send(pb::SnapshotRequest {}).await;
                }
                Err(other) => panic!("{other}"),
            }
        };
        assert!(first.remaining_bytes > 10 << 20);
    }

    let names: Vec<_> = std::fs::read_dir(&member.data_dir)
        .expect("the data directory can be listed")
        .map(|entry| entry.expect("an entry").file_name())
        .collect();
    assert!(
        names
            .iter()
            .all(|name| !name.to_string_lossy().ends_with(".spool")),
        "{names:?}"
    );

    let file = save(&rpc).await.expect("it waits for its turn");
    assert!(read(&file).0.records >= 20_000);
}

#[tokio::test]
#[ignore = "slow tier: long"]
async fn stalled_downloads_give_way_to_another() {
    let dir = TestDir::new("snapshot-many");
    let member = Member::plain(&dir).started();
    let rpc = member.rpc().await;
    write_many(&rpc, 20_000, 1000).await;

    let mut stalled = Vec::new();
    for _ in 0..4 {
        let client = member.rpc().await;
        let mut stream = client.open::<pb::SnapshotRequest>();
        stream.send(pb::SnapshotRequest {}).await;
        stream.next().await.expect("the first part");
        stalled.push((client, stream));
    }
    rpc.call(put("meanwhile", "1")).await.expect("put");

    let fifth = save(&rpc).await.expect("it waits for its turn");
    assert!(read(&fifth).0.records > 20_000);
}

#[tokio::test]
async fn removes_stale_spool_file_at_startup() {
    let dir = TestDir::new("snapshot-left");
    let mut member = Member::plain(&dir).started();
    member.kill();
    let left = member.data_dir.join("snapshot-7.spool");
    std::fs::write(&left, "half").expect("the data directory is writable");
    member.start();
    assert!(!left.exists());
    let rpc = member.rpc().await;
    read(&save(&rpc).await.expect("a snapshot"));
}
