//! Whatever happens to a log, a repair returns a prefix of it, and reports everything after that as lost.

use std::sync::Arc;

use kvorum_core::raft_log::{LogBatch, LogPosition};

use super::{BLOCK, entry, open, options, state};
use crate::disk::{Disk as _, MemDisk, OpenMode};
use crate::error::StorageError;
use crate::raft_log::{MayLose, RaftLog, RaftLogOptions, RecoveredLog, sync_marker};

const LAST: u64 = 20;

/// Returns a log of three segments, with one entry in each frame and a marker for all of them.
fn marked_log() -> MemDisk {
    let disk = MemDisk::new();
    let (mut log, _) = open(&disk).expect("open");
    for index in 1..=LAST {
        let batch = LogBatch {
            number: 0,
            entries: vec![entry(index, 1, 3000)],
            hard_state: Some(state(1, 7, index - 1)),
        };
        log.append(&[batch]).expect("append");
    }
    log.write_sync_marker().expect("write");
    disk.killed()
}

fn repair(disk: &MemDisk, applied: u64) -> Result<RecoveredLog, StorageError> {
    let options = RaftLogOptions {
        applied: Some(applied),
        ..options()
    };
    let opened = RaftLog::open_or_repair(Arc::new(disk.clone()), options, 1, MayLose::Entries);
    opened.map(|(_, recovered)| recovered)
}

/// Returns a copy of the log for each kind of damage to each of its blocks and files.
fn damaged_logs() -> Vec<(String, MemDisk)> {
    let disk = marked_log();
    let mut logs = Vec::new();
    for (name, bytes) in disk.dump() {
        let mut add = |what: String, damage: &dyn Fn(&MemDisk) -> std::io::Result<()>| {
            let copy = disk.killed();
            damage(&copy).expect("the file exists");
            // A power failure must not undo the damage.
            let synced = copy
                .open(&name, OpenMode::Existing)
                .map_or_else(|_| copy.sync_dir(), |file| file.sync());
            synced.expect("syncs");
            logs.push((format!("{name}: {what}"), copy));
        };
        let file = |disk: &MemDisk| disk.open(&name, OpenMode::Existing);

        add("removed".into(), &|disk| disk.remove(&name));
        for at in (0..bytes.len() as u64).step_by(BLOCK) {
            let zeros = vec![0; bytes.len() - at as usize];
            add(format!("zeros from {at}"), &|disk| {
                file(disk)?.write_at(at, &zeros)
            });
            add(format!("cut at {at}"), &|disk| file(disk)?.set_len(at));
            for flipped in [at + 1, at + 9, at + 25, at + 60] {
                add(format!("bit at {flipped}"), &|disk| {
                    disk.flip_bit(&name, flipped, 2)
                });
            }
        }
    }
    logs
}

#[track_caller]
fn assert_no_silent_loss(recovered: &RecoveredLog, applied: u64, case: &str) {
    let hard_state = recovered.hard_state;
    assert_eq!((hard_state.term, hard_state.vote), (1, 7), "{case}");

    let unapplied = recovered
        .entries
        .iter()
        .filter(|entry| entry.index > applied);
    let last = applied + unapplied.clone().count() as u64;
    let expected: Vec<_> = (applied + 1..=last)
        .map(|index| entry(index, 1, 3000))
        .collect();
    assert!(unapplied.eq(&expected), "{case}");

    let is_certain = recovered.loss.is_some_and(|loss| loss.is_certain());
    assert_eq!(is_certain, last < LAST, "{case}: {:?}", recovered.loss);
    if let Some(loss) = recovered.loss.filter(|_| is_certain) {
        assert_eq!(loss.synced_index, LAST, "{case}");
        assert!(
            loss.up_to
                >= LogPosition {
                    term: 1,
                    index: LAST
                },
            "{case}"
        );
    }
}

#[test]
fn any_damage_is_repaired_or_reported() {
    for (damage, disk) in damaged_logs() {
        for applied in [1, 9, LAST] {
            let case = format!("{damage}, applied {applied}");
            let disk = disk.killed();

            // The loss outlasts a restart.
            for _ in 0..2 {
                assert_no_silent_loss(&repair(&disk, applied).expect(&case), applied, &case);
            }
        }
    }
}

#[test]
fn repair_survives_power_failure_at_any_step() {
    for (damage, disk) in damaged_logs().into_iter().step_by(7) {
        for step in 0.. {
            let disk = disk.killed();
            disk.cut_power_at(step);
            if repair(&disk, 9).is_ok() {
                break;
            }

            let case = format!("{damage}, step {step}");
            assert_no_silent_loss(&repair(&disk.crash(step), 9).expect(&case), 9, &case);
        }
    }
}

#[test]
fn corrupt_log_without_marker_is_rejected() {
    let disk = marked_log();
    disk.remove(sync_marker::FILE).expect("remove");
    disk.flip_bit("0000000000000001.log", BLOCK as u64, 0)
        .expect("flip");

    let before = disk.dump();
    assert!(repair(&disk, LAST).is_err_and(|error| error.is_corruption()));
    assert!(disk.dump() == before);
}

#[test]
fn entries_that_a_lost_frame_had_replaced_stay_discarded() {
    let disk = marked_log();
    let options = RaftLogOptions {
        applied: Some(LAST),
        ..options()
    };

    // The state store has applied an entry of term 2, and the frame with that entry has left no trace.
    let opened = RaftLog::open_or_repair(Arc::new(disk), options, 2, MayLose::Entries);
    let (_, recovered) = opened.expect("repaired");

    assert_eq!(recovered.entries, []);
    assert_eq!(recovered.hard_state, state(2, u64::MAX, LAST));
    let up_to = recovered.loss.map(|loss| loss.up_to);
    assert_eq!(up_to, Some(LogPosition::end_of(2)));
}
