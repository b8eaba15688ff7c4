//! Flushes on a disk that fills up.

use std::sync::{Mutex, mpsc};

use super::*;
use crate::FullDiskWait;

#[test]
fn flush_waits_for_space_while_reads_continue() {
    let mut interrupted = 0;
    for writes in (0..60).step_by(3) {
        let disk = MemDisk::new();
        let (store, _) = open(&disk).expect("open");
        store
            .flush((2..200).map(|m| record(m, 0, 300)), &metadata(1))
            .expect("flush");

        // Leaves committed pages in redb's write buffer, which readers must then lock.
        store.remove(&[Revision::first_of(2)]).expect("remove");
        let before = all(&store);

        let (events, received) = mpsc::channel();
        let waits = events.clone();
        let (resume, resumed) = mpsc::channel();
        let resumed = Mutex::new(resumed);
        store.set_full_disk_wait(FullDiskWait(Arc::new(move || {
            waits.send(true).expect("send");
            resumed.lock().expect("not poisoned").recv() == Ok(())
        })));
        disk.fill_at_write(writes);

        std::thread::scope(|scope| {
            scope.spawn(|| {
                store
                    .flush((200..400).map(|m| record(m, 0, 300)), &metadata(2))
                    .expect("flush");
                events.send(false).expect("send");
            });
            if received.recv() == Ok(true) {
                interrupted += 1;
                assert_eq!(all(&store), before);
                disk.clear_faults();
                resume.send(()).expect("the flush waits");
            }
        });

        disk.clear_faults();
        let (reopened, recovered) = open(&disk.crash(writes)).expect("open after a power failure");
        assert_eq!((recovered.applied.0, all(&reopened).len()), (2, 397));
    }

    assert!(
        interrupted >= 5,
        "only {interrupted} flushes hit a full disk"
    );
}
