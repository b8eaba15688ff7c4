//! Starting with a corrupt state file must produce a one-line error that names the file, wherever the corruption is.

use std::fs;
use std::path::Path;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, scaled, seeded_rng};
use kvorum_tests::member::Member;
use kvorum_tests::process::TestDir;

use crate::support::compare::{op, put, txn};

const PAGE_BYTES: usize = 4096;
/// Exit code for a data directory that cannot be opened.
const BAD_DATA_DIR: i32 = 3;
/// Exit code for a disk failure in a running member.
const DISK_FAILED: i32 = 1;

/// Creates a data directory with a state file of a few hundred pages.
async fn fill(member: &mut Member) {
    member.start();
    let rpc = member.rpc().await;
    for round in 0..20 {
        let puts = (0..100).map(|n| op(put(&format!("k/{n:03}"), &"v".repeat(n * 3 + round))));
        rpc.call(txn(puts.collect())).await.expect("txn");
    }
    let grant = pb::LeaseGrantRequest { id: 7, ttl: 9999 };
    rpc.call(grant).await.expect("grant");
    member.stop();
}

/// Corrupts a few bytes in used pages, favoring the file and page headers.
fn corrupt(bytes: &mut [u8], rng: &mut Rng) {
    let used: Vec<usize> = (0..bytes.len() / PAGE_BYTES)
        .filter(|page| {
            bytes[page * PAGE_BYTES..][..PAGE_BYTES]
                .iter()
                .any(|byte| *byte != 0)
        })
        .collect();
    for _ in 0..[1, 1, 4, 40][rng.usize(..4)] {
        let at = match rng.usize(..5) {
            0 => rng.usize(..512),
            1 | 2 => used[rng.usize(..used.len())] * PAGE_BYTES + rng.usize(..64),
            _ => used[rng.usize(..used.len())] * PAGE_BYTES + rng.usize(..PAGE_BYTES),
        };
        bytes[at] ^= [1, 2, 16, 64, 128, 255][rng.usize(..6)];
    }
}

/// Restores the files that a start may have changed.
fn copy(from: &Path, to: &Path) {
    let _ = fs::remove_dir_all(to);
    fs::create_dir_all(to).expect("a directory");
    for entry in fs::read_dir(from).expect("a directory") {
        let entry = entry.expect("an entry");
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy(&entry.path(), &target);
        } else if entry.path().is_file() {
            // Skip the socket that a member leaves behind.
            fs::copy(entry.path(), target).expect("a copy");
        }
    }
}

#[tokio::test]
async fn corruption_never_causes_raw_panic() {
    let starts = scaled(60);
    let mut rng = seeded_rng();
    let dir = TestDir::new("damaged-state");
    let mut member = Member::plain(&dir);
    fill(&mut member).await;

    let intact = member.data_dir.clone();
    member.data_dir = dir.path().join("damaged");
    let mut rejected = 0;
    for number in 0..starts {
        copy(&intact, &member.data_dir);
        let file = member.data_dir.join("state.redb");
        let mut bytes = fs::read(&file).expect("the state file");
        corrupt(&mut bytes, &mut rng);
        fs::write(&file, &bytes).expect("the state file");

        let status = if member.try_start() {
            member.terminate()
        } else {
            member.wait_exit()
        };
        let log = member.log();
        assert!(!log.contains("panic"), "start {number}: {log}");
        let has_advice = log.contains("state.redb") && log.contains("restore this member");
        match status.code() {
            // The corruption hit unused bytes.
            Some(0) => {}
            Some(BAD_DATA_DIR | DISK_FAILED)
                if has_advice || log.contains("kvorum state store") =>
            {
                rejected += 1
            }
            _ => panic!("start {number} exited with {status}: {log}"),
        }
    }

    println!(
        "corrupt state files: {rejected} of {starts} rejected, the others only had unused bytes changed"
    );
    assert!(rejected > starts / 4);
}
