//! Snapshots between members: complete transfer, rejection of corrupt chunks, and crashes at any point.

mod corruption;
mod crash;

use std::sync::Arc;

use bytes::Bytes;
use kvorum_core::backend::{FlushMetadata, MetadataWrite, Record, RecoveredState};
use kvorum_core::types::{Index, LeaseId, Revision, Term};

use super::{CHUNK_BYTES, SnapshotReader, SnapshotWriter, StagedDatabase};
use crate::disk::{Disk, MemDisk};
use crate::state_store::{StateStore, StateStoreOptions};

const OPTIONS: StateStoreOptions = StateStoreOptions {
    cache_bytes: 4 << 20,
};

fn open(disk: &MemDisk) -> (Arc<StateStore>, RecoveredState) {
    let (store, restored) = StateStore::open(Arc::new(disk.clone()), OPTIONS).expect("open");
    (Arc::new(store), restored)
}

fn record(main: i64, len: usize) -> Record {
    Record {
        revision: Revision { main, sub: 1 },
        tombstone: main % 5 == 0,
        kv: Bytes::from(vec![(main % 251) as u8; len]),
        stamp: Bytes::from_static(b"stamp"),
    }
}

fn metadata(applied: u64, writes: Vec<MetadataWrite>) -> FlushMetadata {
    FlushMetadata {
        applied: Index(applied),
        term: Term(3),
        writes,
    }
}

/// Returns a store with records, leases and metadata, applied up to index 50.
fn store_with(records: i64, len: usize) -> (MemDisk, Arc<StateStore>) {
    let disk = MemDisk::new();
    let (store, _) = open(&disk);
    let mut writes: Vec<MetadataWrite> = (-3..20)
        .map(|id| MetadataWrite::LeasePut(LeaseId(id), Bytes::from(vec![id as u8; 30])))
        .collect();
    writes.push(MetadataWrite::MetaPut(
        "conf_state".into(),
        Bytes::from_static(b"voters"),
    ));
    writes.push(MetadataWrite::MetaPut("session/7".into(), Bytes::new()));

    let records = (2..2 + records).map(|main| record(main, len));
    store.flush(records, &metadata(50, writes)).expect("flush");
    (disk, store)
}

fn chunks(reader: &mut SnapshotReader) -> Vec<Bytes> {
    std::iter::from_fn(|| reader.next_chunk().expect("read")).collect()
}

fn stage(disk: &MemDisk, chunks: &[Bytes]) -> StagedDatabase {
    let mut writer = SnapshotWriter::new(Arc::new(disk.clone())).expect("writer");
    let (last, before) = chunks.split_last().expect("chunks");
    for chunk in before {
        assert!(!writer.write_chunk(chunk).expect("write chunk"));
    }
    assert!(writer.write_chunk(last).expect("write chunk"));
    writer.finish().expect("finish")
}

/// Returns the whole content of a store.
fn content(store: &StateStore) -> (RecoveredState, Vec<Record>) {
    let view = store.view().expect("view");
    let mut records = Vec::new();
    view.records(|record| {
        records.push(record.to_record());
        Ok(())
    })
    .expect("scan");
    (view.tables().expect("tables"), records)
}

fn same(a: &(RecoveredState, Vec<Record>), b: &(RecoveredState, Vec<Record>)) -> bool {
    a.1 == b.1
        && (a.0.applied, a.0.term, &a.0.leases, &a.0.meta)
            == (b.0.applied, b.0.term, &b.0.leases, &b.0.meta)
}

fn incoming(disk: &MemDisk) -> Vec<String> {
    let mut names = disk.list().expect("list");
    names.retain(|name| crate::state_store::is_incoming(name));
    names
}

#[test]
fn transfers_point_in_time_state() {
    let (_, sender) = store_with(3000, 700);
    let mut reader = SnapshotReader::new(sender.clone(), 9).expect("reader");
    let expected = content(&sender);
    assert_eq!(reader.header().conf_state, Bytes::from_static(b"voters"));

    let mut sent = vec![reader.next_chunk().expect("read").expect("the head")];
    // Writes and compactions continue.
    let more = (5000..5400).map(|main| record(main, 900));
    let writes = vec![MetadataWrite::LeaseDelete(LeaseId(3))];
    sender.flush(more, &metadata(60, writes)).expect("flush");

    let removed: Vec<Revision> = (2..2000).map(|main| record(main, 0).revision).collect();
    sender.remove(&removed).expect("remove");
    sender
        .flush(std::iter::empty(), &metadata(61, Vec::new()))
        .expect("flush");
    sent.extend(chunks(&mut reader));
    assert!(sent.len() > 8, "{} chunks", sent.len());
    assert!(sent.iter().all(|c| c.len() < CHUNK_BYTES + 1000));

    let disk = MemDisk::new();
    let (receiver, _) = open(&disk);
    receiver
        .flush((2..9).map(|m| record(m, 3)), &metadata(7, Vec::new()))
        .expect("flush");

    let old = receiver.view().expect("view");
    let restored = receiver.install(stage(&disk, &sent)).expect("install");
    assert_eq!(restored.applied, Index(50));
    assert_eq!(receiver.base().expect("base"), Some((Index(50), Term(3))));
    assert!(same(&content(&receiver), &expected));

    // Readers that started before see the old state.
    assert_eq!(old.record_count().expect("count"), 7);
    let ops = disk.ops();
    drop(old);
    assert_eq!(
        disk.ops(),
        ops,
        "nothing more is written to a file that was replaced"
    );

    receiver.clear_base(Index(50)).expect("write");
    receiver
        .flush([record(9000, 5)].into_iter(), &metadata(51, Vec::new()))
        .expect("the store is usable");

    let (again, _) = open(&disk.crash(3));
    assert_eq!(content(&again).1.len(), expected.1.len() + 1);
    assert!(incoming(&disk).is_empty());
}

#[test]
fn transfers_empty_state() {
    let (sender, _) = open(&MemDisk::new());
    let sent = chunks(&mut SnapshotReader::new(sender, 1).expect("reader"));
    assert_eq!(sent.len(), 2);
    let disk = MemDisk::new();
    let (receiver, _) = open(&disk);
    receiver.install(stage(&disk, &sent)).expect("install");
    assert!(content(&receiver).1.is_empty());
}

#[test]
fn resumes_at_any_chunk() {
    let (_, sender) = store_with(2000, 700);
    let mut reader = SnapshotReader::new(sender.clone(), 9).expect("reader");
    let all_chunks = chunks(&mut reader);
    for at in 0..all_chunks.len() {
        assert!(reader.resume(at as u64));
        assert_eq!(reader.number(), at as u64);
        assert_eq!(chunks(&mut reader), all_chunks[at..], "from {at}");
    }

    assert!(!reader.resume(all_chunks.len() as u64 + 1));
    let mut again = SnapshotReader::new(sender, 9).expect("reader");
    assert!(!again.resume(1), "chunk 1 was not produced yet");
    assert!(again.resume(0));
}

#[test]
fn aborted_snapshot_leaves_no_files() {
    let (_, sender) = store_with(100, 700);
    let sent = chunks(&mut SnapshotReader::new(sender, 9).expect("reader"));
    let disk = MemDisk::new();
    let mut writer = SnapshotWriter::new(Arc::new(disk.clone())).expect("writer");
    writer.write_chunk(&sent[0]).expect("write chunk");
    assert_eq!(incoming(&disk).len(), 1);

    drop(writer);
    assert!(incoming(&disk).is_empty());
    let mut writer = SnapshotWriter::new(Arc::new(disk.clone())).expect("writer");
    writer.write_chunk(&sent[0]).expect("write chunk");
    writer.finish().map(drop).expect_err("incomplete snapshot");
    drop(stage(&disk, &sent));
    assert!(incoming(&disk).is_empty());
}

#[test]
fn rejects_snapshot_below_applied_index() {
    let (_, sender) = store_with(100, 700);
    let sent = chunks(&mut SnapshotReader::new(sender, 9).expect("reader"));
    let disk = MemDisk::new();
    let (receiver, _) = open(&disk);
    receiver
        .flush((2..9).map(|m| record(m, 3)), &metadata(51, Vec::new()))
        .expect("flush");
    receiver
        .install(stage(&disk, &sent))
        .expect_err("51 is applied");
    assert_eq!(content(&receiver).1.len(), 7);
    assert!(incoming(&disk).is_empty());
}

#[test]
fn snapshot_types_are_send() {
    fn assert_send<T: Send + 'static>() {}
    assert_send::<SnapshotReader>();
    assert_send::<SnapshotWriter>();
    assert_send::<StagedDatabase>();
}
