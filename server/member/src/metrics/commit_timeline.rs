//! Times at which the log batches of this member pass the stages of a commit, for percentiles and slow requests.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kvorum_console_api::CommitStages;
use kvorum_core::raft_log::LogBatch;
use kvorum_proto::kvorumpb::forwarded_request::Ask;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::{ForwardedRequest, PeerMessage};

use crate::metrics::latency::LatencyHistogram;

/// Number of applied batches that slow requests are looked up in.
const RECENT: usize = 4096;

/// Latencies of writes.
#[derive(Debug, Default)]
pub(crate) struct CommitMetrics {
    /// From the proposal to its result.
    pub(crate) total: LatencyHistogram,
    pub(crate) stages: CommitStages<LatencyHistogram>,
}

/// Log batch on its way.
#[derive(Clone, Copy, Debug)]
struct BatchTimes {
    number: u64,
    last_index: u64,
    /// Arrival of the first request in it, if this member leads.
    requested: Option<Instant>,
    handed: Instant,
    synced: Option<Instant>,
    committed: Option<Instant>,
}

/// Log batch that is applied.
#[derive(Clone, Copy, Debug)]
struct AppliedBatch {
    handed: Instant,
    applied: Instant,
    log_sync: Duration,
    replication: Duration,
    apply: Duration,
}

/// The batches that were applied last.
#[derive(Debug, Default)]
pub(crate) struct RecentCommits(VecDeque<AppliedBatch>);

impl RecentCommits {
    fn push(&mut self, batch: AppliedBatch) {
        if self.0.len() == RECENT {
            self.0.pop_front();
        }
        self.0.push_back(batch);
    }

    /// Returns the stages of a write that arrived and was answered at these times, milliseconds; `None` if it is too
    /// long ago or was not written.
    pub(crate) fn stages(&self, arrived: Instant, answered: Instant) -> Option<CommitStages<f64>> {
        // It is in the first batch that left after its arrival.
        let place = self.0.partition_point(|batch| batch.handed < arrived);
        let batch = self.0.get(place)?;

        // Without an older batch, its own may have been dropped.
        let is_complete = place > 0 || self.0.len() < RECENT;
        if !is_complete || batch.applied > answered {
            return None;
        }

        let waiting = batch.handed.checked_duration_since(arrived)?;
        let milliseconds = |duration: Duration| duration.as_secs_f64() * 1000.0;
        Some(CommitStages {
            waiting: milliseconds(waiting),
            log_sync: milliseconds(batch.log_sync),
            replication: milliseconds(batch.replication),
            apply: milliseconds(batch.apply),
        })
    }
}

/// The batches that are not applied yet.
#[derive(Debug, Default)]
pub(crate) struct CommitTimeline {
    open: VecDeque<BatchTimes>,
    first_request: Option<Instant>,
}

impl CommitTimeline {
    /// Records that proposals have arrived.
    pub(crate) fn requested(&mut self, at: Instant) {
        self.first_request.get_or_insert(at);
    }

    /// Records proposals that a follower has forwarded, if the message has any. Their way to this member does not count.
    pub(crate) fn received(&mut self, message: &PeerMessage) {
        let is_proposal = |it: &ForwardedRequest| matches!(it.ask, Some(Ask::Propose(_)));
        if let Some(Body::Forward(forward)) = &message.body
            && forward.asks.iter().any(is_proposal)
        {
            self.requested(Instant::now());
        }
    }

    /// Forgets proposals that led to no batch.
    pub(crate) fn forget_requests(&mut self) {
        self.first_request = None;
    }

    /// Records that a batch is handed to the log.
    pub(crate) fn handed(&mut self, batch: &LogBatch, is_leader: bool) {
        if let [first, .., last] | [first @ last] = batch.entries.as_slice() {
            // A new leader replaces entries that were never committed.
            while self
                .open
                .pop_back_if(|b| b.last_index >= first.index)
                .is_some()
            {}
            self.open.push_back(BatchTimes {
                number: batch.number,
                last_index: last.index,
                requested: self.first_request.take().filter(|_| is_leader),
                handed: Instant::now(),
                synced: None,
                committed: None,
            });
        }
    }

    /// Records that the batches up to this number are on disk.
    pub(crate) fn synced(&mut self, number: u64) {
        if self.open.is_empty() {
            return;
        }
        let now = Instant::now();
        for batch in self.open.iter_mut().filter(|b| b.number <= number) {
            batch.synced.get_or_insert(now);
        }
    }

    /// Records a pass that began and ended at these times, and after which these indexes were committed and applied.
    pub(crate) fn advance(
        &mut self,
        (began, ended): (Instant, Instant),
        (committed, applied): (u64, u64),
        metrics: &CommitMetrics,
        recent: &parking_lot::Mutex<RecentCommits>,
    ) {
        for batch in self.open.iter_mut().filter(|b| b.last_index <= committed) {
            batch.committed.get_or_insert(began);
        }
        while let Some(batch) = self.open.pop_front_if(|b| b.last_index <= applied) {
            let committed = batch.committed.unwrap_or(began);
            let synced = batch.synced.unwrap_or(committed);
            let done = AppliedBatch {
                handed: batch.handed,
                applied: ended,
                log_sync: synced.saturating_duration_since(batch.handed),
                replication: committed.saturating_duration_since(synced),
                apply: ended.saturating_duration_since(committed.max(synced)),
            };

            let stages = &metrics.stages;
            if let Some(requested) = batch.requested {
                let waited = batch.handed.saturating_duration_since(requested);
                stages.waiting.record(waited);
            }

            stages.log_sync.record(done.log_sync);
            stages.replication.record(done.replication);
            stages.apply.record(done.apply);
            recent.lock().push(done);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::ForwardedRequests;

    use super::*;

    #[test]
    fn only_forwarded_proposals_wait_for_the_log() {
        let forward = |ask| {
            let request = ForwardedRequest {
                ask: Some(ask),
                ..ForwardedRequest::default()
            };
            let requests = ForwardedRequests {
                asks: vec![request],
                ..ForwardedRequests::default()
            };
            PeerMessage {
                body: Some(Body::Forward(requests)),
            }
        };

        let mut timeline = CommitTimeline::default();
        timeline.received(&forward(Ask::KeepAlive(1)));
        assert_eq!(timeline.first_request, None);

        timeline.received(&forward(Ask::Propose(bytes::Bytes::new())));
        assert!(timeline.first_request.is_some());
    }
}
