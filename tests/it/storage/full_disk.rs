//! Full disk: puts are rejected, deletes and reads work, and writes work again once there is space.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use kvorum_proto::etcdserverpb as pb;
use kvorum_tests::process::{Server, ServerOptions, TestDir};
use kvorum_tests::skip::skip;
use tonic::{Code, Status};

use crate::support::compare::{delete, get, put};
use crate::support::rpc::Rpc;
use crate::support::until::until_async;

/// Room for two segments of the log, the state, and some tens of mebibytes to be filled.
const DISK_BYTES: &str = "256m";
const VALUE_BYTES: usize = 20_000;
const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";

/// A member whose data directory is a small disk of its own, and where that disk is seen from outside.
fn start_on_small_disk(dir: &TestDir, size: &str) -> Option<(Server, PathBuf)> {
    let able = Command::new("unshare").args(["-rm", "true"]).status();
    if !able.is_ok_and(|status| status.success()) {
        skip("mount namespaces", "this user cannot mount a file system");
        return None;
    }

    let mount = dir.path().join("disk");
    fs::create_dir_all(&mount).expect("a directory");
    let script = format!(
        "mount -t tmpfs -o size={size} tmpfs '{}' && exec \"$@\"",
        mount.display()
    );
    let words = ["unshare", "-rm", "sh", "-c", &script, "sh"];

    let options = ServerOptions {
        data_dir: mount.join("member"),
        wrapper: words.map(str::to_owned).into(),
        ..ServerOptions::new(dir)
    };
    let member = options.start();
    let outside = PathBuf::from(format!("/proc/{}/root{}", member.pid(), mount.display()));
    Some((member, outside))
}

/// Takes all room that there is.
fn fill(disk: &Path) -> PathBuf {
    let path = disk.join("filler");
    let mut file = File::create(&path).expect("the disk can be seen");
    let mut block = vec![7; 1 << 20];
    while !block.is_empty() {
        if file.write_all(&block).is_err() {
            block.truncate(block.len() / 2);
        }
    }
    path
}

fn give_back(filler: &Path, bytes: u64) {
    let file = File::options().write(true).open(filler).expect("filler");
    let size = file.metadata().expect("its size").len();
    file.set_len(size - bytes).expect("it shrinks");
}

/// A compaction that is answered when it is on the disk, with all before it.
fn compact(revision: i64) -> pb::CompactionRequest {
    pb::CompactionRequest {
        revision,
        physical: true,
    }
}

fn value() -> String {
    "v".repeat(VALUE_BYTES)
}

/// Writes until a write is refused; tells how many were not.
async fn write_until_refused(rpc: &Rpc, mut number: usize) -> (usize, Status) {
    let status = until_async(async || {
        match rpc.call(put(&format!("k/{number:06}"), &value())).await {
            Ok(_) => number += 1,
            Err(status) => return Ok(status),
        }
        Err("every write is taken")
    });
    let status = status.await;
    (number, status)
}

#[tokio::test]
async fn a_full_disk_refuses_puts_until_there_is_room_without_a_restart() {
    let dir = TestDir::new("full-disk");
    let Some((member, disk)) = start_on_small_disk(&dir, DISK_BYTES) else {
        return;
    };

    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    for number in 0..100 {
        rpc.call(put(&format!("k/{number:06}"), &value()))
            .await
            .expect("there is room");
    }

    let lease = rpc
        .call(pb::LeaseGrantRequest { id: 7, ttl: 9999 })
        .await
        .expect("grant");
    let mut written = 100;

    for round in 0..3 {
        let filler = fill(&disk);
        let (next, status) = write_until_refused(&rpc, written).await;
        assert_eq!(
            (status.code(), status.message()),
            (Code::ResourceExhausted, NO_SPACE),
            "{}",
            member.log()
        );

        // What is there stays, and what makes room goes on.
        let all = pb::RangeRequest {
            range_end: b"k0".to_vec().into(),
            count_only: true,
            ..get("k/")
        };
        let found = rpc.call(all.clone()).await.expect("reads go on");
        assert_eq!(found.count, i64::try_from(next).expect("small") - round);

        let gone = rpc.call(delete(&format!("k/{round:06}"))).await;
        let header = gone.expect("deletes go on").header.expect("header");
        let later = pb::CompactionRequest {
            physical: false,
            ..compact(header.revision)
        };
        rpc.call(later).await.expect("compactions are decided");
        if round == 0 {
            let revoke = pb::LeaseRevokeRequest { id: lease.id };
            rpc.call(revoke).await.expect("leases are revoked");
        }

        let alarms = rpc.call(pb::AlarmRequest::default()).await.expect("alarms");
        assert_eq!(alarms.alarms, [], "a full disk is no alarm");

        fs::remove_file(filler).expect("the filler");
        written = next;
        until_async(async || {
            let answer = rpc.call(put(&format!("k/{written:06}"), &value())).await;
            answer.inspect_err(|status| assert_eq!(status.message(), NO_SPACE, "{}", member.log()))
        })
        .await;
        written += 1;

        let found = rpc.call(all).await.expect("reads go on");
        assert_eq!(
            found.count,
            i64::try_from(written).expect("small") - round - 1
        );
    }

    let last = rpc.call(get(&format!("k/{:06}", written - 1))).await;
    assert_eq!(last.expect("range").kvs[0].value.len(), VALUE_BYTES);
}

/// Whoever has only the API must be able to help themselves.
#[tokio::test]
async fn a_disk_full_of_keys_is_emptied_through_the_api() {
    let dir = TestDir::new("full-of-keys");
    let Some((member, _disk)) = start_on_small_disk(&dir, DISK_BYTES) else {
        return;
    };
    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    for round in 0..2 {
        let written = fill_and_empty(&rpc).await;
        assert!(written > 50, "round {round}: {written} values");
    }
}

/// The space that is always kept free is nearly half of this disk. Puts may be refused until the state file has shrunk.
#[tokio::test]
async fn a_tiny_disk_can_be_filled_again_and_again() {
    let dir = TestDir::new("tiny-disk");
    let Some((member, _disk)) = start_on_small_disk(&dir, "64m") else {
        return;
    };

    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    for _ in 0..4 {
        for number in 0..10 {
            let request = large_put(&format!("k/first/{number}"));
            until_async(async || rpc.call(request.clone()).await).await;
        }
        fill_and_empty(&rpc).await;
    }
}

/// Nothing outside the member shows when a flush starts, so the disk shrinks repeatedly under large writes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_member_survives_a_disk_that_fills_during_flushes() {
    let dir = TestDir::new("filled-during-flush");
    let Some((member, disk)) = start_on_small_disk(&dir, DISK_BYTES) else {
        return;
    };

    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    let state = disk.join("member/state.redb");
    let blocks = || state.metadata().expect("the state file").blocks();

    for round in 0..3 {
        // Just below the size at which a flush does not wait for its interval.
        for number in 0..14 {
            let request = large_put(&format!("k/{round}/{number}"));
            until_async(async || rpc.call(request.clone()).await).await;
        }

        let before = blocks();
        let filler = fill(&disk);

        // Enough to start a flush, and little enough to be taken again before its end.
        give_back(&filler, 40 << 20);
        let mut file = File::options()
            .append(true)
            .open(&filler)
            .expect("the filler");
        let begun = Instant::now();
        while blocks() == before && begun.elapsed() < Duration::from_secs(3) {}
        while file.write_all(&[7; 1 << 16]).is_ok() {}

        let refused =
            until_async(async || rpc.call(put("probe", "v")).await.err().ok_or("accepted")).await;
        assert_eq!(refused.message(), NO_SPACE, "{}", member.log());

        let found = rpc.call(get("k/0/0")).await.expect("reads continue");
        assert_eq!(found.count, 1);
        drop(file);
        std::fs::remove_file(filler).expect("the filler is removed");
    }

    until_async(async || rpc.call(put("last", "v")).await).await;
}

/// The free space in the state file is less than a member usually defragments for, and is all that there is.
#[tokio::test]
async fn the_state_file_gives_its_free_space_to_a_full_disk() {
    let dir = TestDir::new("shrinking-state");
    let Some((member, disk)) = start_on_small_disk(&dir, DISK_BYTES) else {
        return;
    };

    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    for number in 0..100 {
        let request = large_put(&format!("k/first/{number}"));
        rpc.call(request).await.expect("there is room");
    }

    rpc.call(compact(101)).await.expect("all is flushed");
    // Written last, so that the file cannot simply be cut off.
    rpc.call(large_put("kept")).await.expect("there is room");
    rpc.call(compact(102)).await.expect("all is flushed");

    let filler = fill(&disk);
    member.wait_log(|line| line.contains("the state is not flushed"));
    give_back(&filler, 28 << 20);
    fill_and_empty(&rpc).await;
}

fn large_put(key: &str) -> pb::PutRequest {
    put(key, &"v".repeat(25 * VALUE_BYTES))
}

/// Writes large values until one is refused, deletes all, and waits until puts work again. Returns the number of values.
async fn fill_and_empty(rpc: &Rpc) -> usize {
    let mut written = 0;
    let refused = until_async(async || {
        match rpc.call(large_put(&format!("k/{written:06}"))).await {
            Ok(_) => written += 1,
            Err(status) => return Ok(status),
        }
        Err("every write is taken")
    });
    assert_eq!(refused.await.message(), NO_SPACE);

    let all = pb::DeleteRangeRequest {
        range_end: b"k0".to_vec().into(),
        ..delete("k/")
    };
    let gone = rpc.call(all).await.expect("deletes go on");
    let compacted = rpc.call(compact(gone.header.expect("header").revision));
    compacted.await.expect("compactions go on");
    until_async(async || rpc.call(put("small", "")).await).await;
    written
}

/// The removals of a compaction must not be on the disk before the deletes that it covers.
#[tokio::test]
async fn a_compaction_that_waited_for_space_survives_a_crash() {
    let dir = TestDir::new("late-compaction");
    let Some((member, disk)) = start_on_small_disk(&dir, DISK_BYTES) else {
        return;
    };

    let rpc = Rpc::connect(&member.url()).await.expect("connects");
    for key in ["a", "b"] {
        rpc.call(put(key, "v")).await.expect("there is room");
    }

    rpc.call(compact(2)).await.expect("both keys are flushed");
    let filler = fill(&disk);
    member.wait_log(|line| line.contains("the state is not flushed"));
    for key in ["a", "b"] {
        rpc.call(delete(key)).await.expect("deletes go on");
    }

    let free_some_space = async {
        let waits = || member.log().contains("a compaction waits for disk space");
        until_async(async || waits().then_some(()).ok_or("no such line")).await;
        // Enough for a flush, but not for puts: removals are synced at once then.
        give_back(&filler, 30 << 20);
    };
    let (compacted, ()) = tokio::join!(rpc.call(compact(5)), free_some_space);
    compacted.expect("compactions go on");

    // The small disk ends with its member, so the next one starts from a copy.
    member.signal("STOP");
    let options = ServerOptions::new(&dir);
    let mut copy = Command::new("cp");
    copy.arg("-aT")
        .args([&disk.join("member"), &options.data_dir]);
    assert!(copy.status().expect("cp runs").success());

    let restarted = options.start();
    let rpc = Rpc::connect(&restarted.url()).await.expect("connects");
    let found = rpc.call(get("a")).await.expect("range");
    assert_eq!(found.header.expect("header").revision, 5);
}
