//! Chunks that were flipped, truncated, extended, reordered, repeated, mixed or forged.

use std::sync::Arc;

use bytes::Bytes;

use super::super::{SnapshotChunkError, SnapshotReader, SnapshotWriter};
use super::{chunks, content, incoming, open, same, stage, store_with};
use crate::disk::{Disk, MemDisk, OpenMode};

/// Recomputes the checksum of a chunk.
fn seal(chunk: &mut [u8]) {
    let crc = crc32c::crc32c(&chunk[8..]);
    chunk[4..8].copy_from_slice(&crc.to_le_bytes());
}

fn sent(records: i64) -> Vec<Bytes> {
    let (_, sender) = store_with(records, 300);
    chunks(&mut SnapshotReader::new(sender, 9).expect("reader"))
}

#[test]
fn rejects_corrupt_chunk_and_accepts_retry() {
    let sent = sent(6);
    let disk = MemDisk::new();
    let mut writer = SnapshotWriter::new(Arc::new(disk.clone())).expect("writer");
    let assert_rejected = |writer: &mut SnapshotWriter, bytes: &[u8], reason: &str| {
        let expected = writer.next_chunk_number();
        match writer.write_chunk(bytes) {
            Err(SnapshotChunkError::Chunk {
                expected: number, ..
            }) => assert_eq!(number, expected, "{reason}"),
            other => panic!("{reason}: {other:?}"),
        }
    };

    for (number, chunk) in sent.iter().enumerate() {
        for at in 0..chunk.len() {
            let mut flipped = chunk.to_vec();
            flipped[at] ^= 1 << (at % 8);
            assert_rejected(&mut writer, &flipped, &format!("byte {at} of {number}"));
            assert_rejected(&mut writer, &chunk[..at], &format!("{number} cut at {at}"));
        }

        for more in [1, 100, 5000] {
            let mut longer = chunk.to_vec();
            longer.resize(chunk.len() + more, 0);
            assert_rejected(&mut writer, &longer, "longer");
        }

        for (other, chunk) in sent.iter().enumerate() {
            if other != number {
                assert_rejected(&mut writer, chunk, "out of order");
            }
        }

        writer.write_chunk(chunk).expect("valid chunk");
    }

    assert_rejected(&mut writer, &sent[0], "after the last chunk");
    let (receiver, _) = open(&disk);

    // Opening removed the staged file, like a start after a crash, so stage it again.
    drop(writer);
    receiver.install(stage(&disk, &sent)).expect("install");
    assert_eq!(content(&receiver).1.len(), 6);
}

#[test]
fn rejects_chunk_of_other_snapshot() {
    let (_, sender) = store_with(2000, 300);
    let one = chunks(&mut SnapshotReader::new(sender.clone(), 1).expect("reader"));
    let two = chunks(&mut SnapshotReader::new(sender, 2).expect("reader"));
    let mut writer = SnapshotWriter::new(Arc::new(MemDisk::new())).expect("writer");
    writer.write_chunk(&one[0]).expect("write chunk");

    let error = writer
        .write_chunk(&two[1])
        .expect_err("another id")
        .to_string();
    assert!(error.contains("another snapshot"), "{error}");
    writer.write_chunk(&one[1]).expect("matching ID");
}

/// Defects that a checksum cannot show: a faulty sender, or bytes that changed before the checksum was computed.
#[test]
#[ignore = "slow tier: long"]
fn inconsistent_snapshot_never_completes() {
    let sent = sent(6);
    let mut accepted = 0;
    for number in 0..sent.len() {
        for at in 16..sent[number].len() {
            let mut writer = SnapshotWriter::new(Arc::new(MemDisk::new())).expect("writer");
            let mut all = sent.clone();
            let mut forged = all[number].to_vec();
            forged[at] ^= 1 << (at % 8);
            seal(&mut forged);
            all[number] = forged.into();

            let result = all.iter().try_for_each(|c| writer.write_chunk(c).map(drop));
            accepted += u32::from(result.is_ok());
            assert!(result.is_err(), "byte {at} of chunk {number}");
            assert!(!writer.is_complete());
            writer
                .finish()
                .map(drop)
                .expect_err("inconsistent snapshot");
        }
    }

    assert_eq!(accepted, 0);
}

#[test]
fn rejects_newer_format() {
    let sent = sent(6);
    let mut newer = sent[0].to_vec();
    newer[25] = 7;
    seal(&mut newer);
    let mut writer = SnapshotWriter::new(Arc::new(MemDisk::new())).expect("writer");
    let error = writer.write_chunk(&newer).expect_err("newer").to_string();
    assert!(error.contains("format 7, this build supports 1"), "{error}");
}

#[test]
fn sender_detects_corrupt_row() {
    let (disk, sender) = store_with(50, 9000);
    drop(sender);
    let file = disk.open("state.redb", OpenMode::Existing).expect("open");
    let mut bytes = vec![0; file.len().expect("length") as usize];
    file.read_at(0, &mut bytes).expect("read");

    let at = bytes
        .windows(9000)
        .position(|w| w == [30; 9000])
        .expect("the value is in the file") as u64;
    disk.flip_bit("state.redb", at + 4000, 1).expect("flip");
    let (sender, _) = open(&disk);
    let mut reader = SnapshotReader::new(sender, 1).expect("reader");
    let error = loop {
        match reader.next_chunk() {
            Ok(chunk) => assert!(chunk.is_some(), "the corrupt row was sent"),
            Err(error) => break error.to_string(),
        }
    };
    assert!(error.contains("revision 30.1"), "{error}");
}

#[test]
#[ignore = "slow tier: long"]
fn disk_error_fails_only_snapshot() {
    let sent = sent(9000);
    let disk = MemDisk::new();
    let (receiver, _) = open(&disk);
    let before = content(&receiver);
    let mut failures = 0;

    for n in 0..60 {
        for full in [true, false] {
            if full {
                disk.fill_at_write(n);
            } else {
                disk.fail_sync_at(n);
            }

            let staged = SnapshotWriter::new(Arc::new(disk.clone()))
                .map_err(SnapshotChunkError::from)
                .and_then(|mut writer| {
                    sent.iter()
                        .try_for_each(|c| writer.write_chunk(c).map(drop))?;
                    writer.finish()
                });
            failures += u32::from(staged.is_err());
            drop(staged);
            disk.clear_faults();
            assert!(incoming(&disk).is_empty(), "n {n} full {full}");
            assert!(same(&content(&receiver), &before));
        }
    }

    assert!(failures > 60, "{failures}");
    receiver.install(stage(&disk, &sent)).expect("install");
}
