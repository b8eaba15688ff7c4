//! Compressed and split records: their space, and that every path returns them unchanged.

use kvorum_proto::kvorumpb::FeatureLevelUpdate;
use prost::Message as _;
use redb::{ReadableTable as _, ReadableTableMetadata as _};

use super::*;
use crate::state_store::codec::RevisionKey;
use crate::state_store::snapshot::{SnapshotReader, SnapshotWriter};
use crate::state_store::{DefragStep, Defragmenter, RECORDS, salvage};

pub(super) fn level_row(level: u32) -> Bytes {
    let update = FeatureLevelUpdate {
        level,
        ..Default::default()
    };
    update.encode_to_vec().into()
}

pub(super) fn level_write(level: u32) -> MetadataWrite {
    MetadataWrite::MetaPut(META_FEATURE_LEVEL.into(), level_row(level))
}

fn at_level(level: u32, applied: u64) -> FlushMetadata {
    FlushMetadata {
        writes: vec![level_write(level)],
        ..metadata(applied)
    }
}

pub(super) fn has_packed_header(store: &StateStore) -> bool {
    let txn = store.begin_read().expect("read");
    let header = txn.open_table(HEADER).expect("table");
    store.header_field(&header, HEADER_FORMAT).expect("intact") == Some(RecordFormat::Packed as u64)
}

/// Returns a record with `random` incompressible bytes, followed by `repeated` equal ones.
fn mixed_record(rng: &mut Rng, main: i64, random: usize, repeated: usize) -> Record {
    let mut kv = vec![7; random + repeated];
    rng.fill(&mut kv[..random]);
    Record {
        kv: kv.into(),
        ..record(main, 0, 0)
    }
}

/// Returns a record that is mostly small, and otherwise compressed, split, or both.
pub(super) fn random_record(rng: &mut Rng, main: i64) -> Record {
    let (random, repeated) = match rng.u8(..16) {
        0 => (rng.usize(4060..4100), 0),
        1 => (rng.usize(4000..13_000), rng.usize(..2) * 4000),
        _ => (1, rng.usize(..600)),
    };
    mixed_record(rng, main, random, repeated)
}

fn tail_count(store: &StateStore) -> u64 {
    let tails = TableDefinition::<RevisionKey, &[u8]>::new("tails");
    let table = store.begin_read().expect("read").open_table(tails);
    table.map_or(0, |table| table.len().expect("read"))
}

/// Returns a store whose first 100 of 400 records were written at level 2, and those records.
fn upgraded_store(rng: &mut Rng) -> (MemDisk, Arc<StateStore>, Vec<Record>) {
    let records: Vec<Record> = (2..402).map(|main| random_record(rng, main)).collect();
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");

    let (old, new) = records.split_at(100);
    store
        .flush(old.iter().cloned(), &at_level(2, 5))
        .expect("flush");
    store
        .flush(new.iter().cloned(), &at_level(3, 6))
        .expect("flush");
    assert!(tail_count(&store) > 0);
    (disk, Arc::new(store), records)
}

#[test]
fn rows_at_level_2_have_the_format_of_0_4_0() {
    let mut rng = seeded_rng();
    let records: Vec<Record> = (2..400).map(|main| random_record(&mut rng, main)).collect();
    let (store, _) = open(&MemDisk::new()).expect("open");
    store
        .flush(records.iter().cloned(), &at_level(2, 5))
        .expect("flush");

    let txn = store.begin_read().expect("read");
    let table = txn.open_table(RECORDS).expect("table");
    for (row, record) in table.iter().expect("read").zip(&records) {
        let expected = [&[u8::from(record.tombstone), 0], &record.kv[..]].concat();
        assert_eq!(row.expect("read").1.value()[4..], expected);
    }
    assert_eq!(txn.list_tables().expect("read").count(), 4);
    assert!(!has_packed_header(&store));
}

#[test]
fn packed_records_take_less_space() {
    // The last number is the largest space per byte of data, in percent.
    for (random, repeated, percent_max) in [(4200, 0, 105), (9000, 0, 105), (900, 3300, 30)] {
        let mut rng = seeded_rng();
        let disk = MemDisk::new();
        let (store, _) = open(&disk).expect("open");
        let records = (2..1002).map(|main| mixed_record(&mut rng, main, random, repeated));
        store.flush(records, &at_level(3, 5)).expect("flush");

        let saved = store.saved_bytes() as usize / 1000;
        assert!((repeated * 9 / 10..=repeated).contains(&saved), "{saved}");

        let txn = store.begin_write(redb::Durability::None).expect("write");
        let used = txn.stats().expect("read").allocated_pages() as usize * 4096;
        let percent = 100 * used / (1000 * (random + repeated));
        assert!(
            percent <= percent_max,
            "{random} + {repeated} bytes: {percent}%"
        );
    }
}

#[test]
fn every_path_returns_the_records_of_both_formats() {
    for seed in seeds(5) {
        let mut rng = Rng::with_seed(seed);
        let (disk, store, mut records) = upgraded_store(&mut rng);
        let revisions =
            |records: &[Record]| Vec::from_iter(records.iter().map(|record| record.revision));

        let found = store
            .get_many(&revisions(&records), usize::MAX)
            .expect("get");
        assert!(found.iter().flatten().eq(&records));
        let scanned = store
            .scan(records[50].revision, records[149].revision, 100)
            .expect("scan");
        assert!(!scanned.is_empty() && records[50..].starts_with(&scanned));
        assert_eq!(
            store.check_records(None, u64::MAX).expect("check").records,
            400
        );

        // Records are removed while a defragmentation has copied a part of them.
        let mut defrag = Defragmenter::new(store.clone()).expect("begin");
        assert_eq!(defrag.step(100_000).expect("step"), DefragStep::More);
        let removed: Vec<Record> = records.extract_if(.., |_| rng.bool()).collect();
        let lengths = store.remove(&revisions(&removed)).expect("remove");
        assert!(
            lengths
                .into_iter()
                .eq(removed.iter().map(|record| record.kv.len()))
        );
        while defrag.step(100_000).expect("step") == DefragStep::More {}
        drop(defrag);

        let received = MemDisk::new();
        let (receiver, _) = open(&received).expect("open");
        let mut reader = SnapshotReader::new(store.clone(), 1).expect("reader");
        let mut writer = SnapshotWriter::new(Arc::new(received)).expect("writer");
        while let Some(chunk) = reader.next_chunk().expect("read") {
            writer.write_chunk(&chunk).expect("write");
        }
        receiver
            .install(writer.finish().expect("finish"))
            .expect("install");

        let salvaged = MemDisk::new();
        salvage(Arc::new(disk.killed()), Arc::new(salvaged.clone())).expect("salvage");

        for copy in [&*store, &receiver, &open(&salvaged).expect("open").0] {
            assert!(has_packed_header(copy));
            assert_eq!(all(copy), records);
            assert!(copy.saved_bytes() > 0);

            copy.remove(&revisions(&records)).expect("remove");
            assert_eq!(tail_count(copy), 0, "a tail has outlived its record");
            assert_eq!(copy.saved_bytes(), 0);
        }
    }
}

#[test]
fn corrupt_head_or_tail_costs_only_its_record() {
    let mut rng = seeded_rng();
    let records: Vec<Record> = (2..12)
        .map(|main| mixed_record(&mut rng, main, 5000, 5000))
        .collect();
    let disk = MemDisk::new();
    let (store, _) = open(&disk).expect("open");
    store
        .flush(records.iter().cloned(), &at_level(3, 5))
        .expect("flush");
    assert_eq!(tail_count(&store), 10);
    drop(store);

    // LZ4 stores the random bytes as they are.
    let file = disk.dump().remove(0).1;
    let position = |offset: usize| {
        let sample = &records[4].kv[offset..offset + 32];
        file.windows(32)
            .position(|window| window == sample)
            .expect("is in the file")
    };
    let head = position(0);
    let head_start = head - head % 4096 + 20;

    // The checksum, the flags, the lengths and the start of the data, and then the tail.
    for offset in (head_start..=head).chain([position(4900)]) {
        for bit in 0..8 {
            let corrupt = disk.killed();
            corrupt.flip_bit(FILE, offset as u64, bit).expect("flip");

            let (store, _) = open(&corrupt).expect("the tree is intact");
            let error = store.record(records[4].revision).expect_err("get");
            assert!(error.is_corruption(), "{error}");
            store.scan_all(|_, _, _| ()).expect_err("scan");
            assert_eq!(
                store.get(records[5].revision).expect("get").as_ref(),
                Some(&records[5])
            );
        }
    }

    disk.flip_bit(FILE, position(4900) as u64, 0).expect("flip");
    let lost = salvage(Arc::new(disk), Arc::new(MemDisk::new())).expect("salvage");
    assert_eq!(lost.count, 1);
}
