//! Compares the counts with those of a plain scan, under random writes and compactions.

use std::sync::Arc;

use kvorum_proto::etcdserverpb as pb;
use kvorum_test_support::{Rng, seeds};

use super::*;
use crate::mvcc::tests::EmptyReader;
use crate::mvcc::{CompactionCursor, MvccStore, RangeScan};

const KEYS: usize = 6000;

fn key(number: usize) -> Vec<u8> {
    format!("{number:05}").into_bytes()
}

fn write(store: &mut MvccStore, keys: impl Iterator<Item = usize>, is_delete: bool) {
    let mut write = store.begin();
    for number in keys {
        if is_delete {
            store.delete(&mut write, &key(number));
        } else {
            store.put(&mut write, &key(number), b"", 0);
        }
    }
    store.commit(&write);
}

/// Returns the count of a range request, and the number of pages that it took.
fn count(store: &MvccStore, request: &pb::RangeRequest) -> (usize, usize) {
    let mut scan = RangeScan::new(store, request).expect("the revision is readable");
    let mut pages = 1;
    while scan.page(store).expect("nothing is compacted meanwhile") {
        pages += 1;
    }
    (usize::try_from(scan.count()).expect("not negative"), pages)
}

#[test]
fn counts_match_a_scan_at_every_revision() {
    for seed in seeds(4) {
        let mut rng = Rng::with_seed(seed);
        let mut store = MvccStore::new(Arc::new(EmptyReader), usize::MAX);

        for _ in 0..120 {
            let (first, step) = (rng.usize(..KEYS), 1 + rng.usize(..3));
            let keys = (first..KEYS).step_by(step).take(1 << rng.usize(..12));
            let readable = store.compacted().max(1)..=store.current();
            let readable: Vec<i64> = readable.collect();
            let past = readable[rng.usize(..readable.len())];

            match rng.usize(..12) {
                0 => store.counts = KeyCounts::new(&store.index),
                1 => {
                    store.schedule_compaction(past);
                    store.compact_slice(&mut CompactionCursor::new(past), KEYS, &mut Vec::new());
                }
                kind => write(&mut store, keys, kind < 6),
            }

            for revision in [past, store.current()] {
                let (from, to) = (key(rng.usize(..KEYS / 2)), key(rng.usize(..2 * KEYS)));
                let expected = store
                    .index
                    .iter()
                    .filter(|(key, entry)| {
                        (&from[..]..&to[..]).contains(&&key.to_vec()[..])
                            && entry.revision_at(revision).is_some()
                    })
                    .count();

                let request = pb::RangeRequest {
                    key: from.into(),
                    range_end: to.into(),
                    revision,
                    limit: [0, 1, 500, 1200][rng.usize(..4)],
                    count_only: rng.usize(..2) == 0,
                    ..Default::default()
                };
                assert_eq!(
                    count(&store, &request).0,
                    expected,
                    "seed {seed}: {request:?}"
                );
            }

            let live = store.live_entries((Unbounded, Unbounded)).count();
            assert_eq!(live as u64, store.key_count(), "seed {seed}");

            let entries = store.counts.blocks.values().map(|block| block.entries);
            assert_eq!(entries.sum::<usize>(), store.index.len());
        }
    }
}

#[test]
fn page_of_a_listing_does_not_visit_the_remaining_keys() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), usize::MAX);
    write(&mut store, 0..20_000, false);
    let request = pb::RangeRequest {
        key: key(100).into(),
        range_end: vec![0].into(),
        revision: store.current(),
        limit: 500,
        ..Default::default()
    };

    // Kubernetes requests later pages at the revision of the first one.
    write(&mut store, 0..20_000, false);
    write(&mut store, 9000..9010, true);
    assert_eq!(count(&store, &request), (19_900, 1));
}

#[test]
fn head_of_a_queue_is_found_without_visiting_the_deleted_keys() {
    let mut store = MvccStore::new(Arc::new(EmptyReader), usize::MAX);
    write(&mut store, 0..20_000, false);
    write(&mut store, 0..19_990, true);

    let request = pb::RangeRequest {
        key: key(0).into(),
        range_end: vec![0].into(),
        limit: 1,
        ..Default::default()
    };
    assert_eq!(count(&store, &request), (10, 1));
}
