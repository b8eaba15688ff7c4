//! Tests of the log on a real file system, with each sync method that it supports.

use std::sync::Arc;

use kvorum_test_support::TempDir;

use super::{SEGMENT, append_one, entry, indices};
use crate::disk::RealDisk;
use crate::raft_log::{RaftLog, RaftLogOptions};

#[test]
fn log_persists_on_real_disk() {
    for direct in [true, false] {
        let dir = TempDir::new();
        let open = || {
            let disk = RealDisk::new(dir.path());
            let disk = if direct { disk } else { disk.with_fdatasync() };
            let options = RaftLogOptions {
                segment_bytes: SEGMENT,
                ..RaftLogOptions::default()
            };
            RaftLog::open(Arc::new(disk), options).expect("open")
        };
        let (mut log, recovered) = open();
        assert!(recovered.entries.is_empty());

        (1..=40).for_each(|i| append_one(&mut log, i, 3000));
        log.release(20);
        log.preallocate_segment().expect("prepare");
        drop(log);

        let (mut log, recovered) = open();
        assert_eq!(recovered.entries.last(), Some(&entry(40, 1, 3000)));
        assert!(recovered.entries[0].index > 10);

        (41..=80).for_each(|i| append_one(&mut log, i, 3000));
        drop(log);
        let (_, recovered) = open();
        assert_eq!(indices(&recovered).last(), Some(&80));
    }
}
