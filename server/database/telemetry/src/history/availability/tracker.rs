//! Turns one member's observations into its journal.
//!
//! **A pause lasts from the last moment at which this member saw the cluster work until it knows that the cluster works again.**
//! That can only overstate an outage, and `merge` relies on it. The cases differ in how the member knows those two moments:
//!
//! | Moment | The member was | It uses |
//! |---|---|---|
//! | start | running | its last good observation, or the loss of the majority if that was earlier |
//! | start | frozen | its last observation, because it has seen nothing since |
//! | start | stopped | the status that its previous run has saved; after a crash, the last trace of that run |
//! | end | notified of an election | the time of that election |
//! | end | leader throughout | two good observations in a row; a follower records no such pause, because only it may have been away |
//!
//! A new leader reports how long it was without one. If that is shorter, the cluster has worked without this member, so the
//! leader's measurement replaces the member's own.

use std::time::Duration;

use kvorum_admin_api::availability::{Outage, OutageCause};
use kvorum_storage::SlotData;
use kvorum_types::Timestamp;

use super::journal::{Journal, Status};
use super::observation::{ClusterView, Election, Moment};
use super::record::{AvailabilityRecord, Pause, UNSEEN};
use super::stalls::WriteObserver;

/// A pause counts as an outage from this duration.
pub(super) const OUTAGE_MIN: Duration = Duration::from_secs(5);
/// Number of election timeouts for which a leader may outlast its quorum.
const STEP_DOWN_TIMEOUTS: u32 = 2;
/// Time by which a pause may start early, because the cluster is observed only once per second.
const SAMPLING_ERROR: Duration = Duration::from_secs(2);
/// A host counts as down once it has been offline for this long. Connecting to a healthy one takes less.
const DOWNTIME_MIN: Duration = Duration::from_secs(3);
/// Longest time that a member runs without a trace in the history file: the save interval of an idle member, and the
/// delay of the page cache.
pub(super) const UNSAVED_MAX: Duration = Duration::from_secs(128 + 35);
/// A larger change of the wall clock against the monotonic one is a step.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(2);
/// Uptime until which a step is taken for the correction of a clock that was wrong at boot.
const CLOCK_SYNC_WINDOW: Duration = Duration::from_secs(600);

const CRASH: OutageCause = OutageCause::AllStopped {
    was_shutdown: false,
};

/// Traces that the previous run has left outside the journal. Their times are by this host's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousRun {
    /// Term of the last recorded election, 0 for none.
    pub(crate) term: u64,
    /// Time of the last point of the metrics history.
    pub(crate) last_sample: Timestamp,
    /// Time of the last write to the Raft log.
    pub(crate) last_log_write: Option<Timestamp>,
}

impl PreviousRun {
    /// Converts the traces to cluster time, given the clock offset of that run. The offset may differ after a boot.
    fn in_cluster_time(self, offset_ms: i64) -> Self {
        let convert =
            |time: Timestamp| Timestamp::from_unix_ms(time.unix_ms().saturating_add(offset_ms));
        Self {
            term: self.term,
            last_sample: convert(self.last_sample),
            last_log_write: self.last_log_write.map(convert),
        }
    }
}

/// Whether this member sees the cluster work. Times are uptimes.
#[derive(Debug)]
enum Phase {
    /// It has no record of that.
    New,
    /// It has, without interruption, from `since` to `until`.
    Working {
        since: Duration,
        until: Duration,
    },
    Paused(Gap),
    /// It is shutting down, and records nothing more.
    Stopped,
}

/// A pause that has not ended.
#[derive(Debug)]
struct Gap {
    /// Uptime at which the cluster last worked; `None` if that was in an earlier run, as the journal's status describes.
    start: Option<Duration>,
    /// What began it.
    cause: OutageCause,
    /// What the last observation showed; `None` if the cluster seemed to work.
    obstacle: Option<OutageCause>,
}

/// A pause across a restart, whose duration changes if the clock is corrected.
#[derive(Debug)]
struct Provisional {
    term: u64,
    /// Status that the previous run has left.
    before: Status,
    /// Uptime at which the pause was recorded, and the age of the election then.
    recorded: Duration,
    age: Duration,
}

/// Availability as one member sees it.
#[derive(Debug)]
pub(crate) struct Tracker {
    journal: Journal,
    /// The journal as of the last call of `take_changes`.
    saved: Journal,
    phase: Phase,
    /// Term of the last election that this member has learned of.
    term: u64,
    election_timeout: Duration,
    /// Cluster time at uptime 0, which changes when the clock is stepped.
    started: Option<Timestamp>,
    provisional: Option<Provisional>,
    /// End of the previous run, if no other member may have recorded it because there was no quorum.
    unseen_stop: Option<Timestamp>,
    writes: WriteObserver,
}

impl Tracker {
    /// Continues the journal in `slots`.
    pub(crate) fn open(slots: &[SlotData], previous: PreviousRun) -> Self {
        let saved = Journal::decode(slots);
        let mut journal = saved.clone();

        // A crash can come between the writes of an election and of the status, which is then outdated.
        journal.status.take_if(|status| status.term < previous.term);

        let offset_ms = journal
            .status
            .as_ref()
            .map_or(0, |status| status.clock_offset_ms);
        let previous = previous.in_cluster_time(offset_ms);

        let mut phase = Phase::New;
        let mut unseen_stop = None;
        let mut stopped = previous.last_sample;
        if let Some(status) = &mut journal.status {
            match status.cause {
                None => status.worked = last_trace(status.worked, previous),
                Some(OutageCause::AllStopped { .. }) => {}
                Some(_) => unseen_stop = Some(stopped.max(status.worked)),
            }

            stopped = status.worked;
            phase = Phase::Paused(Gap {
                start: None,
                cause: status.cause.get_or_insert(CRASH).clone(),
                obstacle: Some(OutageCause::NoLeader),
            });
        }
        journal.end_downtimes(|_| true, stopped);

        Self {
            term: journal.status.as_ref().map_or(0, |status| status.term),
            journal,
            saved,
            phase,
            election_timeout: Duration::ZERO,
            started: None,
            provisional: None,
            writes: WriteObserver::default(),
            unseen_stop,
        }
    }

    /// Records what this member sees. Call it every second.
    pub(crate) fn observe(&mut self, view: &ClusterView, now: Moment) {
        self.writes.observe(view, now.uptime);
        self.election_timeout = view.election_timeout;
        let has_stepped = self.follow_clock(now);
        if let Some(name) = view.own_name()
            && let Some(stopped) = self.unseen_stop.take()
        {
            let started = now.time_at(Duration::ZERO);
            self.journal.begin_downtime(name, stopped);
            self.journal.end_downtimes(|host| host == name, started);
        }

        let obstacle = view.obstacle();
        match self.phase {
            Phase::New | Phase::Stopped => return,
            Phase::Working { since, until } => {
                self.observe_while_working(view, obstacle, (since, until), now);
            }
            Phase::Paused(_) => self.observe_while_paused(view, obstacle, now),
        }

        self.update_status(now, has_stepped);
    }

    fn observe_while_working(
        &mut self,
        view: &ClusterView,
        obstacle: Option<OutageCause>,
        (since, until): (Duration, Duration),
        now: Moment,
    ) {
        // A process that was frozen has seen nothing in the meantime, and its view is outdated.
        let was_frozen = now.uptime.saturating_sub(until) >= OUTAGE_MIN;
        // A new leader is known a moment before its report, which ends the pause at the time of the election.
        if obstacle.is_none() && view.term == self.term && !was_frozen {
            self.phase = Phase::Working {
                since,
                until: now.uptime,
            };
            self.observe_hosts(view, now.uptime.saturating_sub(since), now.time);
            return;
        }

        let (start, cause) = if was_frozen {
            // If the others could do without it, it does not explain an outage.
            let is_needed = view.hosts.iter().filter(|host| host.is_voter).count() < 3;
            let unreachable =
                Vec::from_iter(view.own_name().filter(|_| is_needed).map(str::to_owned));
            (until, OutageCause::NoQuorum { unreachable })
        } else {
            let lost_for = view.majority_lost_for().unwrap_or_default();
            let start = until.min(now.uptime.saturating_sub(lost_for)).max(since);
            (start, obstacle.clone().unwrap_or(OutageCause::NoLeader))
        };
        self.phase = Phase::Paused(Gap {
            start: Some(start),
            cause,
            obstacle: obstacle.or(Some(OutageCause::NoLeader)),
        });
    }

    fn observe_while_paused(
        &mut self,
        view: &ClusterView,
        obstacle: Option<OutageCause>,
        now: Moment,
    ) {
        let Phase::Paused(gap) = &mut self.phase else {
            return;
        };

        // The leader is often lost a moment before the connections are.
        if let (OutageCause::NoLeader, Some(obstacle)) = (&gap.cause, &obstacle) {
            gap.cause = obstacle.clone();
        }

        // A leader that was cut off seems to have a quorum until it learns of its successor, so one observation is not enough.
        let has_resumed = obstacle.is_none() && gap.obstacle.is_none() && view.term == self.term;
        gap.obstacle = obstacle;
        if !has_resumed {
            return;
        }

        // There was no election. If this member is a follower, the cluster may have worked without it.
        let pause = self.pause(now, Duration::ZERO);
        if let Some(pause) = pause.filter(|pause| view.is_leader && !pause.is_brief) {
            self.journal.add_pause(pause);
        }
        self.resume(now);
    }

    /// Records which hosts are down. Only a member with a quorum can tell: one without may itself be cut off.
    fn observe_hosts(&mut self, view: &ClusterView, working_for: Duration, now: Timestamp) {
        let names: Vec<&str> = view.hosts.iter().map(|host| host.name.as_str()).collect();
        self.journal.add_hosts(&names, now);

        // A name that is not listed stays down, so that the downtime of a swapped host lasts until its successor runs.
        for host in &view.hosts {
            match host.offline_for.map(|time| time.min(working_for)) {
                None => self.journal.end_downtimes(|name| name == host.name, now),
                Some(time) if time >= DOWNTIME_MIN => {
                    self.journal.begin_downtime(&host.name, now - time);
                }
                Some(_) => {}
            }
        }
    }

    /// Records the report of a leader, which ends any pause. Returns the pause unless this was an ordinary failover.
    pub(crate) fn record_election(&mut self, election: Election, now: Moment) -> Option<Pause> {
        if matches!(self.phase, Phase::Stopped) {
            return None;
        }

        // After a restart, the leader reports its election again.
        let pause = self
            .pause_before(election, now)
            .filter(|_| election.term != self.term);
        if let Some(pause) = &pause {
            self.journal.add_pause(pause.clone());
            if pause.was_stopped && election.leaderless.is_none() {
                self.provisional = self.journal.status.clone().map(|before| Provisional {
                    term: election.term,
                    before,
                    recorded: now.uptime,
                    age: election.age,
                });
            }
        }

        self.term = election.term;
        self.resume(now);
        self.update_status(now, false);
        pause
    }

    /// Returns the pause before an election, limited by what the leader has seen.
    fn pause_before(&self, election: Election, now: Moment) -> Option<Pause> {
        let mut pause = Pause {
            term: Some(election.term),
            ..self.pause(now, election.age)?
        };
        let Some(leaderless) = election.leaderless else {
            return Some(pause);
        };

        // A leader that has watched its quorum disappear knows when the commits stopped. Its successor may not: if it was
        // frozen, it takes the heartbeats that have waited in its socket for recent ones.
        let has_seen_loss = matches!(
            &pause.outage.cause,
            OutageCause::NoQuorum { unreachable } if !unreachable.is_empty()
        );
        // Over a long partition, the drift between the two clocks would look like a pause.
        let is_recent = election.age < OUTAGE_MIN;
        let is_measured = has_seen_loss && is_recent && !pause.was_stopped;
        if election.succeeds_self && is_measured && !pause.is_brief {
            return Some(pause);
        }

        let limit = leaderless + self.election_timeout * STEP_DOWN_TIMEOUTS;
        if election.has_cause && limit < OUTAGE_MIN {
            return None;
        }

        // A member that had left earlier, or was not running, has not seen what the leader has.
        let outage = &mut pause.outage;
        let is_all_stopped = matches!(outage.cause, OutageCause::AllStopped { .. });
        let limit_ms = millis(limit + SAMPLING_ERROR);
        if is_all_stopped || outage.duration_ms.is_none_or(|ms| ms > limit_ms) {
            outage.start_unix_ms = pause.end_unix_ms.saturating_sub(millis(leaderless));
            outage.duration_ms = Some(millis(leaderless));
            outage.is_upper_bound = false;
            outage.cause = UNSEEN;
            pause.is_brief = leaderless < OUTAGE_MIN;
        }
        Some(pause)
    }

    /// Returns the pause from the last moment at which the cluster worked until `age` before now.
    fn pause(&self, now: Moment, age: Duration) -> Option<Pause> {
        let (last_worked, cause) = match &self.phase {
            Phase::Working { until, .. } => (Some(*until), OutageCause::NoLeader),
            Phase::Paused(gap) => (gap.start, gap.cause.clone()),
            Phase::New | Phase::Stopped => return None,
        };

        let end = now.time - age;
        let (start, duration) = match last_worked {
            Some(uptime) => {
                let duration = now.uptime.saturating_sub(uptime).saturating_sub(age);
                (end - duration, Some(duration))
            }
            None => {
                let before = self.journal.status.as_ref()?;
                (before.worked, duration_across_restart(before, now, end))
            }
        };

        let is_all_stopped = matches!(cause, OutageCause::AllStopped { .. });
        Some(Pause {
            end_unix_ms: end.unsigned_ms(),
            term: None,
            is_brief: !is_all_stopped && duration.is_some_and(|time| time < OUTAGE_MIN),
            was_stopped: last_worked.is_none(),
            outage: Outage {
                start_unix_ms: start.unsigned_ms(),
                duration_ms: duration.map(millis),
                is_upper_bound: cause == CRASH,
                is_ongoing: false,
                is_unconfirmed: false,
                cause,
            },
        })
    }

    /// Records that this member is being shut down.
    pub(crate) fn record_shutdown(&mut self, now: Moment) {
        let worked = match self.phase {
            Phase::Working { .. } => Some(now.uptime),
            // Of members that are shut down together, the last ones lose their quorum first.
            Phase::Paused(Gap {
                start: Some(start), ..
            }) if !is_outage(start, now) => Some(start),
            _ => None,
        };

        match worked {
            Some(worked) => {
                let cause = OutageCause::AllStopped { was_shutdown: true };
                self.journal.status = Some(self.status(worked, Some(cause), now));
            }
            None => self.update_status(now, false),
        }
        self.phase = Phase::Stopped;
    }

    /// Returns what this member reports to the others.
    pub(crate) fn record(&self, now: Moment) -> AvailabilityRecord {
        let mut pauses = self.journal.pauses().to_vec();
        pauses.extend(self.ongoing(now));

        AvailabilityRecord {
            since_unix_ms: self.journal.since().map(Timestamp::unsigned_ms),
            is_working: match &self.phase {
                Phase::Working { .. } => true,
                Phase::Paused(gap) => gap.obstacle.is_none(),
                Phase::New | Phase::Stopped => false,
            },
            pauses,
            hosts: self.journal.hosts(),
            writes: self.writes.record(now),
        }
    }

    /// Returns the current pause, once it is too long for a failover or for the start of this member.
    fn ongoing(&self, now: Moment) -> Option<Pause> {
        let Phase::Paused(gap) = &self.phase else {
            return None;
        };
        if !is_outage(gap.start.unwrap_or_default(), now) {
            return None;
        }

        let mut pause = self.pause(now, Duration::ZERO)?;
        pause.outage.is_ongoing = true;
        pause.outage.cause = gap.obstacle.clone()?;
        // The others may have continued after this member had stopped.
        pause.outage.is_upper_bound = pause.was_stopped;
        Some(pause)
    }

    /// Adds the pauses that this member has not recorded itself.
    pub(crate) fn adopt(&mut self, pauses: Vec<Pause>) {
        pauses
            .into_iter()
            .for_each(|pause| self.journal.adopt_pause(pause));
    }

    /// Returns a number that changes whenever this member has seen something that may be an outage.
    pub(crate) fn version(&self) -> u64 {
        let resumed = match self.phase {
            Phase::Working { since, .. } => since,
            _ => Duration::ZERO,
        };
        millis(resumed + self.writes.last_wait()) + self.journal.pauses().len() as u64
    }

    /// Returns the end of the last pause.
    pub(crate) fn last_resumption(&self) -> Option<Timestamp> {
        let last = self.journal.pauses().last();
        last.map(|pause| Timestamp::from_unsigned_ms(pause.end_unix_ms))
    }

    /// Returns all slots of the journal if it has changed since the last call.
    pub(crate) fn take_changes(&mut self) -> Option<Vec<SlotData>> {
        if self.journal == self.saved {
            return None;
        }

        self.saved.clone_from(&self.journal);
        Some(self.journal.encode())
    }

    fn resume(&mut self, now: Moment) {
        self.phase = Phase::Working {
            since: now.uptime,
            until: now.uptime,
        };
    }

    /// Brings the status up to date. Its time alone is no reason for a disk write, unless the clock `has_stepped`.
    fn update_status(&mut self, now: Moment, has_stepped: bool) {
        let status = match &self.phase {
            Phase::Working { until, .. } => self.status(*until, None, now),
            Phase::Paused(Gap {
                start: Some(start),
                cause,
                ..
            }) if is_outage(*start, now) => self.status(*start, Some(cause.clone()), now),
            _ => return,
        };

        // Without a quorum, this member cannot tell when a host returns.
        if status.cause.is_some() {
            self.journal.end_downtimes(|_| true, status.worked);
        }

        let is_current = self.journal.status.as_ref().is_some_and(|saved| {
            let drift_ms = saved.clock_offset_ms.abs_diff(status.clock_offset_ms);
            Duration::from_millis(drift_ms) < CLOCK_STEP_MIN
                && (saved.term, saved.is_time_known, &saved.cause)
                    == (status.term, status.is_time_known, &status.cause)
        });
        if has_stepped || !is_current {
            self.journal.status = Some(status);
        }
    }

    fn status(&self, worked: Duration, cause: Option<OutageCause>, now: Moment) -> Status {
        Status {
            term: self.term,
            worked: now.time_at(worked),
            is_time_known: now.is_time_known,
            clock_offset_ms: now.clock_offset_ms,
            cause,
        }
    }

    /// Returns `true` if the clock was stepped. A host without a hardware clock often serves before NTP has set its time,
    /// so the pause before this run is then measured again.
    fn follow_clock(&mut self, now: Moment) -> bool {
        let started = now.time_at(Duration::ZERO);
        if self.started.get_or_insert(started).distance(started) < CLOCK_STEP_MIN {
            return false;
        }
        self.started = Some(started);

        if now.uptime < CLOCK_SYNC_WINDOW
            && let Some(provisional) = &self.provisional
            && let Some(pause) = self.journal.pause_mut(provisional.term)
        {
            let end = now.time_at(provisional.recorded) - provisional.age;
            let duration = duration_across_restart(&provisional.before, now, end);
            pause.end_unix_ms = end.unsigned_ms();
            pause.outage.duration_ms = duration.map(millis);
        }
        true
    }
}

/// Returns `true` if a pause since the uptime `start` is long enough to count as an outage.
fn is_outage(start: Duration, now: Moment) -> bool {
    now.uptime.saturating_sub(start) >= OUTAGE_MIN
}

/// Returns the last moment at which a member that has crashed is known to have run.
fn last_trace(status_time: Timestamp, previous: PreviousRun) -> Timestamp {
    let saved = status_time.max(previous.last_sample);

    // A later change of the log is not that run's. The files may have been copied or repaired.
    let is_own = |write: &Timestamp| write.since(saved) <= UNSAVED_MAX;
    let written = previous.last_log_write.filter(is_own);
    written.map_or(saved, |written| written.max(saved))
}

/// Returns the time from the status of the previous run until `end`; `None` if the clocks cannot tell it.
fn duration_across_restart(before: &Status, now: Moment, end: Timestamp) -> Option<Duration> {
    let earliest = end.min(now.time_at(Duration::ZERO));
    let has_moved_back = before.worked.since(earliest) >= CLOCK_STEP_MIN;
    let is_known = before.is_time_known && now.is_time_known && !has_moved_back;
    is_known.then(|| end.since(before.worked))
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
