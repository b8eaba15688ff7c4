//! Election timeout that adapts to a slow disk or link, so that no one needs to tune it.
//!
//! Heartbeats never wait for a disk, but an election does: the candidate and then each voter sync their vote. If that
//! or the round trip takes longer than the timeout, every election fails. The timeout is never shorter than the
//! configured one. Members may use different timeouts, because no safety property depends on time.
//!
//! Disks therefore lengthen only an election that is in progress, not the detection of a lost leader or quorum.
//!
//! A member can measure only its own disk, but the vote that it needs may wait for another one. So each term that ends
//! without a leader doubles the time for the next. A term starts only after a successful pre-vote, so a mere lack of
//! quorum does not count.

use crate::mutants::{self, Mutant};

/// Longest election timeout that measurements can cause, in milliseconds.
const ELECTION_TIMEOUT_MAX_MS: u64 = 5000;
/// Longest election timeout that undecided terms can cause, in milliseconds.
const BACKOFF_MAX_MS: u64 = 8000;
/// A measurement has an effect for one to two of these periods, in milliseconds.
const PERIOD_MS: u64 = 5 * 60 * 1000;
/// Log writes and round trips that must fit into the election timeout.
const WRITES: u64 = 2;
const ROUND_TRIPS: u64 = 5;
/// Round trips that a retransmission by TCP may add to a silence.
const RETRANSMISSION_ROUND_TRIPS: u64 = 3;

/// What a member's election timer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TimerPhase {
    /// The next message of a leader, or of a leader's quorum.
    Detection,
    /// Pre-votes, or the end of a leadership transfer.
    Election,
    /// The outcome of the votes in the current term.
    Voting,
}

/// Maximum of the current and the previous period.
#[derive(Clone, Copy, Debug, Default)]
struct RecentMax {
    current: u64,
    previous: u64,
}

impl RecentMax {
    fn record(&mut self, value: u64) {
        self.current = self.current.max(value);
    }

    fn get(self) -> u64 {
        self.current.max(self.previous)
    }

    fn start_period(&mut self) {
        self.previous = std::mem::take(&mut self.current);
    }
}

#[derive(Debug)]
pub(super) struct AdaptiveTimeouts {
    configured_ms: u64,
    write_ms: RecentMax,
    round_trip_ms: RecentMax,
    /// Time between two messages of a leader.
    gap_ms: RecentMax,
    /// Nonzero if a stalled disk has recently caused a leader change.
    stall_elections: RecentMax,
    period_end_ms: u64,
    /// Number of terms that this member has entered since it last knew a leader.
    undecided_terms: u32,
    /// Grows by the configured timeout with each tick; a Raft tick costs the effective timeout.
    tick_credit: u64,
}

impl AdaptiveTimeouts {
    pub(super) fn new(configured_ms: u64) -> Self {
        Self {
            configured_ms,
            write_ms: RecentMax::default(),
            round_trip_ms: RecentMax::default(),
            gap_ms: RecentMax::default(),
            stall_elections: RecentMax::default(),
            period_end_ms: PERIOD_MS,
            undecided_terms: 0,
            tick_credit: 0,
        }
    }

    pub(super) fn record_write(&mut self, ms: u64) {
        self.write_ms.record(ms);
    }

    pub(super) fn record_round_trip(&mut self, ms: u64) {
        self.round_trip_ms.record(ms);
    }

    /// Records the time between two messages of a leader. One that exceeds the timeout was an outage, not jitter.
    pub(super) fn record_gap(&mut self, ms: u64) {
        if ms < self.detection_ms() {
            self.gap_ms.record(ms);
        }
    }

    /// Returns the silence of a leader that is unusual for this member's link, in milliseconds.
    pub(super) fn silence_ms(&self, min_ms: u64) -> u64 {
        let round_trips_ms = self
            .round_trip_ms()
            .saturating_mul(RETRANSMISSION_ROUND_TRIPS);
        min_ms
            .saturating_add(round_trips_ms)
            .max(2 * self.gap_ms.get())
    }

    pub(super) fn record_stall_election(&mut self) {
        self.stall_elections.record(1);
    }

    /// Records that this member has entered a term whose leader it does not know.
    pub(super) fn record_undecided_term(&mut self) {
        self.undecided_terms = self.undecided_terms.saturating_add(1);
    }

    pub(super) fn record_leader(&mut self) {
        self.undecided_terms = 0;
    }

    /// Returns how long the votes of the current term may take, in milliseconds.
    fn voting_ms(&self) -> u64 {
        if mutants::on(Mutant::AbandonedElection) {
            return self.election_ms();
        }

        let factor = 2_u64.saturating_pow(self.undecided_terms.saturating_sub(1));
        let backoff_ms = self.election_ms().saturating_mul(factor);
        backoff_ms.min(BACKOFF_MAX_MS).max(self.election_ms())
    }

    /// Returns the longest recent round trip to a voter, in milliseconds.
    pub(super) fn round_trip_ms(&self) -> u64 {
        self.round_trip_ms.get()
    }

    /// Returns the silence after which a leader or a quorum counts as lost, in milliseconds.
    pub(super) fn detection_ms(&self) -> u64 {
        let round_trips_ms = self.round_trip_ms().saturating_mul(ROUND_TRIPS);
        round_trips_ms
            .min(ELECTION_TIMEOUT_MAX_MS)
            .max(self.configured_ms)
    }

    /// Returns how long an election may take, in milliseconds.
    pub(super) fn election_ms(&self) -> u64 {
        let writes_ms = self.write_ms.get().saturating_mul(WRITES);
        writes_ms
            .min(ELECTION_TIMEOUT_MAX_MS)
            .max(self.detection_ms())
    }

    /// Returns how long a log write may take before the disk counts as stalled, in milliseconds.
    ///
    /// The members of a cluster usually have the same kind of disk. After one stall has cost an election, the next
    /// leader therefore waits as long as possible, even if its own disk has not stalled yet.
    pub(super) fn stall_limit_ms(&self) -> u64 {
        if self.stall_elections.get() > 0 {
            ELECTION_TIMEOUT_MAX_MS.max(self.configured_ms)
        } else {
            self.election_ms()
        }
    }

    /// Advances the time by one heartbeat interval. Returns `true` if Raft's timers should advance too. The Raft library
    /// cannot change its timeout, so ticks are skipped instead.
    pub(super) fn tick(&mut self, now_ms: u64, phase: TimerPhase) -> bool {
        if now_ms >= self.period_end_ms {
            self.period_end_ms = now_ms + PERIOD_MS;
            self.write_ms.start_period();
            self.round_trip_ms.start_period();
            self.gap_ms.start_period();
            self.stall_elections.start_period();
        }

        let cost = match phase {
            TimerPhase::Detection => self.detection_ms(),
            TimerPhase::Election => self.election_ms(),
            TimerPhase::Voting => self.voting_ms(),
        };
        self.tick_credit += self.configured_ms;
        let is_due = self.tick_credit >= cost;
        if is_due {
            self.tick_credit %= cost.max(1);
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeout_lengthens_within_bounds_and_recovers() {
        let mut timeouts = AdaptiveTimeouts::new(1000);
        let raft_ticks = |timeouts: &mut AdaptiveTimeouts| {
            (0..100)
                .filter(|_| timeouts.tick(0, TimerPhase::Voting))
                .count()
        };
        timeouts.record_write(400);
        timeouts.record_round_trip(150);
        assert_eq!(
            (timeouts.election_ms(), raft_ticks(&mut timeouts)),
            (1000, 100)
        );

        timeouts.record_round_trip(400);
        assert_eq!(
            (timeouts.election_ms(), raft_ticks(&mut timeouts)),
            (2000, 50)
        );

        timeouts.record_write(u64::MAX);
        timeouts.tick(PERIOD_MS, TimerPhase::Voting);
        assert_eq!(timeouts.election_ms(), 5000);
        timeouts.tick(2 * PERIOD_MS, TimerPhase::Voting);
        assert_eq!(timeouts.election_ms(), 1000);

        let mut configured = AdaptiveTimeouts::new(10_000);
        configured.record_write(60_000);
        assert_eq!(configured.election_ms(), 10_000);
    }

    #[test]
    fn only_repeated_terms_back_off() {
        let mut timeouts = AdaptiveTimeouts::new(1000);
        let mut next_term = || {
            timeouts.record_undecided_term();
            timeouts.voting_ms()
        };
        assert_eq!(
            [(); 5].map(|()| next_term()),
            [1000, 2000, 4000, 8000, 8000]
        );

        timeouts.record_leader();
        timeouts.record_undecided_term();
        assert_eq!(timeouts.voting_ms(), 1000);
    }
}
