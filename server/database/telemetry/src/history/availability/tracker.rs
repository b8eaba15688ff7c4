//! Turns one member's observations into its gaps, and into the downtime of the hosts.
//!
//! Each observation judges the time since the previous one. If there is none for a while, the process was frozen, and
//! before the first it was stopped: since its shutdown, or after a crash since its last trace on disk.

use std::time::Duration;

use kvorum_admin_api::availability::{HostAvailability, OutageCause};
use kvorum_storage::SlotData;
use kvorum_types::Timestamp;

use super::journal::{GAPS_MAX, Journal, Status};
use super::observation::{ClusterView, Moment, WriteCounts};
use super::record::{AvailabilityRecord, Gap, OPEN, Pause, Reason, UNSAVED_MAX_MS, is_outage};

/// Longest time between two observations of a process that is running, in milliseconds.
const FROZEN_MS: u64 = 2500;
/// Time for which an outdated view can show a working cluster, as after a freeze, in milliseconds. Without a commit, so
/// short a time between two gaps belongs to them.
const UNPROVEN_MS: u64 = 2500;
/// A host counts as down once it has been offline for this long. Connecting to a healthy one takes less.
const DOWNTIME_MIN: Duration = Duration::from_secs(3);
/// A larger change of the wall clock against the monotonic one is a step.
const CLOCK_STEP_MIN: Duration = Duration::from_secs(2);
/// Uptime until which a step is taken for the correction of a clock that was wrong at boot.
const CLOCK_SYNC_WINDOW: Duration = Duration::from_secs(600);

/// Traces that the previous run has left outside the journal. Their times are by this host's clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PreviousRun {
    /// Time of the last point of the metrics history.
    pub(crate) last_sample: Timestamp,
    /// Time of the last write to the Raft log.
    pub(crate) last_log_write: Option<Timestamp>,
}

impl PreviousRun {
    /// Returns the last moment, in cluster time, at which the run that has left this status is known to have existed.
    fn last_trace(self, status: &Status) -> Timestamp {
        // The offset of this host's clock may differ after a boot.
        let convert = |time: Timestamp| {
            Timestamp::from_unix_ms(time.unix_ms().saturating_add(status.clock_offset_ms))
        };
        let saved = status.worked.max(convert(self.last_sample));

        // A later change of the log is not that run's. The files may have been copied or repaired.
        let is_own = |write: &Timestamp| millis(write.since(saved)) <= UNSAVED_MAX_MS;
        let written = self.last_log_write.map(convert).filter(is_own);
        written.map_or(saved, |written| written.max(saved))
    }
}

/// End of the previous run.
#[derive(Clone, Copy, Debug)]
struct Stop {
    time: Timestamp,
    is_time_known: bool,
    term: u64,
    was_shutdown: bool,
}

/// What the next observation is compared with.
#[derive(Clone, Copy, Debug)]
struct Observed {
    uptime_ms: u64,
    term: u64,
    writes: WriteCounts,
    offline_hosts: usize,
    /// Cluster time at uptime 0, which changes when the clock is stepped.
    started: Timestamp,
}

/// Availability as one member sees it. Milliseconds are uptimes.
#[derive(Debug, Default)]
pub(crate) struct Tracker {
    journal: Journal,
    /// The journal as of the last call of `take_changes`.
    saved: Journal,
    stop: Option<Stop>,
    /// True until the stop is recorded as downtime, if this member had no quorum then, so that no other may have seen it.
    is_stop_unseen: bool,
    /// Gaps of earlier runs, in cluster time.
    earlier: Vec<Gap>,
    /// Gaps of this run. They are in uptimes, so that they follow a correction of the clock.
    current: Vec<Gap>,
    last: Option<Observed>,
    /// True if the last observation has extended a gap.
    is_in_gap: bool,
    /// Start of the latest series of adjoining gaps.
    series_start_ms: u64,
    /// No new gap reaches back beyond this.
    floor_ms: u64,
    /// End of the latest series that may belong to an outage which is not recorded yet.
    unsettled_ms: Option<u64>,
    /// When this run first saw the cluster work, and in which term.
    resumed: Option<(u64, u64)>,
    /// True from the first start of a member until it has taken over the records of the hosts.
    is_new: bool,
    is_shut_down: bool,
}

impl Tracker {
    /// Continues the journal in `slots`.
    pub(crate) fn open(slots: &[SlotData], previous: PreviousRun) -> Self {
        let saved = Journal::decode(slots);
        let mut tracker = Self {
            journal: saved.clone(),
            earlier: saved.gaps.clone(),
            is_new: saved.status.is_none(),
            saved,
            ..Self::default()
        };

        if let Some(status) = tracker.journal.status.clone() {
            tracker.end_previous_run(&status, previous);
        }
        tracker
    }

    fn end_previous_run(&mut self, status: &Status, previous: PreviousRun) {
        let time = match &status.cause {
            Some(OutageCause::AllStopped { .. }) => status.worked,
            _ => previous.last_trace(status),
        };
        let (worked_ms, stop_ms) = (status.worked.unsigned_ms(), time.unsigned_ms());

        // A gap that was open has lasted until the stop.
        let open = self
            .earlier
            .last_mut()
            .filter(|gap| gap.end_ms >= worked_ms);
        match (&status.cause, open) {
            (None, _) | (Some(OutageCause::AllStopped { .. }), None) => {}
            (Some(_), Some(gap)) => {
                gap.end_ms = gap.end_ms.max(stop_ms);
                self.is_stop_unseen = true;
            }
            (Some(cause), None) => {
                self.earlier.push(Gap {
                    start_ms: worked_ms,
                    end_ms: stop_ms,
                    terms: (status.term, status.term),
                    reason: Reason::from_cause(cause),
                });
                self.is_stop_unseen = true;
            }
        }

        // If this run ends before its first observation, its traces must not pass for those of the previous one.
        let was_shutdown = status.cause.as_ref().is_some_and(OutageCause::is_shutdown);
        self.journal.status = Some(Status {
            worked: time,
            cause: Some(OutageCause::AllStopped { was_shutdown }),
            ..status.clone()
        });
        self.journal.gaps.clone_from(&self.earlier);

        self.journal.end_downtimes(|_| true, time);
        self.stop = Some(Stop {
            time,
            is_time_known: status.is_time_known,
            term: status.term,
            was_shutdown,
        });
    }

    /// Records what this member sees. Call it every second.
    pub(crate) fn observe(&mut self, view: &ClusterView, now: Moment) {
        if self.is_shut_down {
            return;
        }

        let seen = Observed {
            uptime_ms: millis(now.uptime),
            term: view.term,
            writes: view.writes,
            offline_hosts: view
                .hosts
                .iter()
                .filter(|host| host.offline_for.is_some())
                .count(),
            started: now.time_at(Duration::ZERO),
        };
        let last = self.last.replace(seen);
        let before = last.unwrap_or(seen);
        if last.is_none() {
            self.begin_run(seen);
        }
        self.record_unseen_stop(view, seen.started);

        let was_stuck = self.is_in_gap
            && self
                .current
                .last()
                .is_some_and(|gap| gap.reason == Reason::Stuck);
        let obstacle = if seen.uptime_ms.saturating_sub(before.uptime_ms) > FROZEN_MS {
            Some(Reason::Frozen)
        } else {
            view.obstacle(&before.writes, was_stuck)
        };
        match obstacle {
            // A member that has never seen the cluster work misses nothing.
            Some(_) if self.journal.status.is_none() => return,
            Some(reason) => self.extend_gap(reason, view, before, seen),
            None => self.record_work(view, before, seen, now),
        }

        let has_stepped = before.started.distance(seen.started) >= CLOCK_STEP_MIN;
        if has_stepped {
            self.unsettled_ms = Some(seen.uptime_ms);
        }

        // If this member crashes next, it must not seem to have stopped together with a host that it has outlived.
        let has_host_changed = before.offline_hosts != seen.offline_hosts && !self.is_in_gap;
        self.update_status(now, last.is_none() || has_stepped || has_host_changed);
    }

    fn begin_run(&mut self, first: Observed) {
        self.floor_ms = first.uptime_ms;
        if let Some(mut gap) = self.stop_gap() {
            gap.end_ms = first.uptime_ms;
            gap.terms.1 = first.term;
            self.current.push(gap);
            self.unsettled_ms = Some(first.uptime_ms);
        }
    }

    /// Returns the gap before the first observation. `gaps` supplies its start.
    fn stop_gap(&self) -> Option<Gap> {
        self.stop.map(|stop| Gap {
            start_ms: 0,
            end_ms: 0,
            terms: (stop.term, stop.term),
            reason: Reason::Stopped {
                was_shutdown: stop.was_shutdown,
                is_timed: true,
            },
        })
    }

    fn record_unseen_stop(&mut self, view: &ClusterView, started: Timestamp) {
        if let Some((name, stop)) = view.own_name().zip(self.stop)
            && std::mem::take(&mut self.is_stop_unseen)
        {
            self.journal.begin_downtime(name, stop.time);
            self.journal.end_downtimes(|host| host == name, started);
        }
    }

    fn extend_gap(&mut self, reason: Reason, view: &ClusterView, before: Observed, seen: Observed) {
        let mut start_ms = before.uptime_ms;
        if matches!(reason, Reason::NoQuorum { .. }) {
            let lost_for_ms = millis(view.majority_lost_for().unwrap_or_default());
            let lost_ms = seen.uptime_ms.saturating_sub(lost_for_ms);
            start_ms = start_ms.min(lost_ms.max(self.floor_ms));
        }

        let adjoins = |end_ms: &u64| *end_ms >= self.floor_ms && end_ms + UNPROVEN_MS >= start_ms;
        let last_end_ms = self.current.last().map(|last| last.end_ms).filter(adjoins);
        match last_end_ms {
            Some(end_ms) => {
                start_ms = start_ms.min(end_ms);
                self.series_start_ms = self.series_start_ms.min(start_ms);
            }
            None => self.series_start_ms = start_ms,
        }

        // Peers seem to have been offline during a freeze, which is not their fault.
        if reason == Reason::Frozen {
            self.floor_ms = seen.uptime_ms;
        }

        match self.current.last_mut() {
            Some(last) if last_end_ms.is_some() && last.reason == reason => {
                last.end_ms = seen.uptime_ms;
                last.terms.1 = seen.term;
            }
            _ => self.push_gap(Gap {
                start_ms,
                end_ms: seen.uptime_ms,
                terms: (before.term, seen.term),
                reason,
            }),
        }

        self.is_in_gap = true;
        if self.is_series_long(seen.uptime_ms) {
            self.unsettled_ms = Some(seen.uptime_ms);
        }
    }

    /// Returns `true` if the latest series can hold an outage: it is long enough, or began with the stop.
    const fn is_series_long(&self, end_ms: u64) -> bool {
        is_outage(end_ms.saturating_sub(self.series_start_ms)) || self.is_restarting()
    }

    /// Adds a gap. To make space, two others that adjoin become one, or else the oldest after the first is forgotten.
    fn push_gap(&mut self, gap: Gap) {
        self.current.push(gap);
        if self.current.len() <= GAPS_MAX {
            return;
        }

        let removed = self.current.remove(2);
        let previous = &mut self.current[1];
        if removed.start_ms <= previous.end_ms {
            previous.end_ms = removed.end_ms;
            previous.terms.1 = removed.terms.1;
        } else {
            *previous = removed;
        }
    }

    fn record_work(&mut self, view: &ClusterView, before: Observed, seen: Observed, now: Moment) {
        if std::mem::take(&mut self.is_in_gap)
            && let Some(last) = self.current.last_mut()
        {
            last.terms.1 = seen.term;
        }

        let has_committed = seen.writes.committed_index != before.writes.committed_index;
        if has_committed || seen.writes.applied != before.writes.applied {
            self.floor_ms = seen.uptime_ms;
        }

        let (resumed_ms, _) = *self.resumed.get_or_insert((seen.uptime_ms, seen.term));
        let since_ms = self.current.last().map_or(resumed_ms, |last| last.end_ms);
        let working_for = Duration::from_millis(seen.uptime_ms.saturating_sub(since_ms));
        self.observe_hosts(view, working_for, now.time);
    }

    /// Records which hosts are down. Only a member with a quorum can tell: one without may itself be cut off.
    fn observe_hosts(&mut self, view: &ClusterView, working_for: Duration, now: Timestamp) {
        let names: Vec<&str> = view.hosts.iter().map(|host| host.name.as_str()).collect();
        self.journal.set_members(&names, now);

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

    /// Leaves the first trace of a new member, which has learned of a leader. Its first observation can be a second away.
    pub(crate) fn record_election(&mut self, term: u64, now: Moment) {
        if self.journal.status.is_none() && !self.is_shut_down {
            let status = self.status(now.uptime, None, now);
            self.journal.status = Some(Status { term, ..status });
        }
    }

    /// Records that this member is being shut down.
    pub(crate) fn record_shutdown(&mut self, now: Moment) {
        // Before the first observation, the status is still that of the previous stop.
        self.is_shut_down = true;
        if (self.last.is_none() && self.stop.is_some()) || self.journal.status.is_none() {
            return;
        }

        if let Some(last) = self.current.last_mut().filter(|_| self.is_in_gap) {
            last.end_ms = millis(now.uptime);
            self.unsettled_ms = Some(last.end_ms);
        }

        let cause = OutageCause::AllStopped { was_shutdown: true };
        self.save(self.status(now.uptime, Some(cause), now), now);
    }

    /// Returns what this member reports to the others.
    pub(crate) fn record(&self, now: Moment) -> AvailabilityRecord {
        let mut gaps = self.gaps(now);
        if let Some(last) = gaps
            .last_mut()
            .filter(|_| self.is_in_gap || self.last.is_none())
        {
            last.end_ms = OPEN;
        }

        // After a freeze, a query can come before the next observation.
        let is_late =
            |last: &Observed| millis(now.uptime).saturating_sub(last.uptime_ms) > FROZEN_MS;
        gaps.extend(self.last.filter(is_late).map(|last| {
            Gap {
                start_ms: now
                    .time_at(Duration::from_millis(last.uptime_ms))
                    .unsigned_ms(),
                end_ms: OPEN,
                terms: (last.term, last.term),
                reason: Reason::Frozen,
            }
        }));

        AvailabilityRecord {
            since_unix_ms: self.journal.since().map(Timestamp::unsigned_ms),
            now_unix_ms: now.time.unsigned_ms(),
            is_working: self.resumed.is_some() && !self.is_in_gap,
            gaps,
            pauses: self.journal.pauses().to_vec(),
            hosts: self.journal.hosts(),
        }
    }

    /// Returns all gaps in cluster time, oldest first.
    fn gaps(&self, now: Moment) -> Vec<Gap> {
        let unix_ms = |uptime_ms| now.time_at(Duration::from_millis(uptime_ms)).unsigned_ms();
        let started = now.time_at(Duration::ZERO);
        let convert = |mut gap: Gap| {
            gap.start_ms = unix_ms(gap.start_ms);
            gap.end_ms = unix_ms(gap.end_ms);
            if let (Reason::Stopped { is_timed, .. }, Some(stop)) = (&mut gap.reason, self.stop) {
                let has_moved_back = stop.time.since(started) >= CLOCK_STEP_MIN;
                *is_timed = stop.is_time_known && now.is_time_known && !has_moved_back;
                let start = if *is_timed {
                    stop.time.min(started)
                } else {
                    stop.time
                };
                gap.start_ms = start.unsigned_ms();
            }
            gap
        };

        let unobserved = self.stop_gap().filter(|_| self.last.is_none());
        let current = self.current.iter().cloned().chain(unobserved);
        self.earlier
            .iter()
            .cloned()
            .chain(current.map(convert))
            .collect()
    }

    /// Drops the gaps that have ended by `until`, because the outages in them are among the `recorded` ones.
    pub(crate) fn settle(&mut self, recorded: &[Pause], until: Timestamp, now: Moment) {
        self.journal.set_pauses(recorded, until);

        let until_ms = millis(now.uptime.saturating_sub(now.time.since(until)));
        if self.last.is_none() || self.is_shut_down || until_ms == 0 {
            return;
        }

        self.current.retain(|gap| gap.end_ms > until_ms);
        if !self.current.iter().any(|gap| gap.reason.is_stop()) {
            self.earlier.clear();
        }
        self.floor_ms = self.floor_ms.max(until_ms);

        if self
            .unsettled_ms
            .take_if(|end_ms| *end_ms <= until_ms)
            .is_some()
        {
            self.journal.gaps.clear();
        }
    }

    /// Lets a new member take over what the others know about the hosts, once.
    pub(crate) fn inherit(&mut self, hosts: &[HostAvailability]) {
        if self.resumed.is_some() && std::mem::take(&mut self.is_new) {
            self.journal.adopt_hosts(hosts);
        }
    }

    /// Returns a number that changes whenever this member has seen something that may be an outage; 0 if it has not.
    pub(crate) fn version(&self) -> u64 {
        let is_due = self.is_new && self.resumed.is_some();
        self.unsettled_ms.map_or(u64::from(is_due), |ms| ms.max(1))
    }

    /// Returns `true` if this member has been restarted, and has not seen the cluster work since.
    pub(crate) const fn is_restarting(&self) -> bool {
        self.stop.is_some() && self.resumed.is_none()
    }

    /// Returns the term in which this run first saw the cluster work, and when that was by the present clock. A host
    /// without a hardware clock often serves before NTP has set its time. `None` once a step would have another reason.
    pub(crate) fn resumption(&self, now: Moment) -> Option<(u64, Timestamp)> {
        let (uptime_ms, term) = self.resumed?;
        let is_known = self.stop?.is_time_known && now.is_time_known;
        let time = now.time_at(Duration::from_millis(uptime_ms));
        (is_known && now.uptime < CLOCK_SYNC_WINDOW).then_some((term, time))
    }

    /// Returns all slots of the journal if it has changed since the last call.
    pub(crate) fn take_changes(&mut self) -> Option<Vec<SlotData>> {
        if self.journal == self.saved {
            return None;
        }

        self.saved.clone_from(&self.journal);
        Some(self.journal.encode())
    }

    /// Brings the status up to date. Its time alone is no reason for a disk write, and neither is a short gap.
    fn update_status(&mut self, now: Moment, is_due: bool) {
        let status = match self.current.last().filter(|_| self.is_in_gap) {
            None => self.status(now.uptime, None, now),
            Some(last) if self.is_series_long(last.end_ms) => {
                let start = Duration::from_millis(self.series_start_ms);
                self.status(start, Some(last.reason.to_cause()), now)
            }
            Some(_) => return,
        };

        // Without a quorum, this member cannot tell when a host returns.
        if status.cause.is_some() {
            self.journal.end_downtimes(|_| true, status.worked);
        }

        let is_current = self.journal.status.as_ref().is_some_and(|saved| {
            let drift_ms = saved.clock_offset_ms.abs_diff(status.clock_offset_ms);
            Duration::from_millis(drift_ms) < CLOCK_STEP_MIN
                && saved.is_time_known == status.is_time_known
                && saved.cause.is_some() == status.cause.is_some()
                && (saved.term == status.term || status.cause.is_some())
        });
        if is_due || !is_current {
            self.save(status, now);
        }
    }

    fn save(&mut self, status: Status, now: Moment) {
        let mut gaps = self.gaps(now);
        let kept = self.unsettled_ms.map_or(0, |_| GAPS_MAX);
        gaps.drain(..gaps.len().saturating_sub(kept));

        self.journal.gaps = gaps;
        self.journal.status = Some(status);
    }

    fn status(&self, worked: Duration, cause: Option<OutageCause>, now: Moment) -> Status {
        Status {
            term: self.last.map_or(0, |last| last.term),
            worked: now.time_at(worked),
            is_time_known: now.is_time_known,
            clock_offset_ms: now.clock_offset_ms,
            cause,
        }
    }
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}
