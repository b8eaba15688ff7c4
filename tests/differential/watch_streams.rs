//! Watch stream on both servers, and the comparison of the received responses.
//!
//! The API specifies the order of responses to requests, the order of events for each watcher, and that a revision is
//! not split unless the client allows it. It does not specify how many revisions a response contains, nor its time. So
//! events are compared as one list per watcher, and the grouping is checked on each server separately.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use kvorum_oracle::model::{Model, WatchStream};
use kvorum_proto::{etcdserverpb as pb, mvccpb::Event};
use prost::Message;
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{
    server_pair::{ServerPair, TestedServer},
    wire::{Duplex, Head, Reply},
};

const PATH: &str = "/etcdserverpb.Watch/Watch";

/// Time after which an expected response of etcd counts as missing.
const ETCD_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum time by which a response of kvorum may be later than etcd's.
const KVORUM_MAX_LAG: Duration = Duration::from_secs(3);

/// Responses from one server since the last comparison.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct WatchLog {
    /// Responses without events, in their order.
    pub(crate) control: Vec<pb::WatchResponse>,
    /// Events by watcher, in their order.
    pub(crate) events: BTreeMap<i64, Vec<Event>>,
    pub(crate) end: Option<Reply>,
}

/// One side of a stream.
struct WatchSide {
    duplex: Duplex,
    log: WatchLog,
    term: u64,
    /// Number of repeated progress requests that may still get a response.
    repeated: usize,
    /// True from a progress request until its response is collected. At other times, any such response is a late one.
    awaits_progress: bool,
    /// For each watcher, the latest revision received and whether more fragments of it may follow.
    latest: BTreeMap<i64, (i64, bool)>,
}

impl WatchSide {
    async fn open(side: &TestedServer) -> Self {
        Self {
            duplex: side.connection.stream(&Head::grpc(PATH)).await,
            log: WatchLog::default(),
            term: side.term,
            repeated: 0,
            awaits_progress: false,
            latest: BTreeMap::new(),
        }
    }

    /// Records all responses received so far.
    fn drain(&mut self) -> Result<(), String> {
        let (messages, end) = self.duplex.inbox.take();
        for message in messages {
            let response = pb::WatchResponse::decode(message.clone())
                .map_err(|error| format!("invalid watch response: {error}"))?;
            if response.encoded_len() != message.len() {
                return Err(format!("unknown field: {message:?}"));
            }
            self.record(response)?;
        }

        self.log.end = end;
        Ok(())
    }

    fn record(&mut self, mut response: pb::WatchResponse) -> Result<(), String> {
        let header = response.header.as_mut().ok_or("no header")?;
        if header.raft_term != self.term {
            return Err(format!(
                "got term {}, expected {}",
                header.raft_term, self.term
            ));
        }

        header.raft_term = 1;
        if response.created || response.canceled || response.events.is_empty() {
            if response.created {
                self.latest.remove(&response.watch_id);
            }
            self.log.control.push(response);
            return Ok(());
        }

        self.check_grouping(&response)?;
        let events = self.log.events.entry(response.watch_id).or_default();
        events.extend(response.events);
        Ok(())
    }

    fn check_grouping(&mut self, response: &pb::WatchResponse) -> Result<(), String> {
        let revisions = response.events.iter().map(revision_of);
        let first = revisions.clone().next();
        let last = revisions.max().unwrap_or(0);
        let at = response.header.as_ref().map_or(0, |header| header.revision);
        if at < last {
            return Err(format!("header at {at}, events up to {last}"));
        }

        let before = self
            .latest
            .insert(response.watch_id, (last, response.fragment));
        match (before, first) {
            (Some((latest, false)), Some(first)) if first <= latest => Err(format!(
                "watcher {}: revision {first} after {latest}",
                response.watch_id
            )),
            _ => Ok(()),
        }
    }

    /// Discards late responses to repeated progress requests.
    fn discard_repeated(&mut self, due: usize) {
        while self.repeated > 0 && self.log.control.len() > due {
            let Some(late) = self.log.control.iter().position(is_progress) else {
                return;
            };
            self.log.control.remove(late);
            self.repeated -= 1;
        }
    }

    /// Returns the number of responses without events, except late ones, which must not stand in for an expected one.
    fn control_count(&self) -> usize {
        let progress = self
            .log
            .control
            .iter()
            .filter(|response| is_progress(response));
        let late = if self.awaits_progress {
            0
        } else {
            progress.count().min(self.repeated)
        };
        self.log.control.len() - late
    }

    fn has(&self, control: usize, events: &BTreeMap<i64, usize>) -> bool {
        let received = |id| self.log.events.get(id).map_or(0, Vec::len);
        let all = events.iter().all(|(id, due)| received(id) >= *due);
        self.log.end.is_some() || (all && self.control_count() >= control)
    }

    async fn wait(
        &mut self,
        deadline: Instant,
        done: impl Fn(&Self) -> bool,
    ) -> Result<bool, String> {
        loop {
            self.drain()?;
            if done(self) {
                return Ok(true);
            }
            if timeout_at(deadline, self.duplex.inbox.changed())
                .await
                .is_err()
            {
                return Ok(false);
            }
        }
    }
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

/// A watch stream on each server.
pub(crate) struct WatchPair {
    sides: [WatchSide; 2],
    /// Models etcd's behavior: a compacted watcher remains until its client cancels it.
    pub(crate) model: WatchStream,
    control_due: [usize; 2],
    events_due: BTreeMap<i64, usize>,
    pub(crate) half_closed: bool,
    /// Creation time of the latest watcher that starts in the past.
    behind_since: Option<Instant>,
}

impl WatchPair {
    pub(crate) async fn open(pair: &ServerPair) -> Self {
        Self {
            sides: [
                WatchSide::open(&pair.kvorum).await,
                WatchSide::open(&pair.etcd).await,
            ],
            model: WatchStream::new(false),
            control_due: [0; 2],
            events_due: BTreeMap::new(),
            half_closed: false,
            behind_since: None,
        }
    }

    /// Sends the same bytes on both sides.
    pub(crate) fn send(&mut self, bytes: &Bytes) {
        for watch_side in &mut self.sides {
            watch_side.duplex.send(bytes);
        }
    }

    pub(crate) fn half_close(&mut self) {
        self.half_closed = true;
        for watch_side in &mut self.sides {
            watch_side.duplex.half_close();
        }
    }

    /// Waits until etcd has synced the watchers that start in the past, which must happen before a compaction. etcd
    /// does this periodically, and a client cannot observe it if there are no events.
    pub(crate) async fn wait_until_synced(&self) {
        const SYNC_INTERVAL: Duration = Duration::from_millis(100);
        if let Some(since) = self.behind_since {
            sleep_until(since + 3 * SYNC_INTERVAL).await;
        }
    }

    pub(crate) fn starts_behind(&mut self) {
        self.behind_since = Some(Instant::now());
    }

    /// Adds to the number of expected responses without events, for kvorum and for etcd.
    pub(crate) fn expect(&mut self, responses: [usize; 2]) {
        self.control_due[0] += responses[0];
        self.control_due[1] += responses[1];
    }

    /// Waits for etcd and then briefly for kvorum, which must keep up even on a busy host. Returns `true` if both are
    /// done.
    async fn wait(&mut self, done: impl Fn(usize, &WatchSide) -> bool) -> Result<bool, String> {
        let mut all = true;
        for (side, limit) in [(1, ETCD_TIMEOUT), (0, KVORUM_MAX_LAG)] {
            let deadline = Instant::now() + limit;
            all &= self.sides[side]
                .wait(deadline, |watch_side| done(side, watch_side))
                .await?;
        }
        Ok(all)
    }

    /// Waits for the expected responses to requests, ignoring events.
    pub(crate) async fn wait_for_responses(&mut self) -> Result<(), String> {
        let due = self.control_due;
        let none = BTreeMap::new();
        self.wait(|side, watch_side| watch_side.has(due[side], &none))
            .await?;
        Ok(())
    }

    /// Repeats a progress request until each server has responded. A server ignores it while a watcher is unsynced,
    /// which the client cannot observe.
    pub(crate) async fn progress(&mut self, bytes: &Bytes) -> Result<(), String> {
        for (watch_side, due) in self.sides.iter_mut().zip(self.control_due) {
            watch_side.awaits_progress = true;
            for round in 0..30 {
                watch_side.repeated += usize::from(round > 0);
                watch_side.duplex.send(bytes);
                let deadline = Instant::now() + Duration::from_millis(100);
                if watch_side
                    .wait(deadline, |watch_side| watch_side.log.control.len() >= due)
                    .await?
                {
                    break;
                }
            }
        }
        Ok(())
    }

    /// Waits for all expected responses. Returns the logs of kvorum and etcd, and whether everything arrived.
    pub(crate) async fn collect(&mut self, model: &Model) -> Result<([WatchLog; 2], bool), String> {
        for (id, watcher) in &mut self.model.watchers {
            if !watcher.compacted {
                let from = watcher.next_revision;
                let due = model.events(&watcher.selection, from, model.revision());
                let count: usize = due.iter().map(|(_, events)| events.len()).sum();
                *self.events_due.entry(*id).or_default() += count;
                watcher.next_revision = from.max(model.revision() + 1);
            }
        }

        let due = self.control_due;
        let events_due = std::mem::take(&mut self.events_due);
        let received = self.wait(|side, watch_side| watch_side.has(due[side], &events_due));
        let all = received
            .await
            .map_err(|error| format!("watch stream: {error}"))?;
        for (watch_side, due) in self.sides.iter_mut().zip(self.control_due) {
            watch_side.discard_repeated(due);
            watch_side.awaits_progress = false;
        }

        self.control_due = [0; 2];
        let [kvorum, etcd] = &mut self.sides;
        let logs = [
            std::mem::take(&mut kvorum.log),
            std::mem::take(&mut etcd.log),
        ];
        Ok((logs, all))
    }

    /// Waits until both servers have ended the stream.
    pub(crate) async fn ended(&mut self) -> Result<[Option<Reply>; 2], String> {
        self.wait(|_, watch_side| watch_side.log.end.is_some())
            .await?;
        let [kvorum, etcd] = &self.sides;
        Ok([kvorum.log.end.clone(), etcd.log.end.clone()])
    }
}

fn is_progress(response: &pb::WatchResponse) -> bool {
    response.watch_id == -1 && !response.created && !response.canceled
}
