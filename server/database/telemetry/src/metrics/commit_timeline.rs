//! Tracks when each log batch passes the stages of a commit, for latency percentiles and slow request reports.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use kvorum_admin_api::CommitStages;
use kvorum_core::raft_log::LogBatch;
use kvorum_proto::kvorumpb::forwarded_request::Request;
use kvorum_proto::kvorumpb::peer_message::Body;
use kvorum_proto::kvorumpb::{ForwardedRequest, PeerMessage};
use parking_lot::Mutex;

use crate::metrics::latency::LatencyHistogram;

/// Number of applied batches that are kept for explaining slow requests.
const RECENT: usize = 4096;

/// Write latencies.
#[derive(Debug, Default)]
pub struct CommitMetrics {
    /// From the proposal to its result.
    pub(crate) total: LatencyHistogram,
    pub(crate) stages: CommitStages<LatencyHistogram>,
    recent: Mutex<RecentCommits>,
}

impl CommitMetrics {
    /// Records the time from a proposal to its result.
    pub fn record(&self, elapsed: Duration) {
        self.total.record(elapsed);
    }

    /// Returns the stage durations in milliseconds of a write that arrived and completed at these times, or `None` if
    /// it is too old or was never written.
    pub(crate) fn stages_of(
        &self,
        arrived: Instant,
        completed: Instant,
    ) -> Option<CommitStages<f64>> {
        self.recent.lock().stages(arrived, completed)
    }
}

/// Timestamps of an in-flight log batch.
#[derive(Clone, Copy, Debug)]
struct BatchTimes {
    number: u64,
    last_index: u64,
    /// Arrival of the batch's first request, if this member is the leader.
    requested: Option<Instant>,
    submitted: Instant,
    synced: Option<Instant>,
    committed: Option<Instant>,
}

/// Stage durations of an applied log batch.
#[derive(Clone, Copy, Debug)]
struct AppliedBatch {
    submitted: Instant,
    applied: Instant,
    log_sync: Duration,
    replication: Duration,
    apply: Duration,
}

/// Most recently applied batches.
#[derive(Debug, Default)]
struct RecentCommits(VecDeque<AppliedBatch>);

impl RecentCommits {
    fn push(&mut self, batch: AppliedBatch) {
        if self.0.len() == RECENT {
            self.0.pop_front();
        }
        self.0.push_back(batch);
    }

    fn stages(&self, arrived: Instant, completed: Instant) -> Option<CommitStages<f64>> {
        // The write is in the first batch submitted after its arrival.
        let index = self.0.partition_point(|batch| batch.submitted < arrived);
        let batch = self.0.get(index)?;

        // If no older batch remains, the write's own batch may have been evicted.
        let is_complete = index > 0 || self.0.len() < RECENT;
        if !is_complete || batch.applied > completed {
            return None;
        }

        let waiting = batch.submitted.checked_duration_since(arrived)?;
        let milliseconds = |duration: Duration| duration.as_secs_f64() * 1000.0;
        Some(CommitStages {
            waiting: milliseconds(waiting),
            log_sync: milliseconds(batch.log_sync),
            replication: milliseconds(batch.replication),
            apply: milliseconds(batch.apply),
        })
    }
}

/// Timing and outcome of one pass of the replica.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaPass {
    pub start: Instant,
    pub end: Instant,
    pub committed_index: u64,
    pub applied_index: u64,
}

/// Batches that have not been applied yet.
#[derive(Debug, Default)]
pub struct CommitTimeline {
    open: VecDeque<BatchTimes>,
    first_request: Option<Instant>,
}

impl CommitTimeline {
    /// Records that proposals have arrived.
    pub fn requested(&mut self, at: Instant) {
        self.first_request.get_or_insert(at);
    }

    /// Records proposals forwarded by a follower, if the message has any. Forwarding time is not counted.
    pub fn received(&mut self, message: &PeerMessage) {
        let is_proposal =
            |request: &ForwardedRequest| matches!(request.request, Some(Request::Propose(_)));
        if let Some(Body::Forward(forward)) = &message.body
            && forward.requests.iter().any(is_proposal)
        {
            self.requested(Instant::now());
        }
    }

    /// Discards the arrival time of proposals that produced no batch.
    pub fn forget_requests(&mut self) {
        self.first_request = None;
    }

    /// Records that a batch was submitted to the log.
    pub fn submitted(&mut self, batch: &LogBatch, is_leader: bool) {
        if let [first, .., last] | [first @ last] = batch.entries.as_slice() {
            // A new leader replaces entries that were never committed.
            while self
                .open
                .pop_back_if(|batch| batch.last_index >= first.index)
                .is_some()
            {}
            self.open.push_back(BatchTimes {
                number: batch.number,
                last_index: last.index,
                requested: self.first_request.take().filter(|_| is_leader),
                submitted: Instant::now(),
                synced: None,
                committed: None,
            });
        }
    }

    /// Records that the batches up to this number are on disk.
    pub fn synced(&mut self, number: u64) {
        if self.open.is_empty() {
            return;
        }
        let now = Instant::now();
        for batch in self.open.iter_mut().filter(|batch| batch.number <= number) {
            batch.synced.get_or_insert(now);
        }
    }

    /// Advances the batches that a pass has committed or applied.
    pub fn advance(&mut self, pass: ReplicaPass, metrics: &CommitMetrics) {
        let ReplicaPass {
            start,
            end,
            committed_index,
            applied_index,
        } = pass;
        for batch in self
            .open
            .iter_mut()
            .filter(|batch| batch.last_index <= committed_index)
        {
            batch.committed.get_or_insert(start);
        }
        while let Some(batch) = self
            .open
            .pop_front_if(|batch| batch.last_index <= applied_index)
        {
            let committed = batch.committed.unwrap_or(start);
            let synced = batch.synced.unwrap_or(committed);
            let done = AppliedBatch {
                submitted: batch.submitted,
                applied: end,
                log_sync: synced.saturating_duration_since(batch.submitted),
                replication: committed.saturating_duration_since(synced),
                apply: end.saturating_duration_since(committed.max(synced)),
            };

            let stages = &metrics.stages;
            if let Some(requested) = batch.requested {
                let waited = batch.submitted.saturating_duration_since(requested);
                stages.waiting.record(waited);
            }

            stages.log_sync.record(done.log_sync);
            stages.replication.record(done.replication);
            stages.apply.record(done.apply);
            metrics.recent.lock().push(done);
        }
    }
}

#[cfg(test)]
mod tests {
    use kvorum_proto::kvorumpb::ForwardedRequests;

    use super::*;

    #[test]
    fn only_forwarded_proposals_start_timer() {
        let forward = |body| {
            let request = ForwardedRequest {
                request: Some(body),
                ..ForwardedRequest::default()
            };
            let requests = ForwardedRequests {
                requests: vec![request],
                ..ForwardedRequests::default()
            };
            PeerMessage {
                body: Some(Body::Forward(requests)),
            }
        };

        let mut timeline = CommitTimeline::default();
        timeline.received(&forward(Request::KeepAlive(1)));
        assert_eq!(timeline.first_request, None);

        timeline.received(&forward(Request::Propose(bytes::Bytes::new())));
        assert!(timeline.first_request.is_some());
    }
}
