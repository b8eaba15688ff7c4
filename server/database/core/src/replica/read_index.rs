//! Linearizable reads: one round of heartbeats confirms the leader for all pending reads. (Raft thesis, 6.4)
//! `server/decisions/confirming-leadership.md` says when no round is needed.
//!
//! The context of a round consists of member, session and counter, and is never reused: raft-rs 0.7 may confirm a read
//! with the responses to an older one that had the same context (etcd #20418).

use std::collections::VecDeque;

use super::forwarding::{LeaseRequest, Requester};
use crate::mutants::{self, Mutant};
use crate::types::{Index, MemberId, RequestId};

/// Time after which a round without a response is abandoned and its reads join the next one, in milliseconds. (etcd:
/// 500 ms)
const RETRY_MS: u64 = 500;
/// Maximum number of concurrent rounds.
const ROUNDS_MAX: usize = 2;
/// Length of a context, in bytes.
const CONTEXT_LEN: usize = 24;

/// Operation that waits for a ReadIndex confirmation.
#[derive(Debug)]
pub(super) enum ReadWaiter {
    /// Linearizable read of a client of this member.
    Client(RequestId),
    /// Lease request on the leader.
    Lease(Requester, Box<LeaseRequest>),
    /// Check whether this peer is a voter in this member's history.
    ForkCheck(MemberId),
    /// First read after startup, which shows that this member has caught up. Never times out.
    Startup,
}

#[derive(Debug)]
struct PendingRead {
    waiter: ReadWaiter,
    since_ms: u64,
}

#[derive(Debug)]
struct ReadIndexRound {
    counter: u64,
    started_ms: u64,
    reads: Vec<PendingRead>,
}

/// Pending linearizable reads of one member.
#[derive(Debug)]
pub(super) struct ReadIndexQueue {
    member: u64,
    session: u64,
    counter: u64,
    /// True if some of the waiting reads belong to an abandoned round.
    has_retries: bool,
    waiting: Vec<PendingRead>,
    rounds: VecDeque<ReadIndexRound>,
    /// Confirmed reads, with the index that must be applied first.
    confirmed: VecDeque<(Index, Vec<PendingRead>)>,
}

impl ReadIndexQueue {
    pub(super) fn new(member: u64, session: u64) -> Self {
        Self {
            member,
            session,
            counter: 0,
            has_retries: false,
            waiting: Vec::new(),
            rounds: VecDeque::new(),
            confirmed: VecDeque::new(),
        }
    }

    pub(super) fn add(&mut self, waiter: ReadWaiter, now_ms: u64) {
        self.waiting.push(PendingRead {
            waiter,
            since_ms: now_ms,
        });
    }

    /// Adds a read that needs no round. It can be served once `index` is applied.
    pub(super) fn add_confirmed(&mut self, waiter: ReadWaiter, index: Index, now_ms: u64) {
        let read = PendingRead {
            waiter,
            since_ms: now_ms,
        };
        self.confirmed.push_back((index, vec![read]));
    }

    /// Returns `true` if `start_round` would start a round.
    pub(super) fn can_start_round(&self) -> bool {
        !self.waiting.is_empty() && self.rounds.len() < ROUNDS_MAX
    }

    /// Starts a round for all waiting reads, if possible, and returns its context.
    pub(super) fn start_round(&mut self, now_ms: u64) -> Option<Vec<u8>> {
        if !self.can_start_round() {
            return None;
        }

        if !(self.has_retries && mutants::on(Mutant::ReusedReadContext)) {
            self.counter += 1;
        }

        self.has_retries = false;
        self.rounds.push_back(ReadIndexRound {
            counter: self.counter,
            started_ms: now_ms,
            reads: std::mem::take(&mut self.waiting),
        });
        Some(self.context(self.counter))
    }

    fn context(&self, counter: u64) -> Vec<u8> {
        let mut context = Vec::with_capacity(CONTEXT_LEN);
        for part in [self.member, self.session, counter] {
            context.extend_from_slice(&part.to_be_bytes());
        }
        context
    }

    /// Handles the confirmation of a round. Its reads, and those of all earlier rounds, can be served once `index` is
    /// applied.
    pub(super) fn confirm(&mut self, context: &[u8], index: Index) {
        let Some(position) = self
            .rounds
            .iter()
            .position(|r| self.context(r.counter) == context)
        else {
            return;
        };

        // Earlier rounds are safe to confirm as well: their reads arrived before this round started, so `index` covers
        // every write that was acknowledged before them.
        let reads = self
            .rounds
            .drain(..=position)
            .flat_map(|r| r.reads)
            .collect();
        self.confirmed.push_back((index, reads));
    }

    /// Takes the confirmed reads whose index is applied.
    pub(super) fn take_readable(&mut self, applied: Index) -> Vec<ReadWaiter> {
        let mut ready = Vec::new();
        self.confirmed.retain_mut(|(index, reads)| {
            let is_applied = *index <= applied;
            if is_applied {
                ready.extend(reads.drain(..).map(|r| r.waiter));
            }
            !is_applied
        });
        ready
    }

    /// Confirms all reads without a round, for a member that needs none. They can be served once `index` is applied.
    pub(super) fn confirm_all(&mut self, index: Index) {
        let rounds = self.rounds.drain(..).flat_map(|r| r.reads);
        let reads: Vec<PendingRead> = rounds.chain(self.waiting.drain(..)).collect();
        if !reads.is_empty() {
            self.confirmed.push_back((index, reads));
        }
    }

    /// Abandons all rounds, and removes the client reads received at or before `before_ms`.
    pub(super) fn take_unconfirmed(&mut self, before_ms: u64) -> Vec<RequestId> {
        self.restart();
        let mut taken = Vec::new();
        self.waiting.retain(|read| match read.waiter {
            ReadWaiter::Client(id) if read.since_ms <= before_ms => {
                taken.push(id);
                false
            }
            _ => true,
        });
        taken
    }

    /// Removes all lease requests. They may only be confirmed in the term in which they were accepted.
    pub(super) fn remove_lease_requests(&mut self) {
        let rounds = self.rounds.iter_mut().map(|round| &mut round.reads);
        let confirmed = self.confirmed.iter_mut().map(|(_, reads)| reads);
        for reads in rounds.chain(confirmed).chain([&mut self.waiting]) {
            reads.retain(|read| !matches!(read.waiter, ReadWaiter::Lease(..)));
        }
    }

    /// Extends all read deadlines by the duration of a process pause.
    pub(super) fn exclude_pause(&mut self, pause_ms: u64) {
        let rounds = self.rounds.iter_mut().flat_map(|round| &mut round.reads);
        for read in rounds.chain(&mut self.waiting) {
            read.since_ms += pause_ms;
        }
    }

    /// Restarts rounds without a response under a new context, and drops reads that have timed out.
    pub(super) fn tick(&mut self, now_ms: u64, timeout_ms: u64, round_trip_ms: u64) {
        // A round on a follower takes two round trips, and would never complete if it were restarted earlier.
        let retry_ms = RETRY_MS.max(round_trip_ms.saturating_mul(3));
        let is_timed_out = |r: &ReadIndexRound| now_ms.saturating_sub(r.started_ms) >= retry_ms;
        if self.rounds.iter().any(is_timed_out) {
            self.restart();
        }

        // Nothing would repeat the startup read, and the member never counts as caught up without it, so it has no
        // timeout.
        self.waiting.retain(|r| {
            matches!(r.waiter, ReadWaiter::Startup)
                || now_ms.saturating_sub(r.since_ms) < timeout_ms
        });
    }

    /// Abandons all rounds, for example after a leader change. Their reads join the next one.
    pub(super) fn restart(&mut self) {
        self.has_retries |= !self.rounds.is_empty();
        let mut reads: Vec<PendingRead> = self.rounds.drain(..).flat_map(|r| r.reads).collect();
        reads.append(&mut self.waiting);
        self.waiting = reads;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn readable(reads: &mut ReadIndexQueue, applied: u64) -> Vec<RequestId> {
        let id = |waiter| match waiter {
            ReadWaiter::Client(id) => id,
            other => panic!("{other:?}"),
        };
        let waiters = reads.take_readable(Index(applied));
        waiters.into_iter().map(id).collect()
    }

    #[test]
    fn round_confirms_earlier_rounds() {
        let mut reads = ReadIndexQueue::new(1, 2);
        reads.add(ReadWaiter::Client(RequestId(1)), 0);
        let first = reads.start_round(0).expect("pending read");
        reads.add(ReadWaiter::Client(RequestId(2)), 0);
        let second = reads.start_round(0).expect("pending read");
        assert_ne!(first, second);
        reads.confirm(&second, Index(5));
        assert_eq!(readable(&mut reads, 4), []);
        assert_eq!(readable(&mut reads, 5), [RequestId(1), RequestId(2)]);
    }

    #[test]
    fn round_outlasts_slow_link() {
        let mut reads = ReadIndexQueue::new(1, 2);
        reads.add(ReadWaiter::Client(RequestId(1)), 0);
        let context = reads.start_round(0).expect("pending read");
        reads.tick(1200, 7000, 600);
        reads.confirm(&context, Index(1));
        assert_eq!(readable(&mut reads, 1), [RequestId(1)]);
    }

    #[test]
    fn restarted_round_ignores_old_response() {
        let mut reads = ReadIndexQueue::new(1, 2);
        reads.add(ReadWaiter::Client(RequestId(1)), 0);
        let old = reads.start_round(0).expect("pending read");
        reads.tick(RETRY_MS, 7000, 0);

        let new = reads.start_round(RETRY_MS).expect("read is retried");
        assert_ne!(old, new);
        reads.confirm(&old, Index(1));
        assert_eq!(readable(&mut reads, 9), []);

        reads.confirm(&new, Index(1));
        assert_eq!(readable(&mut reads, 9), [RequestId(1)]);
    }
}
