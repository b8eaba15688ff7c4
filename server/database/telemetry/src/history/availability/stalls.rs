//! Outages that only the writes show: the members are connected and elect leaders, but nothing commits.
//!
//! Each member remembers when it applied no write, and when its clients were waiting for one. A *stall* is a time in which
//! clients waited, and no member of a majority applied anything. These periods are kept in memory only, so an idle site
//! writes nothing. The leader adds a stall to its journal, and extends it there while it lasts.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use kvorum_admin_api::availability::{Outage, OutageCause};

use super::observation::{ClusterView, Moment, WriteCounts};
use super::record::{Pause, Period, WaitRecord, WriteRecord};

/// Shortest stall, and longest time between two attempts that belong to the same one.
const STALL_MIN: Duration = Duration::from_secs(5);
const STALL_MIN_MS: u64 = 1000 * STALL_MIN.as_secs();
/// An event happened between two observations, so half of their interval is the best estimate.
const HALF_INTERVAL: Duration = Duration::from_millis(500);
const PERIODS_MAX: usize = 32;
/// A leader that has failed by itself is replaced within this many election timeouts, and by one election.
const FAILOVER_TIMEOUTS: u32 = 3;

/// A period in which clients of one member waited, and it applied no write.
#[derive(Clone, Debug)]
struct Wait {
    start: Duration,
    end: Duration,
    leading_s: u32,
    elections: u32,
    is_shared: bool,
    /// The voters that were not online when the quorum was last missing, and for how long it had been missing then.
    offline: (Vec<String>, Duration),
}

impl Wait {
    /// Returns the voters whose absence explains it. Those that were absent only briefly do not.
    fn culprits(&self) -> Vec<String> {
        let (names, missing_for) = &self.offline;
        if *missing_for * 2 >= self.end - self.start {
            names.clone()
        } else {
            Vec::new()
        }
    }
}

/// The writes of one member. Times are uptimes.
#[derive(Debug, Default)]
pub(super) struct WriteObserver {
    counts: WriteCounts,
    term: u64,
    /// Number of voters; `None` unless this member is one.
    voters: Option<usize>,
    last_applied: Duration,
    quiet: VecDeque<(Duration, Duration)>,
    waits: VecDeque<Wait>,
}

impl WriteObserver {
    pub(super) fn observe(&mut self, view: &ClusterView, uptime: Duration) {
        let (before, counts) = (
            std::mem::replace(&mut self.counts, view.writes),
            view.writes,
        );
        let has_elected = std::mem::replace(&mut self.term, view.term) != view.term;
        let voters = view.hosts.iter().filter(|host| host.is_voter);
        self.voters = voters
            .clone()
            .any(|host| host.is_self)
            .then(|| voters.count());

        if counts.applied != before.applied {
            let applied = uptime.saturating_sub(HALF_INTERVAL);
            if applied >= self.last_applied + STALL_MIN {
                push_bounded(&mut self.quiet, (self.last_applied, applied));
            }
            self.last_applied = applied;
            return;
        }

        // The writes that followers have forwarded wait in the leader's log.
        let is_log_stuck = view.is_leader
            && counts.committed_index == before.committed_index
            && before.last_index > counts.committed_index;
        // After one rejected write, full disks need no further attempts to show that they still reject them.
        let is_waiting =
            |wait: &Wait| wait.end > self.last_applied && wait.end + STALL_MIN >= uptime;
        let is_still_full = counts.are_disks_full && self.waits.back().is_some_and(is_waiting);
        if counts.started <= before.ended && !is_log_stuck && !is_still_full {
            return;
        }

        let mut wait = self
            .waits
            .pop_back_if(|wait| is_waiting(wait))
            .unwrap_or(Wait {
                // A write from before the last observation has waited for at least one more interval.
                start: uptime.saturating_sub(
                    HALF_INTERVAL * if before.started > before.ended { 3 } else { 1 },
                ),
                end: uptime,
                leading_s: 0,
                elections: 0,
                is_shared: false,
                offline: (Vec::new(), Duration::ZERO),
            });
        wait.end = uptime;
        wait.leading_s += u32::from(view.is_leader);
        wait.elections += u32::from(has_elected);
        wait.is_shared |= counts.are_disks_full
            || wait.elections > 1
            || Duration::from_secs(wait.leading_s.into())
                > view.election_timeout * FAILOVER_TIMEOUTS;
        if let Some(OutageCause::NoQuorum { unreachable }) = view.obstacle() {
            wait.offline = (unreachable, view.majority_lost_for().unwrap_or_default());
        }
        push_bounded(&mut self.waits, wait);
    }

    /// Returns the end of the last wait that lasted for more than one observation.
    pub(super) fn last_wait(&self) -> Duration {
        let lasting = self
            .waits
            .iter()
            .rfind(|wait| wait.end - wait.start > 2 * HALF_INTERVAL);
        lasting.map_or(Duration::ZERO, |wait| wait.end)
    }

    pub(super) fn record(&self, now: Moment) -> Option<WriteRecord> {
        let unix_ms = |uptime| now.time_at(uptime).unsigned_ms();
        let ended = self
            .quiet
            .iter()
            .map(|(start, end)| (unix_ms(*start), unix_ms(*end)));
        let wait = |wait: &Wait| WaitRecord {
            period: (unix_ms(wait.start), unix_ms(wait.end + HALF_INTERVAL)),
            is_shared: wait.is_shared,
            offline: wait.culprits(),
        };

        Some(WriteRecord {
            voters: self.voters?,
            running: (unix_ms(Duration::ZERO), unix_ms(now.uptime)),
            quiet: ended
                .chain([(unix_ms(self.last_applied), u64::MAX)])
                .collect(),
            waits: self.waits.iter().map(wait).collect(),
        })
    }
}

fn push_bounded<T>(list: &mut VecDeque<T>, item: T) {
    if list.len() == PERIODS_MAX {
        list.pop_front();
    }
    list.push_back(item);
}

fn intersect(first: Period, second: Period) -> Option<Period> {
    Some((first.0.max(second.0), first.1.min(second.1))).filter(|(start, end)| start < end)
}

/// Returns the stalls of the cluster, oldest first.
pub(super) fn find(records: &[&WriteRecord]) -> Vec<Pause> {
    let voters = records
        .iter()
        .map(|record| record.voters)
        .max()
        .unwrap_or(0);
    let now_ms = records
        .iter()
        .map(|record| record.running.1)
        .max()
        .unwrap_or(0);
    let tolerated = voters.saturating_sub(1) / 2;

    let mut stalls = Vec::new();
    for quiet in quiet_everywhere(records, voters) {
        for waits in joined_waits(records, quiet) {
            let period = waits.cluster_period(tolerated);
            let Some((start, end)) = period.filter(|(start, end)| start + STALL_MIN_MS <= *end)
            else {
                continue;
            };

            stalls.push(Pause {
                end_unix_ms: end,
                term: None,
                is_brief: false,
                was_stopped: false,
                outage: Outage {
                    start_unix_ms: start,
                    duration_ms: Some(end - start),
                    is_upper_bound: false,
                    is_ongoing: quiet.1 == u64::MAX && end + STALL_MIN_MS > now_ms,
                    is_unconfirmed: false,
                    cause: OutageCause::NoQuorum {
                        unreachable: waits.offline.into_iter().collect(),
                    },
                },
            });
        }
    }
    stalls
}

/// Returns the periods in which a majority of the voters was running, and none of them applied a write.
fn quiet_everywhere(records: &[&WriteRecord], voters: usize) -> Vec<Period> {
    let mut starts = Vec::from_iter(records.iter().map(|record| record.running.0));
    starts.sort_unstable();
    let mut periods = Vec::from_iter(starts.get(voters / 2).map(|start| (*start, u64::MAX)));

    for record in records {
        // A member cannot contradict the others about the time before its start.
        let mut quiet = record.quiet.clone();
        match quiet
            .first_mut()
            .filter(|first| first.0 == record.running.0)
        {
            Some(first) => first.0 = 0,
            None => quiet.insert(0, (0, record.running.0)),
        }
        periods = periods
            .iter()
            .flat_map(|period| quiet.iter().filter_map(|own| intersect(*period, *own)))
            .collect();
    }
    periods
}

/// Waits that follow each other closely.
#[derive(Default)]
struct JoinedWaits {
    end: u64,
    /// From the first to the last wait of each member.
    members: BTreeMap<usize, Period>,
    /// The waits that a failure of their member cannot explain.
    shared: Vec<Period>,
    /// The voters that those waits blame. A member that has failed itself would blame all others.
    offline: BTreeSet<String>,
}

impl JoinedWaits {
    /// Returns the part that the failure of `tolerated` members cannot explain. Clients that wait only for failed members
    /// say nothing about the others.
    fn cluster_period(&self, tolerated: usize) -> Option<Period> {
        let (mut starts, mut ends): (Vec<u64>, Vec<u64>) = self.members.values().copied().unzip();
        starts.sort_unstable();
        ends.sort_unstable();

        let common = starts
            .into_iter()
            .zip(ends.into_iter().rev())
            .nth(tolerated);
        self.shared.iter().copied().chain(common).reduce(span)
    }
}

fn span(first: Period, second: Period) -> Period {
    (first.0.min(second.0), first.1.max(second.1))
}

/// Groups the waits within a period.
fn joined_waits(records: &[&WriteRecord], within: Period) -> Vec<JoinedWaits> {
    let mut waits = Vec::new();
    for (member, record) in records.iter().enumerate() {
        waits.extend(
            record
                .waits
                .iter()
                .filter_map(|wait| Some((intersect(wait.period, within)?, wait, member))),
        );
    }
    waits.sort_by_key(|(period, ..)| *period);

    let mut joined: Vec<JoinedWaits> = Vec::new();
    for (period, wait, member) in waits {
        let mut group = joined
            .pop_if(|last| period.0 <= last.end + STALL_MIN_MS)
            .unwrap_or_default();
        group.end = group.end.max(period.1);
        if wait.is_shared {
            group.shared.push(period);
            group.offline.extend(wait.offline.iter().cloned());
        }
        let own = group.members.entry(member).or_insert(period);
        *own = span(*own, period);
        joined.push(group);
    }
    joined
}
