//! Corrupt Raft logs: opening one must either fail or return entries that were written, and leave a usable log.
//!
//! Inputs can also forge data, by changing bytes in a frame or segment header and correcting the checksum. The
//! recovered entries are arbitrary then, but they must be in order, and nothing may panic.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use kvorum_core::raft_log::{Entry, EntryKind, HardState, LogBatch};
use kvorum_storage::{MemDisk, RaftLog, RaftLogOptions, RecordFormat};

use crate::disk_image::{Files, corrupt, disk_with_files, overwrite};
use crate::input::{Input, put_piece};

const BLOCK: usize = 4096;
const SEGMENT_BYTES: u64 = 8 * BLOCK as u64;
const CHANGES_MAX: usize = 12;
/// Change kinds from these values on forge data; lower ones corrupt it.
const FORGE_FRAME: u8 = 250;
const FORGE_HEADER: u8 = 253;

/// A valid log and the entries in it.
struct LogImage {
    files: Files,
    entries: BTreeMap<u64, Entry>,
}

pub(crate) fn run(bytes: &[u8]) {
    let mut input = Input::new(bytes);
    let written = &logs()[usize::from(input.u8()) % logs().len()];
    let options = RaftLogOptions {
        segment_bytes: SEGMENT_BYTES,
        // Each start has its own seed. With the writer's, a segment that takes the ID of a deleted one would get its
        // salt too, and a stray copy of the deleted segment's frames would be valid again.
        seed: 8,
        applied: Some(u64::from(input.u8())).filter(|index| *index < 200),
        base: None,
    };

    let mut files = written.files.clone();
    let mut forged = false;
    for _ in 0..CHANGES_MAX {
        if input.is_empty() || files.is_empty() {
            break;
        }
        match input.u8() {
            kind @ FORGE_FRAME.. => {
                forged = true;
                forge(&mut files, kind, &mut input);
            }
            _ => corrupt(&mut files, &mut input),
        }
    }

    open(
        &disk_with_files(&files),
        options,
        (!forged).then_some(&written.entries),
    );
}

/// Opens the log, appends an entry, and reopens it.
fn open(disk: &MemDisk, options: RaftLogOptions, written: Option<&BTreeMap<u64, Entry>>) {
    let Ok((mut log, recovered)) = RaftLog::open(Arc::new(disk.clone()), options) else {
        return;
    };

    check_order(&recovered.entries, recovered.base.0);
    if let Some(written) = written {
        for entry in &recovered.entries {
            assert_eq!(written.get(&entry.index), Some(entry), "never written");
        }
    }

    let last = recovered.entries.last();
    let (index, term) = last.map_or(recovered.base, |entry| (entry.index, entry.term));
    assert_eq!(log.last_index(), index);

    let Some(next) = index.checked_add(1) else {
        return;
    };

    let appended = entry(next, term.max(1), 10);
    let batch = LogBatch {
        entries: vec![appended.clone()],
        ..LogBatch::default()
    };
    if log.append(&[batch]).is_err() {
        assert!(written.is_none(), "a recovered log must accept appends");
        return;
    }

    drop(log);
    let again = RaftLog::open(Arc::new(disk.clone()), options);
    let (_, again) = again.unwrap_or_else(|error| panic!("failed to reopen: {error}"));
    assert_eq!(again.entries.last(), Some(&appended));
}

fn check_order(entries: &[Entry], base: u64) {
    let mut before = base;
    for entry in entries {
        assert_eq!(Some(entry.index), before.checked_add(1), "a gap");
        before = entry.index;
    }
}

/// Overwrites part of a block and recomputes the checksums of the frame or segment header.
fn forge(files: &mut Files, kind: u8, input: &mut Input<'_>) {
    let chosen = usize::from(input.u8()) % files.len();
    let block = usize::from(input.u8());
    let offset = usize::from(input.u16()) % BLOCK;
    let piece = input.piece();
    let Some((_, bytes)) = files.get_mut(chosen) else {
        return;
    };

    let start = if kind >= FORGE_HEADER {
        0
    } else {
        BLOCK * (1 + block % (bytes.len() / BLOCK).max(1))
    };
    overwrite(bytes, start + offset, piece);

    if start == 0 {
        seal_header(bytes);
    } else {
        seal_frame(bytes, start);
    }
}

/// See `server/database/storage/src/raft_log/segment.rs` for the format.
fn seal_header(bytes: &mut [u8]) {
    let Some(header) = bytes.get(..64) else {
        return;
    };
    let crc = crc32c::crc32c_append(crc32c::crc32c(&header[..12]), &header[16..]);
    overwrite(bytes, 12, &crc.to_le_bytes());
}

/// See `server/database/storage/src/raft_log/frame.rs` for the format.
fn seal_frame(bytes: &mut [u8], start: usize) {
    let (Some(id), Some(header)) = (bytes.get(16..32), bytes.get(start..start + 48)) else {
        return;
    };

    let prefix_crc = crc32c::crc32c(id);
    let length = u32::from_le_bytes([header[16], header[17], header[18], header[19]]);
    let body = bytes.get(start + 48..).unwrap_or_default();
    let body = body.get(..length as usize);
    if let Some(body) = body {
        let crc = crc32c::crc32c_append(prefix_crc, body);
        overwrite(bytes, start + 20, &crc.to_le_bytes());
    }

    let Some(rest) = bytes.get(start + 8..start + 48) else {
        return;
    };
    let crc = crc32c::crc32c_append(prefix_crc, rest);
    overwrite(bytes, start + 4, &crc.to_le_bytes());
}

fn entry(index: u64, term: u64, len: usize) -> Entry {
    Entry {
        index,
        term,
        kind: EntryKind::Normal,
        data: Bytes::from(vec![(index % 251) as u8; len]),
    }
}

/// Returns four logs: empty, three frames and a marker, several segments, and several with the first ones released.
fn logs() -> &'static [LogImage] {
    static LOGS: OnceLock<Vec<LogImage>> = OnceLock::new();
    LOGS.get_or_init(|| {
        vec![
            written(0, 0, false),
            written(3, 100, false),
            written(30, 3000, false),
            written(30, 3000, true),
            written(12, 9000, false),
        ]
    })
}

fn written(count: u64, len: usize, release: bool) -> LogImage {
    let disk = MemDisk::new();
    let options = RaftLogOptions {
        segment_bytes: SEGMENT_BYTES,
        seed: 7,
        applied: None,
        base: None,
    };
    let (mut log, _) = RaftLog::open(Arc::new(disk.clone()), options).expect("an empty disk");
    let mut entries = BTreeMap::new();

    for index in 1..=count {
        let term = 1 + index / 10;
        let new = entry(index, term, len);
        entries.insert(index, new.clone());
        let batch = LogBatch {
            number: 0,
            entries: vec![new],
            hard_state: (index % 4 == 0).then_some(HardState {
                term,
                vote: 1,
                commit: index,
            }),
        };
        log.append(&[batch]).expect("in-memory I/O");

        // Entries of more than one block are compressed from here on.
        if index == 2 {
            log.follow_format(RecordFormat::Packed);
        }
    }

    if release {
        log.release(count / 2);
        log.recycler().run(true).expect("in-memory I/O");
    }

    log.write_sync_marker().expect("in-memory I/O");
    LogImage {
        files: disk.dump(),
        entries,
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let mut seeds: Vec<Vec<u8>> = (0..4).map(|log| vec![log, 255]).collect();
    for log in 1..4 {
        for kind in 0..9 {
            // A change to the middle of the second block, and one to the second file.
            seeds.push(vec![log, 0, 0, kind, 0, 0x00, 0x10, 0x40, 0, 0]);
            seeds.push(vec![log, 255, 0, kind, 1, 0x00, 0x20, 0x40, 0, 9]);
        }

        // A body that starts with a reset record, and a gap in the sequence numbers.
        let mut body = vec![log, 255, FORGE_FRAME, 0, 0, 0, 48];
        put_piece(
            &mut body,
            &[2, 9, 0, 0, 0, 0, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0],
        );
        seeds.push(body);

        let mut sequence = vec![log, 255, FORGE_FRAME, 0, 1, 0, 8];
        put_piece(&mut sequence, &[9]);
        seeds.push(sequence);
        let mut length = vec![log, 255, FORGE_FRAME, 0, 0, 0, 16];
        put_piece(&mut length, &[0xff; 4]);
        seeds.push(length);

        // The first frame has the largest sequence number, or the largest index and then an invalid record.
        for (offset, length) in [(8, 8), (32, 17)] {
            let mut largest = vec![log, 255, FORGE_FRAME, 0, 0, 0, offset];
            put_piece(&mut largest, &vec![0xff; length]);
            seeds.push(largest);
        }

        let mut header = vec![log, 255, FORGE_HEADER, 0, 0, 0, 16];
        put_piece(&mut header, &[0xff; 8]);
        seeds.push(header);
    }

    seeds
}
