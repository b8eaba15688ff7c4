//! Tests that compare prefix listings with a naive implementation, on edge-case keys.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_test_support::{Rng, scaled, seeded_rng};

use super::*;
use crate::backend::{BackendError, Record, RecordReader};
use crate::mvcc::interval::Interval;
use crate::mvcc::listing_summary::{ListingSummary, MARKS_MAX, SummaryScan};

/// State store that is never read, as a listing only needs the index.
#[derive(Debug)]
struct UnusedReader;

impl RecordReader for UnusedReader {
    fn get(&self, _: Revision) -> Result<Option<Record>, BackendError> {
        Err(BackendError::io("a listing read a record"))
    }

    fn scan(&self, _: Revision, _: Revision, _: usize) -> Result<Vec<Record>, BackendError> {
        Err(BackendError::io("a listing scanned records"))
    }
}

fn empty() -> MvccStore {
    MvccStore::new(Arc::new(UnusedReader), 1 << 20)
}

fn put(store: &mut MvccStore, key: &[u8]) {
    let mut write = store.begin();
    store.put(&mut write, key, b"v", 0);
    store.commit(&write);
}

fn delete(store: &mut MvccStore, key: &[u8]) {
    let mut write = store.begin();
    store.delete(&mut write, key);
    store.commit(&write);
}

fn store_with(keys: &[&[u8]]) -> MvccStore {
    let mut store = empty();
    keys.iter().for_each(|key| put(&mut store, key));
    store
}

fn put_numbered(store: &mut MvccStore, folder: &str, keys: u64) {
    let mut write = store.begin();
    for number in 0..keys {
        store.put(
            &mut write,
            format!("{folder}{number:07}").as_bytes(),
            b"v",
            0,
        );
    }

    store.commit(&write);
}

/// Returns the page, and the number of lock acquisitions.
fn list_page(store: &MvccStore, request: &PrefixListingRequest) -> (PrefixListingPage, usize) {
    let mut scan = PrefixScan::new(store, request.clone()).expect("the revision is readable");
    let mut locks = 1;
    while scan.page(store).expect("nothing is compacted") {
        locks += 1;
    }
    (scan.finish(), locks)
}

fn listing_request(prefix: &[u8], delimiter: &[u8], limit: usize) -> PrefixListingRequest {
    PrefixListingRequest {
        prefix: prefix.to_vec(),
        delimiter: delimiter.to_vec(),
        limit,
        ..PrefixListingRequest::default()
    }
}

/// Returns the entries of all pages.
fn all_pages(store: &MvccStore, mut request: PrefixListingRequest) -> Vec<PrefixEntry> {
    let mut entries = Vec::new();
    loop {
        let (page, _) = list_page(store, &request);
        assert!(page.entries.len() <= request.limit);
        entries.extend(page.entries);
        let Some(next) = page.next else {
            return entries;
        };
        assert!(next.starts_with(&request.prefix) && next > request.from);
        (request.from, request.revision) = (next, page.revision);
    }
}

/// Returns the summary, and the number of lock acquisitions.
fn build_summary(store: &MvccStore, request: &PrefixListingRequest) -> (ListingSummary, usize) {
    let prefix = &request.prefix;
    let delimiter = &request.delimiter;
    let mut summary = SummaryScan::new(store, prefix, delimiter, request.revision)
        .expect("the revision is readable");
    let mut locks = 1;
    while summary.page(store).expect("nothing is compacted") {
        locks += 1;
    }
    (summary.finish(), locks)
}

/// Returns the request for the page that starts with the entry at `position`.
fn jump(
    summary: &ListingSummary,
    request: &PrefixListingRequest,
    position: usize,
) -> PrefixListingRequest {
    let distance = usize::try_from(summary.distance).expect("fits in usize");
    PrefixListingRequest {
        from: summary.marks[position / distance].clone(),
        skip: position % distance,
        ..request.clone()
    }
}

fn folder(prefix: &[u8], count: u64) -> PrefixEntry {
    PrefixEntry::CommonPrefix {
        prefix: prefix.to_vec(),
        count,
    }
}

fn names(entries: &[PrefixEntry]) -> Vec<&[u8]> {
    let names = entries.iter().map(|entry| match entry {
        PrefixEntry::CommonPrefix { prefix, .. } => prefix.as_slice(),
        PrefixEntry::Key { key, .. } => key.as_slice(),
    });
    names.collect()
}

/// Simple implementation that visits every key.
fn naive(state: &BTreeMap<Vec<u8>, Revision>, request: &PrefixListingRequest) -> Vec<PrefixEntry> {
    let mut entries: Vec<PrefixEntry> = Vec::new();
    for (key, revision) in state {
        let Some(rest) = key.strip_prefix(request.prefix.as_slice()) else {
            continue;
        };

        let cut = (0..rest.len())
            .filter(|_| !request.delimiter.is_empty())
            .find(|at| rest[*at..].starts_with(&request.delimiter));
        let Some(cut) = cut else {
            entries.push(PrefixEntry::Key {
                key: key.clone(),
                revision: *revision,
            });
            continue;
        };

        let name = [&request.prefix, &rest[..cut], &request.delimiter].concat();
        let same = |entry: &&mut PrefixEntry| match entry {
            PrefixEntry::CommonPrefix { prefix, .. } => *prefix == name,
            PrefixEntry::Key { .. } => false,
        };
        match entries.iter_mut().find(same) {
            Some(PrefixEntry::CommonPrefix { count, .. }) => *count += 1,
            _ => entries.push(folder(&name, 1)),
        }
    }

    entries
}

/// Returns `min_len` to `max_len` bytes, often delimiters, ends of byte ranges or invalid text.
fn random_bytes(rng: &mut Rng, min_len: usize, max_len: usize) -> Vec<u8> {
    const BYTES: [u8; 7] = [0x00, b'/', b'/', b'a', b'b', 0xfe, 0xff];
    let len = rng.usize(min_len..=max_len);
    (0..len).map(|_| BYTES[rng.usize(..BYTES.len())]).collect()
}

#[test]
fn matches_naive_listing_on_random_keys() {
    let mut rng = seeded_rng();
    for _ in 0..scaled(40) {
        let mut store = empty();
        let mut states = vec![(1, BTreeMap::new())];
        for _ in 0..150 {
            let key = random_bytes(&mut rng, 1, 6);
            let mut state = states.last().expect("initial state").1.clone();
            if rng.usize(..4) > 0 {
                put(&mut store, &key);
                state.insert(key.clone(), Revision::first_of(store.current()));
            } else if state.remove(&key).is_some() {
                delete(&mut store, &key);
            }
            states.push((store.current(), state));
        }

        for _ in 0..60 {
            let (revision, state) = &states[rng.usize(..states.len())];
            let delimiters: [&[u8]; 6] = [b"", b"/", b"//", b"a/", b"\xff", b"\0"];
            let mut request = listing_request(
                &random_bytes(&mut rng, 0, 3),
                delimiters[rng.usize(..6)],
                1 + rng.usize(..9),
            );
            request.revision = *revision;

            let expected = naive(state, &request);
            assert_eq!(all_pages(&store, request.clone()), expected, "{request:?}");
            let keys = state.keys().filter(|key| key.starts_with(&request.prefix));
            let (page, _) = list_page(&store, &request);
            assert_eq!(page.count, keys.count() as u64);

            let (summary, _) = build_summary(&store, &request);
            assert_eq!(summary.entries, expected.len() as u64, "{request:?}");
            assert_eq!(summary.first.as_deref(), names(&expected).first().copied());
            assert_eq!(summary.last.as_deref(), names(&expected).last().copied());

            for position in 0..expected.len() {
                let (page, _) = list_page(&store, &jump(&summary, &request, position));
                assert_eq!(page.entries, expected[position..][..page.entries.len()]);
                assert!(!page.entries.is_empty());
            }
        }
    }
}

#[test]
fn lists_key_equal_to_prefix_separately() {
    let store = store_with(&[b"app", b"app/", b"app//x", b"app/a", b"app0", b"b"]);
    let (page, _) = list_page(&store, &listing_request(b"app", b"/", 9));
    assert_eq!(names(&page.entries), [b"app".as_slice(), b"app/", b"app0"]);
    assert_eq!(page.entries[1], folder(b"app/", 3));

    let (page, _) = list_page(&store, &listing_request(b"app/", b"/", 9));
    assert_eq!(
        names(&page.entries),
        [b"app/".as_slice(), b"app//", b"app/a"],
        "the first is the key itself"
    );
    assert!(matches!(page.entries[0], PrefixEntry::Key { .. }));
}

#[test]
fn lists_prefix_without_upper_bound() {
    let store = store_with(&[
        b"\xfe",
        b"\xff",
        b"\xff\xff",
        b"\xff\xff/1",
        b"\xff\xff\xff",
    ]);
    let (page, _) = list_page(&store, &listing_request(b"\xff", b"/", 9));
    let expected: [&[u8]; 4] = [b"\xff", b"\xff\xff", b"\xff\xff/", b"\xff\xff\xff"];
    assert_eq!(names(&page.entries), expected);
    assert_eq!((page.count, page.next), (4, None));
}

#[test]
fn counts_large_folders_exactly_without_visiting_their_keys() {
    let mut store = empty();
    put_numbered(&mut store, "a/", 1_001);
    put_numbered(&mut store, "c/", 50_000);
    put(&mut store, b"d");

    let mut request = listing_request(b"", b"/", 9);
    let (page, locks) = list_page(&store, &request);
    let folders = [folder(b"a/", 1_001), folder(b"c/", 50_000)];
    assert_eq!((&page.entries[..2], page.count), (&folders[..], 51_002));
    assert_eq!(locks, 3, "one for each count");

    // At a past revision, the blocks that have changed since must be scanned.
    request.revision = page.revision;
    for number in (0..50_000).step_by(100) {
        delete(&mut store, format!("c/{number:07}").as_bytes());
    }
    let (past, locks) = list_page(&store, &request);
    assert_eq!((past.entries, past.count), (page.entries, page.count));
    assert!(locks > 50, "{locks} locks");
}

#[test]
fn folder_without_upper_bound_ends_listing() {
    let mut store = empty();
    let mut write = store.begin();
    for number in 0..10 {
        let key = [b"\xff\xff".as_slice(), number.to_string().as_bytes()].concat();
        store.put(&mut write, &key, b"v", 0);
    }

    store.commit(&write);
    let (page, _) = list_page(&store, &listing_request(b"\xff", b"\xff", 1));
    assert_eq!(
        (names(&page.entries), page.next),
        (vec![b"\xff\xff".as_slice()], None)
    );
}

/// The work of a jump does not depend on the number of keys before its target.
#[test]
#[ignore = "slow tier"]
fn jump_visits_bounded_number_of_keys() {
    const KEYS: u64 = 1_000_000;

    let mut store = empty();
    for part in 0..10 {
        put_numbered(&mut store, &format!("k{part}/"), KEYS / 10);
    }

    let flat = listing_request(b"", b"", 100);
    let (summary, locks) = build_summary(&store, &flat);
    assert_eq!(summary.entries, KEYS);
    assert!(summary.marks.len() <= MARKS_MAX && summary.marks.len() > MARKS_MAX / 4);
    assert!(locks <= KEYS as usize / PAGE_KEYS, "{locks} locks");

    let mut rng = seeded_rng();
    for _ in 0..300 {
        let position = rng.usize(..KEYS as usize);
        let (page, locks) = list_page(&store, &jump(&summary, &flat, position));
        let part = position / 100_000;
        let number = position % 100_000;
        let first = format!("k{part}/{number:07}");
        assert_eq!(names(&page.entries)[0], first.as_bytes());
        let visited_max = summary.distance as usize + 100 + PAGE_KEYS;
        assert!(locks <= visited_max / PAGE_KEYS + 1, "{locks} locks");
    }

    let (folders, locks) = build_summary(&store, &listing_request(b"", b"/", 100));
    assert_eq!(
        (folders.entries, locks),
        (10, 1),
        "the keys inside are skipped"
    );
}

#[test]
fn ends_page_early_after_many_tombstones() {
    let mut store = empty();
    put_numbered(&mut store, "a/", 30_000);
    put(&mut store, b"b");
    let mut write = store.begin();
    for number in 0..30_000 {
        store.delete(&mut write, format!("a/{number:07}").as_bytes());
    }

    store.commit(&write);
    let mut request = listing_request(b"", b"/", 2);
    let (page, _) = list_page(&store, &request);
    assert!(page.entries.is_empty() && page.next.is_some());

    request.revision = page.revision;
    assert_eq!(names(&all_pages(&store, request)), [b"b".as_slice()]);
}

#[test]
fn lists_folder_with_trailing_tombstones_once() {
    let mut store = empty();
    put(&mut store, b"a/");
    put_numbered(&mut store, "a/", 30_000);
    put(&mut store, b"b");

    let mut write = store.begin();
    for number in 0..30_000 {
        store.delete(&mut write, format!("a/{number:07}").as_bytes());
    }

    store.commit(&write);
    let entries = all_pages(&store, listing_request(b"", b"/", 2));
    assert_eq!(names(&entries), [b"a/".as_slice(), b"b"]);
    assert_eq!(entries[0], folder(b"a/", 1));
}

#[test]
fn rejects_future_and_compacted_revisions() {
    let mut store = empty();
    put_numbered(&mut store, "k", 5_000);
    put(&mut store, b"k");
    let at = |revision| PrefixListingRequest {
        revision,
        ..listing_request(b"k", b"", 3_000)
    };
    assert_eq!(
        PrefixScan::new(&store, at(99)).err(),
        Some(Error::FutureRevision)
    );

    let mut scan = PrefixScan::new(&store, at(2)).expect("the revision is readable");
    assert_eq!(scan.page(&store), Ok(true));
    store.set_compacted(3);
    assert_eq!(scan.page(&store), Err(Error::Compacted));
    assert_eq!(PrefixScan::new(&store, at(2)).err(), Some(Error::Compacted));
}

#[test]
fn ignores_concurrent_writes() {
    let mut store = empty();
    put_numbered(&mut store, "k", 2_500);
    let mut scan = PrefixScan::new(&store, listing_request(b"k", b"", 5_000))
        .expect("the revision is readable");
    assert_eq!(scan.page(&store), Ok(true));

    put(&mut store, b"k0002000a");
    delete(&mut store, b"k0002001");
    while scan.page(&store).expect("nothing is compacted") {}
    let page = scan.finish();
    assert_eq!(
        (page.entries.len(), page.count, page.revision),
        (2_500, 2_500, 2)
    );
}

#[test]
fn scoped_listing_equals_listing_of_only_those_keys() {
    let mut rng = seeded_rng();
    let word = |rng: &mut Rng, length: std::ops::Range<usize>| {
        Vec::from_iter((0..rng.usize(length)).map(|_| b"a/\0\xff"[rng.usize(..4)]))
    };
    let visible = |store: &MvccStore, request: &PrefixListingRequest, scope: &IntervalSet| {
        let scan = PrefixScan::new(store, request.clone()).expect("is readable");
        let mut scan = scan.within(scope.clone());
        while scan.page(store).expect("nothing is compacted") {}

        let summary = SummaryScan::new(store, &request.prefix, &request.delimiter, 0);
        let mut summary = summary.expect("is readable").within(scope.clone());
        while summary.page(store).expect("nothing is compacted") {}

        let (page, summary) = (scan.finish(), summary.finish());
        let entries = page.entries.into_iter().map(|entry| match entry {
            PrefixEntry::CommonPrefix { prefix, count } => (prefix, count),
            PrefixEntry::Key { key, .. } => (key, 0),
        });
        (
            Vec::from_iter(entries),
            page.count,
            page.next,
            summary.marks,
        )
    };

    for _ in 0..300 {
        let ends = [(); 3].map(|()| (word(&mut rng, 1..4), word(&mut rng, 0..3)));
        let intervals = ends.each_ref().map(|(key, end)| Interval::new(key, end));

        let (mut whole, mut part) = (empty(), empty());
        for _ in 0..40 {
            let key = word(&mut rng, 1..5);
            put(&mut whole, &key);
            if intervals.iter().any(|interval| interval.contains(&key)) {
                put(&mut part, &key);
            }
        }

        let request = listing_request(
            &word(&mut rng, 0..2),
            &b"/"[rng.usize(..2)..],
            rng.usize(1..20),
        );
        assert_eq!(
            visible(&whole, &request, &IntervalSet::union(intervals)),
            visible(&part, &request, &IntervalSet::all()),
            "{intervals:?} {request:?}"
        );
    }
}
