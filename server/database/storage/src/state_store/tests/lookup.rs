//! Corruption inside redb's tree hides intact records. Lookups must report an error instead of a missing record.

use std::collections::BTreeMap;
use std::panic::catch_unwind;

use kvorum_core::watch::HistoryPage;
use kvorum_test_support::{Rng, seeded_rng};

use super::*;

/// First revision of a history without gaps, as a member keeps it above its compact revision.
const FIRST: i64 = 2;
const LAST: i64 = 3000;

fn filled(disk: &MemDisk) -> BTreeMap<Revision, Record> {
    let (store, _) = open(disk).expect("open");
    for (number, start) in (FIRST..=LAST).step_by(100).enumerate() {
        let records = (start..(start + 100).min(LAST + 1)).map(|m| record(m, 0, 60));
        store
            .flush(records, &metadata(number as u64 + 1))
            .expect("flush");
    }

    let kept = all(&store);
    kept.into_iter().map(|r| (r.revision, r)).collect()
}

fn state_len(disk: &MemDisk) -> u64 {
    let files = disk.dump();
    let file = files.iter().find(|(name, _)| name == FILE);
    file.expect("the state file").1.len() as u64
}

#[derive(Debug, Default)]
struct Outcomes {
    correct: u32,
    errors: u32,
    /// Results with missing records, which a caller that knows the history can detect.
    gaps: u32,
}

impl Outcomes {
    fn add(&mut self, other: &Self) {
        self.correct += other.correct;
        self.errors += other.errors;
        self.gaps += other.gaps;
    }
}

/// Reads single records and ranges, also at positions without a record.
fn run_lookups(
    store: &StateStore,
    model: &BTreeMap<Revision, Record>,
    around: i64,
    rng: &mut Rng,
    context: &str,
) -> Outcomes {
    let mut outcomes = Outcomes::default();
    let span = (LAST + 200) as u64;
    let near = (around - 3..around + 3).filter(|m| *m >= 0);
    let mains: Vec<i64> = near
        .chain((0..40).map(|_| rng.u64(..span) as i64))
        .collect();
    for main in mains {
        let at = Revision::first_of(main);
        match store.record(at) {
            Ok(got) if got.as_ref() == model.get(&at) => outcomes.correct += 1,
            // A missing record is detected by the caller, because the key index contains only existing records.
            Ok(got) => {
                assert!(got.is_none(), "{context}: wrong record at revision {main}");
                outcomes.gaps += 1;
            }
            Err(_) => outcomes.errors += 1,
        }

        let to = Revision::last_of(main + rng.u64(..300) as i64);
        let expected: Vec<Record> = model.range(at..=to).map(|(_, r)| r.clone()).collect();
        match store.records(at, to, 1000) {
            Ok(got) if got == expected => outcomes.correct += 1,
            Ok(got) => {
                let page = HistoryPage::from_scan(got, 1000, to.main.min(LAST));
                assert!(page.has_gap(at, 0), "{context}: {main}..={}", to.main);
                outcomes.gaps += 1;
            }
            Err(_) => outcomes.errors += 1,
        }
    }

    outcomes
}

#[test]
#[ignore = "slow tier: long"]
fn bit_flip_never_hides_record_silently() {
    let disk = MemDisk::new();
    let model = filled(&disk);
    let len = state_len(&disk);
    let mut rng = seeded_rng();
    let mut total = Outcomes::default();
    let mut not_opened = 0;

    for _ in 0..400 {
        let copy = disk.killed();
        let offset = rng.u64(..len);
        let bit = rng.u64(..8) as u8;
        copy.flip_bit(FILE, offset, bit).expect("flip");

        let context = format!("bit {bit} of byte {offset}");
        let seed = rng.u64(..u64::MAX);
        let result = catch_unwind(|| {
            // Closing a corrupt file can make redb panic while it unwinds. A member exits at the first panic instead.
            let store = std::mem::ManuallyDrop::new(open(&copy).ok()?.0);
            Some(run_lookups(
                &store,
                &model,
                0,
                &mut Rng::with_seed(seed),
                &context,
            ))
        });
        match result {
            Ok(Some(outcomes)) => total.add(&outcomes),
            Ok(None) => not_opened += 1,
            Err(panic) => assert!(is_redb_panic(&*panic), "{context}"),
        }
    }

    assert!(
        total.correct > 1000 && total.errors > 100 && total.gaps > 0,
        "{total:?}, {not_opened} not opened"
    );
}

/// Returns `true` if redb panicked, and `false` for a failed assertion of this file.
fn is_redb_panic(panic: &(dyn std::any::Any + Send)) -> bool {
    let text = panic.downcast_ref::<String>().map_or("", String::as_str);
    !text.contains("bit ")
}

#[test]
#[ignore = "slow tier: long"]
fn lookups_detect_wrong_branch_key() {
    let disk = MemDisk::new();
    let model = filled(&disk);
    let bytes = disk
        .dump()
        .into_iter()
        .find(|(n, _)| n == FILE)
        .expect("the state file")
        .1;
    let mut total = Outcomes::default();
    let mut rng = seeded_rng();
    let mut detected = 0;

    // Replace each encoded revision by another one, in leaves as well as in branches.
    for main in (FIRST..=LAST).step_by(7) {
        let expected = (main.cast_unsigned() ^ (1 << 63)).to_be_bytes();
        let matches = bytes.windows(8).enumerate().filter(|(_, w)| *w == expected);
        for (at, _) in matches {
            let copy = disk.killed();
            copy.flip_bit(FILE, at as u64 + 6, 1).expect("flip");
            let seed = rng.u64(..u64::MAX);
            let context = format!("bit 1 of byte {}", at + 6);
            let result = catch_unwind(|| {
                let (store, _) = open(&copy).ok()?;
                Some(run_lookups(
                    &store,
                    &model,
                    main,
                    &mut Rng::with_seed(seed),
                    &context,
                ))
            });
            match result {
                Ok(Some(outcomes)) => {
                    detected += u32::from(outcomes.errors > 0);
                    total.add(&outcomes);
                }
                Ok(None) => {}
                Err(panic) => assert!(is_redb_panic(&*panic), "{context}"),
            }
        }
    }

    assert!(
        total.correct > 1000 && detected > 50,
        "{total:?}, {detected} detected"
    );
}

/// While pages are buffered, every cache miss is slow. It shows because the first misses write those pages.
#[test]
fn flush_leaves_no_buffered_pages() {
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    for flush in 1..=3_u32 {
        let records = (0..500).map(|sub| record(flush.into(), sub, 2000));
        store
            .flush(records, &metadata(flush.into()))
            .expect("flush");
    }

    let writes = disk.ops();
    assert_eq!(all(&store).len(), 1500);
    assert_eq!(disk.ops(), writes);
}

#[test]
fn list_agrees_with_single_lookups() {
    let mut rng = seeded_rng();
    let (store, _) = open(&MemDisk::new()).expect("open");
    let candidates: Vec<_> = (2..400)
        .flat_map(|main| (0..3).map(move |sub| record(main, sub, 100)))
        .collect();
    let stored = candidates.iter().filter(|_| rng.u8(..5) > 0).cloned();
    store.flush(stored, &metadata(1)).expect("flush");

    // Runs of adjacent revisions in any order, with gaps both in the store and in the list.
    let mut revisions = Vec::new();
    for _ in 0..300 {
        let run = candidates
            .iter()
            .skip(rng.usize(..candidates.len()))
            .take(rng.usize(1..50));
        revisions.extend(
            run.filter(|_| rng.u8(..5) > 0)
                .map(|record| record.revision),
        );
    }

    let expected: Vec<_> = revisions
        .iter()
        .map(|revision| store.record(*revision).expect("get"))
        .collect();
    assert_eq!(
        store.record_list(&revisions, usize::MAX).expect("list"),
        expected
    );
}
