//! Snapshots between members, corrupt or forged in transit: each must be rejected or give a state that can be
//! installed and read.
//!
//! A corrupt snapshot must never be accepted with different content. A forged one, with correct checksums, may contain
//! any valid state, but nothing may panic.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record};
use kvorum_core::feature_level::META_FEATURE_LEVEL;
use kvorum_core::{Index, LeaseId, Revision, Term};
use kvorum_proto::kvorumpb::FeatureLevelUpdate;
use kvorum_storage::{
    MemDisk, SnapshotChunkError, SnapshotReader, SnapshotWriter, StateStore, StateStoreOptions,
};
use prost::Message as _;

use crate::disk_image::overwrite;
use crate::input::{Input, put_piece};

const CHANGES_MAX: usize = 12;
/// Change kinds from this value on forge data; lower ones corrupt it.
const FORGE: u8 = 128;
const HEADER_BYTES: usize = 25;
/// Position and length of the counts in the header.
const COUNTS_AT: usize = HEADER_BYTES + 20;
const COUNTS_BYTES: usize = 24;

type Chunks = Vec<Vec<u8>>;

fn store() -> (MemDisk, Arc<StateStore>) {
    let disk = MemDisk::new();
    let options = StateStoreOptions {
        cache_bytes: 1 << 20,
    };
    let opened = StateStore::open(Arc::new(disk.clone()), options);
    let (store, _) = opened.expect("an empty disk");
    (disk, Arc::new(store))
}

/// Returns an empty snapshot, one with a few rows in every table, one with two chunks of records, and one whose
/// records are compressed and split.
fn valid_snapshots() -> &'static [Chunks] {
    static SNAPSHOTS: OnceLock<Vec<Chunks>> = OnceLock::new();
    SNAPSHOTS.get_or_init(|| {
        vec![
            chunks(0, 0, 2),
            chunks(4, 50, 2),
            chunks(300, 1000, 2),
            chunks(3, 1_100_000, 3),
        ]
    })
}

fn chunks(records: i64, len: usize, level: u32) -> Chunks {
    let (_, store) = store();
    let level = FeatureLevelUpdate {
        level,
        ..Default::default()
    };
    let mut writes = vec![
        MetadataWrite::MetaPut("conf_state".into(), Bytes::new()),
        MetadataWrite::MetaPut(META_FEATURE_LEVEL.into(), level.encode_to_vec().into()),
    ];
    writes.extend((0..records.min(3)).map(|id| MetadataWrite::LeasePut(LeaseId(id), Bytes::new())));
    let metadata = FlushMetadata {
        applied: Index(9),
        term: Term(2),
        writes,
    };

    let records = (2..2 + records).map(|main| Record {
        revision: Revision::first_of(main),
        tombstone: false,
        kv: Bytes::from(vec![main as u8; len]),
        stamp: Bytes::new(),
    });
    store.flush(records, &metadata).expect("in-memory I/O");

    let mut reader = SnapshotReader::new(store, 1).expect("in-memory I/O");
    let next = || reader.next_chunk().expect("in-memory I/O");
    std::iter::from_fn(next).map(|c| c.to_vec()).collect()
}

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let original = &valid_snapshots()[usize::from(input.u8()) % valid_snapshots().len()];
    let mut all = original.clone();
    let mut forged = false;
    for _ in 0..CHANGES_MAX {
        if input.is_empty() || all.is_empty() {
            break;
        }
        match input.u8() {
            kind @ FORGE.. => {
                forged = true;
                forge(&mut all, kind, &mut input);
            }
            kind => corrupt(&mut all, kind, &mut input),
        }
    }

    receive(&all, (!forged).then_some(original));
}

/// Writes chunks until one is rejected, and installs the snapshot if it is complete.
fn receive(all: &Chunks, original: Option<&Chunks>) {
    let (disk, store) = store();
    let mut writer = SnapshotWriter::new(Arc::new(disk)).expect("in-memory I/O");
    for chunk in all {
        match writer.write_chunk(chunk) {
            Ok(_) => {}
            Err(SnapshotChunkError::Storage(error)) => panic!("unexpected I/O error: {error}"),
            Err(_) => return,
        }
    }

    let Ok(staged) = writer.finish() else { return };
    if let Some(original) = original {
        assert_eq!(all, original, "a corrupt snapshot was accepted");
    }

    let expected = staged.header().expect("complete snapshot").counts;
    let restored = store.install(staged).expect("install");
    let mut records = 0;
    let scanned = store.scan_all(|_, _, _| records += 1);
    scanned.expect("every row was checked");

    let found = (records, restored.leases.len(), restored.meta.len());
    let expected = (
        expected.records,
        usize::try_from(expected.leases).expect("small"),
        usize::try_from(expected.meta).expect("small"),
    );
    assert_eq!(found, expected);
}

fn corrupt(all: &mut Chunks, kind: u8, input: &mut Input<'_>) {
    let chosen = usize::from(input.u8()) % all.len();
    let other = usize::from(input.u8()) % all.len();
    let offset = usize::from(input.u16());
    let chunk = &mut all[chosen];
    let at = offset % chunk.len().max(1);

    match kind % 7 {
        0 => {
            if let Some(byte) = chunk.get_mut(at) {
                *byte ^= 1 << (other % 8);
            }
        }
        1 => chunk.truncate(at),
        2 => chunk.extend_from_slice(input.piece()),
        3 => overwrite(chunk, at, input.piece()),
        4 => all.swap(chosen, other),
        5 => {
            all.remove(chosen);
        }
        _ => {
            let duplicate = chunk.clone();
            all.insert(other, duplicate);
        }
    }
}

fn forge(all: &mut Chunks, kind: u8, input: &mut Input<'_>) {
    let chosen = usize::from(input.u8()) % all.len();
    match kind % 3 {
        0 => {
            let at = usize::from(input.u16());
            let piece = input.piece();
            let chunk = &mut all[chosen];
            let at = at % chunk.len().max(1);
            overwrite(chunk, at, piece);
            seal(chunk);
        }
        1 => {
            // Insert a chunk with one row whose checksum is valid.
            let table = 2 + input.u8() % 3;
            let key = input.piece();
            let rest = input.piece();
            let crc = crc32c::crc32c_append(crc32c::crc32c(key), rest);
            let mut chunk = all[chosen].clone();
            chunk.resize(HEADER_BYTES, 0);
            chunk[24] = table;
            chunk.extend_from_slice(&(key.len() as u16).to_le_bytes());
            chunk.extend_from_slice(&(rest.len() as u32 + 4).to_le_bytes());
            chunk.extend_from_slice(key);
            chunk.extend_from_slice(&crc.to_le_bytes());
            chunk.extend_from_slice(rest);
            all.insert((chosen + 1).min(all.len()), chunk);
            repair(all);
        }
        _ => repair(all),
    }
}

/// Recomputes the checksum. See `server/database/storage/src/state_store/snapshot/mod.rs` for the format.
fn seal(chunk: &mut [u8]) {
    if let Some(rest) = chunk.get(8..) {
        let crc = crc32c::crc32c(rest);
        overwrite(chunk, 4, &crc.to_le_bytes());
    }
}

/// Recomputes chunk numbers, row counts, checksums and the digest.
fn repair(all: &mut Chunks) {
    let mut counts = [0_u64; 3];
    for chunk in all.iter() {
        let table = chunk.get(24).and_then(|kind| kind.checked_sub(2));
        if let Some(count) = table.and_then(|table| counts.get_mut(usize::from(table))) {
            *count += rows(&chunk[HEADER_BYTES..]);
        }
    }

    let counts: Vec<u8> = counts.iter().flat_map(|n| n.to_le_bytes()).collect();
    if let Some(header) = all.first_mut() {
        overwrite(header, COUNTS_AT, &counts);
    }

    let last = all.len().saturating_sub(1);
    let mut digest = 0_u32;
    for (number, chunk) in all.iter_mut().enumerate() {
        overwrite(chunk, 16, &(number as u64).to_le_bytes());
        if number == last {
            overwrite(chunk, HEADER_BYTES, &counts);
            overwrite(chunk, HEADER_BYTES + COUNTS_BYTES, &digest.to_le_bytes());
        }

        seal(chunk);
        digest = crc32c::crc32c_append(digest, chunk.get(4..8).unwrap_or_default());
    }
}

fn rows(mut body: &[u8]) -> u64 {
    let mut count = 0;
    while let Some((header, rest)) = body.split_at_checked(6) {
        let key = usize::from(u16::from_le_bytes([header[0], header[1]]));
        let value = u32::from_le_bytes([header[2], header[3], header[4], header[5]]) as usize;
        let Some(rest) = rest.get(key + value..) else {
            break;
        };
        body = rest;
        count += 1;
    }

    count
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds = vec![vec![0], vec![1], vec![2]];
    for image in 0..3 {
        for kind in 0..7 {
            let mut seed = vec![image, kind, 1, 0, 30, 0];
            put_piece(&mut seed, b"xyz");
            seeds.push(seed);
        }

        for (table, key) in [(0, &[0x80; 12][..]), (1, &[7; 8]), (2, b"name"), (0, b"k")] {
            let mut seed = vec![image, FORGE + 2, 0, table];
            put_piece(&mut seed, key);
            put_piece(&mut seed, b"\0value");
            seeds.push(seed);
        }

        // A modified header with repaired checksums.
        for at in [0, 24, 25, 29, 45] {
            let mut seed = vec![image, FORGE + 1, 0, at, 0];
            put_piece(&mut seed, &[5, 5]);
            seed.extend([FORGE, 0]);
            seeds.push(seed);
        }
    }

    seeds
}
