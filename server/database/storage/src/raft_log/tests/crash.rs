//! Randomized crash tests: compares recovered logs with a model of the acknowledged entries, through any number of
//! power cuts.

use std::sync::Arc;

use kvorum_core::raft_log::{Entry, HardState, LogBatch};
use kvorum_test_support::{Rng, scaled, seeds};

use super::{entry, options, state};
use crate::disk::MemDisk;
use crate::error::StorageError;
use crate::raft_log::{RaftLog, RaftLogOptions, RecoveredLog};
use crate::state_store::RecordFormat;

/// Acknowledged entries that were not overwritten, and the hard state.
#[derive(Clone, Debug, Default, PartialEq)]
struct Model {
    entries: Vec<Entry>,
    hard_state: HardState,
    released: u64,
}

impl Model {
    fn apply(&mut self, batches: &[LogBatch]) {
        for batch in batches {
            for entry in &batch.entries {
                self.entries.truncate(entry.index as usize - 1);
                self.entries.push(entry.clone());
            }
            self.hard_state = batch.hard_state.unwrap_or(self.hard_state);
        }
    }

    /// Returns `true` if the recovered log equals this model, except for released entries.
    fn matches(&self, recovered: &RecoveredLog) -> bool {
        let base = recovered.base.0;
        base <= self.released
            && self.hard_state == recovered.hard_state
            && self
                .entries
                .get(base as usize..)
                .is_some_and(|tail| tail == recovered.entries)
    }
}

fn random_batches(rng: &mut Rng, model: &Model) -> Vec<LogBatch> {
    let mut next = model.clone();
    let count = 1 + rng.u64(..3);
    (0..count)
        .map(|number| {
            let last = next.entries.len() as u64;
            let floor = next.hard_state.commit.max(next.released);
            let overwrite = last > floor && rng.u64(..6) == 0;
            let first = if overwrite {
                floor + 1 + rng.u64(..last - floor)
            } else {
                last + 1
            };

            let term = next.entries.last().map_or(1, |e| e.term) + u64::from(overwrite);
            let entries = (0..rng.u64(..4) + u64::from(overwrite))
                .map(|i| entry(first + i, term, rng.u64(..5000) as usize))
                .collect();
            let mut batch = LogBatch {
                number,
                entries,
                hard_state: None,
            };
            next.apply(std::slice::from_ref(&batch));

            if rng.u64(..3) == 0 {
                let floor = next.hard_state.commit;
                let commit = floor + rng.u64(..next.entries.len() as u64 - floor + 1);
                batch.hard_state = Some(state(term, rng.u64(..4), commit));
                next.apply(std::slice::from_ref(&batch));
            }

            batch
        })
        .collect()
}

fn reopen(disk: &MemDisk, seed: u64) -> Result<(RaftLog, RecoveredLog), StorageError> {
    let (mut log, recovered) =
        RaftLog::open(Arc::new(disk.clone()), RaftLogOptions { seed, ..options() })?;

    // Each start has another seed, so most logs have frames of both formats.
    if seed.is_multiple_of(2) {
        log.follow_format(RecordFormat::Packed);
    }
    Ok((log, recovered))
}

/// Runs random operations until the power is cut. Returns the model including the interrupted append, which may or may
/// not be recovered.
fn run_workload(log: &mut RaftLog, rng: &mut Rng, model: &mut Model, steps: u64) -> Option<Model> {
    for _ in 0..steps {
        let failed = match rng.u64(..8) {
            0 => {
                let index = rng.u64(..model.hard_state.commit + 1);
                model.released = model.released.max(index);
                log.release(index);
                false
            }
            1 => log.preallocate_segment().is_err(),
            2 => log.write_sync_marker().is_err(),
            _ => {
                let batches = random_batches(rng, model);
                let mut attempted = model.clone();
                attempted.apply(&batches);
                if log.append(&batches).is_err() {
                    return Some(attempted);
                }
                *model = attempted;
                false
            }
        };
        if failed {
            return None;
        }
    }
    None
}

/// Opens the log with random power cuts during recovery. Continues with the crash image after each.
fn recover(disk: &mut MemDisk, rng: &mut Rng, context: &str) -> (RaftLog, RecoveredLog) {
    loop {
        if rng.u64(..3) == 0 {
            disk.cut_power_at(rng.u64(..12));
        }
        match reopen(disk, rng.u64(..)) {
            Ok(opened) => return opened,
            Err(StorageError::Io { .. }) => {
                *disk = if rng.u64(..3) == 0 {
                    disk.killed()
                } else {
                    disk.crash(rng.u64(..))
                };
            }
            Err(error) => panic!("{context}: {error}"),
        }
    }
}

/// Runs several rounds of work, power cut and recovery. Returns the number of recovered entries.
fn run_history(seed: u64) -> usize {
    let mut rng = Rng::with_seed(seed);
    let mut disk = MemDisk::new();
    if rng.u64(..2) == 0 {
        disk = disk.with_durable_log();
    }

    let mut model = Model::default();
    let mut attempted = None;
    let mut seen = 0;
    for round in 0..4 {
        let context = format!("seed {seed}, round {round}");
        let (mut log, recovered) = recover(&mut disk, &mut rng, &context);
        if let Some(attempt) = attempted.take()
            && !model.matches(&recovered)
        {
            model = attempt;
        }

        assert!(
            model.matches(&recovered),
            "{context}: expected {} entries, {:?}, found base {:?}, {} entries, {:?}",
            model.entries.len(),
            model.hard_state,
            recovered.base,
            recovered.entries.len(),
            recovered.hard_state,
        );

        seen += recovered.entries.len();
        if rng.u64(..4) > 0 {
            disk.cut_power_at(rng.u64(..60));
        }

        let steps = 5 + rng.u64(..40);
        attempted = run_workload(&mut log, &mut rng, &mut model, steps);
        disk = if rng.u64(..4) == 0 {
            disk.killed()
        } else {
            disk.crash(rng.u64(..))
        };
    }

    seen
}

#[test]
fn crash_preserves_exactly_acknowledged_batches() {
    let seen: usize = seeds(4000).map(run_history).sum();
    assert!(
        seen as u64 > scaled(100_000),
        "only {seen} entries were recovered"
    );
}

#[test]
fn crash_image_is_deterministic() {
    let image = |seed| {
        let disk = MemDisk::new();
        let (mut log, _) = reopen(&disk, 1).expect("open");
        disk.cut_power_at(9);
        let mut model = Model::default();
        run_workload(&mut log, &mut Rng::with_seed(seed), &mut model, 50);
        disk.crash(seed).dump()
    };
    (0..20).for_each(|seed| assert_eq!(image(seed), image(seed)));
    assert_ne!(image(1), image(2));
}
