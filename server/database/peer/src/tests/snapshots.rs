//! Snapshot transfer tests: complete, resumed and aborted transfers.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use kvorum_core::MemberId;
use kvorum_proto::kvorumpb::RaftMessage;
use tower::BoxError;

use super::super::{PeerEvent, SnapshotChunks, SnapshotSink, SnapshotStaging, Staged};
use super::harness::{FaultyProxy, TestMember, TestMemberConfig, eventually, staged};

/// Chunks that contain their own number. Counts how many were produced.
struct NumberedChunks {
    count: u64,
    next: u64,
    produced: Arc<AtomicU64>,
}

const CHUNK_BYTES: usize = 64 << 10;

fn chunk(number: u64) -> Vec<u8> {
    number.to_be_bytes().repeat(CHUNK_BYTES / 8)
}

impl SnapshotChunks for NumberedChunks {
    fn next_chunk(&mut self) -> Result<Option<Bytes>, BoxError> {
        if self.next == self.count {
            return Ok(None);
        }
        self.produced.fetch_add(1, Ordering::SeqCst);
        self.next += 1;
        Ok(Some(chunk(self.next - 1).into()))
    }

    fn resume(&mut self, number: u64) -> bool {
        self.next = number;
        number <= self.count
    }
}

/// In-memory staging area.
#[derive(Clone, Default)]
struct MemoryStaging {
    started: Arc<AtomicU64>,
    written: Arc<AtomicU64>,
    /// Number of the chunk at which the storage is full; 0 for unlimited.
    full_at: u64,
    /// Writes block while a test holds this lock.
    gate: Arc<Mutex<()>>,
}

struct MemorySink {
    storage: MemoryStaging,
    content: Vec<Vec<u8>>,
}

impl MemoryStaging {
    fn staging(self) -> SnapshotStaging {
        Arc::new(move || {
            self.started.fetch_add(1, Ordering::SeqCst);
            Ok(Box::new(MemorySink {
                storage: self.clone(),
                content: Vec::new(),
            }))
        })
    }
}

impl SnapshotSink for MemorySink {
    fn next_chunk_number(&self) -> u64 {
        self.content.len() as u64
    }

    fn write(&mut self, chunk: &[u8]) -> Result<(), BoxError> {
        drop(self.storage.gate.lock().expect("not poisoned"));
        if self.storage.full_at != 0 && self.next_chunk_number() >= self.storage.full_at {
            return Err("storage is full".into());
        }
        self.content.push(chunk.to_vec());
        self.storage.written.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    fn finish(self: Box<Self>) -> Result<Staged, BoxError> {
        Ok(Box::new(self.content))
    }
}

struct Fixture {
    sender: TestMember,
    receiver: TestMember,
    proxy: FaultyProxy,
    storage: MemoryStaging,
    produced: Arc<AtomicU64>,
}

impl Fixture {
    fn new(storage: MemoryStaging) -> Self {
        let mut config = TestMemberConfig::new(2);
        config.staging = storage.clone().staging();
        let sender = TestMemberConfig::new(1).start();
        let receiver = config.without_reported_url().start();
        let proxy = FaultyProxy::new(receiver.address);
        sender.set_members(&[(2, proxy.url())]);
        receiver.set_members(&[(1, sender.url())]);
        sender.wait_connected(2);

        Self {
            sender,
            receiver,
            proxy,
            storage,
            produced: Arc::default(),
        }
    }

    fn send(&self, count: u64) {
        send(&self.sender, count, &self.produced);
    }

    fn arrived(&self) -> (RaftMessage, Vec<Vec<u8>>) {
        self.receiver.wait("the snapshot", |event| match event {
            PeerEvent::SnapshotArrived {
                raft, staged: s, ..
            } => Some((*raft, staged(s))),
            _ => None,
        })
    }
}

fn send(from: &TestMember, count: u64, produced: &Arc<AtomicU64>) {
    let chunks = NumberedChunks {
        count,
        next: 0,
        produced: produced.clone(),
    };
    let raft = RaftMessage {
        term: 5,
        ..RaftMessage::default()
    };
    from.peers
        .send_snapshot(MemberId(2), raft, Box::new(chunks));
}

fn sent(by: &TestMember) -> bool {
    by.wait("the transfer result", |event| match event {
        PeerEvent::SnapshotSent { ok, .. } => Some(ok),
        _ => None,
    })
}

#[test]
fn transfers_complete_snapshot() {
    let fixture = Fixture::new(MemoryStaging::default());
    for count in [0, 1, 100] {
        fixture.send(count);
        let (raft, content) = fixture.arrived();
        assert_eq!(raft.term, 5);
        let all: Vec<_> = (0..count).map(chunk).collect();
        assert!(content == all, "{count} chunks");
        assert!(sent(&fixture.sender));
    }

    for member in [&fixture.sender, &fixture.receiver] {
        let transfers = member.peers.statuses().remove(0).snapshots;
        assert_eq!((transfers.completed, transfers.failed), (3, 0));
        assert!(transfers.advanced.is_some());
    }
}

#[test]
fn resumes_interrupted_transfer() {
    let fixture = Fixture::new(MemoryStaging::default());
    let count = 400;
    fixture.send(count);
    for part in 1..=3 {
        eventually("some chunks have arrived", || {
            fixture.storage.written.load(Ordering::SeqCst) >= part * 60
        });
        fixture.proxy.cut();
    }

    let (_, content) = fixture.arrived();
    assert!(content == (0..count).map(chunk).collect::<Vec<_>>());
    assert!(sent(&fixture.sender));
    assert_eq!(fixture.storage.started.load(Ordering::SeqCst), 1);

    let produced = fixture.produced.load(Ordering::SeqCst);
    // Each cut loses at most the chunks in flight.
    assert!(
        produced <= count + 3 * (crate::snapshot::WINDOW + 1),
        "{produced} chunks were produced for {count}"
    );
}

#[test]
fn aborts_when_receiver_is_full() {
    let fixture = Fixture::new(MemoryStaging {
        full_at: 3,
        ..MemoryStaging::default()
    });
    fixture.send(10);
    assert!(!sent(&fixture.sender));
    fixture.receiver.wait("the receiver gives up", |event| {
        matches!(event, PeerEvent::SnapshotAborted { .. }).then_some(())
    });

    // Both ends know the cause.
    for member in [&fixture.sender, &fixture.receiver] {
        let transfers = member.peers.statuses().remove(0).snapshots;
        assert!(transfers.completed == 0 && transfers.failed > 0);
        assert_eq!(transfers.last_error.as_deref(), Some("storage is full"));
    }
}

#[test]
fn second_sender_waits_for_first() {
    let fixture = Fixture::new(MemoryStaging::default());
    let other = TestMemberConfig::new(3).start();
    other.set_members(&[(2, fixture.receiver.url())]);
    other.wait_connected(2);

    let gate = fixture.storage.gate.lock().expect("not poisoned");
    fixture.send(20);
    eventually("the first transfer has started", || {
        fixture.storage.started.load(Ordering::SeqCst) == 1
    });
    send(&other, 30, &fixture.produced);
    std::thread::sleep(std::time::Duration::from_millis(100));
    drop(gate);
    assert_eq!(fixture.arrived().1.len(), 20);
    assert_eq!(fixture.arrived().1.len(), 30);
    assert!(sent(&fixture.sender) && sent(&other));
}

#[test]
fn aborts_when_peer_is_down() {
    let fixture = Fixture::new(MemoryStaging::default());
    let gate = fixture.storage.gate.lock().expect("not poisoned");
    fixture.send(100);
    eventually("the transfer has started", || {
        fixture.storage.started.load(Ordering::SeqCst) == 1
    });
    fixture.proxy.set_down(true);
    fixture.proxy.cut();
    drop(gate);
    assert!(!sent(&fixture.sender));
    assert!(fixture.proxy.passed().iter().any(|bytes| !bytes.is_empty()));
}

#[test]
fn delivers_messages_during_transfer() {
    let fixture = Fixture::new(MemoryStaging::default());
    let gate = fixture.storage.gate.lock().expect("not poisoned");
    fixture.send(50);
    let mut next = 0;
    for channel in [
        kvorum_core::replica::PeerChannel::Control,
        kvorum_core::replica::PeerChannel::Append,
    ] {
        fixture
            .sender
            .send_until_received(&fixture.receiver, channel, &mut next);
    }

    drop(gate);
    assert_eq!(fixture.arrived().1.len(), 50);
}
