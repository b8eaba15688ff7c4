//! Tests of watchers under a budget: they stay within it, and receive the same events as without one.

use std::sync::Arc;

use bytes::Bytes;
use kvorum_proto::etcdserverpb as pb;
use kvorum_proto::mvccpb::Event;
use kvorum_test_support::{Rng, seeds};
use pb::watch_request::RequestUnion;
use prost::Message as _;

use super::Fixture;
use crate::buffers::{BufferAccount, BufferBudget};
use crate::types::Term;
use crate::watch::{EventBatch, StreamId};

const KIB: usize = 1024;
const FRAGMENT_BYTES: usize = 20 * KIB;

/// Client side of a stream.
struct Reader {
    stream: StreamId,
    incomplete: Vec<u8>,
    responses: Vec<pb::WatchResponse>,
}

impl Reader {
    /// Reads one frame. Returns `false` if there is none.
    fn read(&mut self, fixture: &mut Fixture) -> bool {
        let Some(frame) = fixture.hub.take_response(self.stream) else {
            return false;
        };

        assert_eq!(frame.head.is_empty(), !self.incomplete.is_empty());
        self.incomplete.extend([frame.head, frame.body].concat());
        if frame.rest_bytes == 0 {
            let message = Bytes::from(std::mem::take(&mut self.incomplete));
            (self.responses).push(pb::WatchResponse::decode(message).expect("a response"));
        }
        true
    }

    fn read_all(&mut self, fixture: &mut Fixture) {
        fixture.catch_up();
        while self.read(fixture) {
            fixture.catch_up();
        }
    }

    /// Returns the events of a watcher. Checks that only fragments split a revision, and that nothing comes between them.
    fn events(&self, watch_id: i64) -> Vec<Event> {
        let revision = |event: &Event| event.kv.as_ref().map(|kv| kv.mod_revision);
        for pair in self.responses.windows(2) {
            assert!(!pair[0].fragment || pair[0].watch_id == pair[1].watch_id);
        }

        let own = self.responses.iter().filter(|r| r.watch_id == watch_id);
        let own = Vec::from_iter(own.filter(|r| !r.events.is_empty()));
        for pair in own.windows(2) {
            let is_split =
                pair[0].events.last().map(revision) == Some(revision(&pair[1].events[0]));
            assert_eq!(pair[0].fragment, is_split);
        }
        own.into_iter().flat_map(|r| r.events.clone()).collect()
    }
}

impl Fixture {
    fn reader(
        &mut self,
        account: &Arc<BufferAccount>,
        watches: &[pb::WatchCreateRequest],
    ) -> Reader {
        self.stream = self.hub.open_stream(FRAGMENT_BYTES);
        self.hub.set_account(self.stream, account);
        for watch in watches {
            self.request(RequestUnion::CreateRequest(watch.clone()));
        }

        Reader {
            stream: self.stream,
            incomplete: Vec::new(),
            responses: Vec::new(),
        }
    }

    /// Puts keys in one revision, or deletes them if there is no value.
    fn write(&mut self, keys: impl Iterator<Item = usize>, value: Option<&[u8]>) {
        let first = self.store.current() + 1;
        let mut write = self.store.begin();
        for key in keys.map(|number| format!("{number:05}")) {
            match value {
                Some(value) => self.store.put(&mut write, key.as_bytes(), value, 0),
                None => self.store.delete(&mut write, key.as_bytes()),
            };
        }
        self.store.commit(&write);

        self.publish(&EventBatch {
            first,
            last: self.store.current(),
            term: Term(1),
            events: write.events,
        });
    }
}

fn watch_from(watch_id: i64, first_key: usize) -> pb::WatchCreateRequest {
    pb::WatchCreateRequest {
        key: format!("{first_key:05}").into(),
        range_end: "a".into(),
        prev_kv: true,
        watch_id,
        ..Default::default()
    }
}

#[test]
fn any_budget_delivers_the_same_events() {
    for seed in seeds(20) {
        let mut rng = Rng::with_seed(seed);
        let mut fixture = Fixture::new();
        let watches = [1, 2, 3].map(|watch_id| pb::WatchCreateRequest {
            prev_kv: rng.bool(),
            fragment: rng.bool(),
            ..watch_from(watch_id, rng.usize(..3) * 700)
        });

        let budget = BufferBudget::new([0, 40, 400, 4000][rng.usize(..4)] * KIB);
        let accounts = [budget.account(), budget.account()];
        let mut readers = [0, 0, 1].map(|client| fixture.reader(&accounts[client], &watches));
        let mut unlimited = fixture.reader(&BufferAccount::unlimited(), &watches);

        for _ in 0..12 {
            let (count, bytes) = [(1, 10), (3, 9000), (200, 300), (1500, 1)][rng.usize(..4)];
            let (first, value) = (rng.usize(..3) * 700, vec![rng.u8(..); bytes]);
            fixture.write(first..first + count, (rng.usize(..3) > 0).then_some(&value));
            unlimited.read_all(&mut fixture);

            for _ in 0..rng.usize(..40) {
                readers[rng.usize(..3)].read(&mut fixture);
                let synced = fixture.hub.sync_watchers(&fixture.store);
                synced.expect("no storage errors");
            }
        }

        for reader in &mut readers {
            reader.read_all(&mut fixture);
            for watch_id in 1..=3 {
                let is_same = reader.events(watch_id) == unlimited.events(watch_id);
                assert!(is_same, "seed {seed}, watcher {watch_id}");
            }
        }
        assert_eq!(budget.used_bytes(), 0, "seed {seed}");
    }
}

#[test]
fn stalled_watchers_hold_only_their_share_and_delay_no_other() {
    let mut fixture = Fixture::new();
    fixture.write(0..100, Some(&[7; 20 * KIB]));

    let budget = BufferBudget::new(1200 * KIB);
    let (faulty, other) = (budget.account(), budget.account());
    let stalled =
        Vec::from_iter((0..40).map(|first| fixture.reader(&faulty, &[watch_from(1, first)])));
    let reading = [faulty, other].map(|account| fixture.reader(&account, &[watch_from(1, 0)]));
    fixture.write(0..100, None);
    fixture.catch_up();
    assert!(budget.used_bytes() > 400 * KIB);

    // The first one belongs to the same client as the stalled ones.
    let expected = [100, 100].into_iter().chain((61..=100).rev());
    for (mut reader, count) in reading.into_iter().chain(stalled).zip(expected) {
        reader.read_all(&mut fixture);
        let events = reader.events(1);
        assert_eq!(
            events.iter().flat_map(|event| &event.prev_kv).count(),
            count
        );
    }
    assert!(budget.take_peak_bytes() <= 1200 * KIB);
}

#[test]
fn watchers_of_one_client_pay_once_for_shared_events() {
    let mut fixture = Fixture::new();
    let budget = BufferBudget::new(1200 * KIB);
    let account = budget.account();
    for _ in 0..50 {
        fixture.reader(&account, &[watch_from(1, 0)]);
    }

    fixture.write(0..1, Some(&[7; 400 * KIB]));
    assert_eq!(fixture.hub.unsynced(), 0);
    assert_eq!(budget.used_bytes() / KIB, 400);
}

#[test]
fn compaction_never_shortens_a_revision_unnoticed() {
    for (frames_read, later_revisions) in [(0, 0), (0, 1), (3, 0), (3, 1)] {
        let mut fixture = Fixture::new();
        fixture.write(0..10, Some(&[7; 4 * KIB]));
        let mut reader = fixture.reader(&BufferBudget::new(0).account(), &[watch_from(1, 0)]);
        fixture.write(0..10, None);

        // This starts the transfer, and measures it. No piece fits until the client has read the first response.
        let synced = fixture.hub.sync_watchers(&fixture.store);
        synced.expect("no storage errors");
        fixture.request(RequestUnion::ProgressRequest(pb::WatchProgressRequest {}));
        for _ in 0..frames_read {
            fixture.catch_up();
            reader.read(&mut fixture);
        }

        fixture.write(0..later_revisions, Some(b""));
        fixture.store.schedule_compaction(fixture.store.current());
        reader.read_all(&mut fixture);

        let is_canceled = (reader.responses.get(1)).is_some_and(|next| next.compact_revision > 0);
        let outcome = (
            fixture.hub.is_interrupted(reader.stream),
            is_canceled,
            reader.events(1).len(),
        );
        let expected = match (frames_read, later_revisions) {
            (0, 0) => (false, false, 10),
            (0, _) => (false, true, 0),
            _ => (true, false, 0),
        };
        assert_eq!(outcome, expected, "{frames_read}, {later_revisions}");
    }
}
