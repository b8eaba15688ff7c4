//! Input of the tracker: what a member sees at one moment.

use std::time::Duration;

use kvorum_types::Timestamp;

use super::record::Reason;

/// One reading of both clocks of a member.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Time since the member started, by the monotonic clock.
    pub uptime: Duration,
    /// Cluster time.
    pub time: Timestamp,
    /// False if no clock is set, so that `time` is only a lower bound.
    pub is_time_known: bool,
    /// Cluster time minus the time of this host's clock, in milliseconds.
    pub clock_offset_ms: i64,
}

impl Moment {
    /// Returns the cluster time at an earlier uptime.
    pub(super) fn time_at(self, uptime: Duration) -> Timestamp {
        self.time - self.uptime.saturating_sub(uptime)
    }
}

/// The cluster as one member sees it.
#[derive(Clone, Debug)]
pub struct ClusterView {
    /// Current term.
    pub term: u64,
    /// True if this member knows the leader of that term.
    pub has_leader: bool,
    /// True if it is that leader.
    pub is_leader: bool,
    /// All members, including this one.
    pub hosts: Vec<HostView>,
    /// Progress of the writes.
    pub writes: WriteCounts,
}

/// Numbers of puts, deletions and transactions since the start of a member, and the position of its log.
#[derive(Clone, Copy, Debug, Default)]
pub struct WriteCounts {
    /// Writes that its own clients have attempted.
    pub started: u64,
    /// Those of them that no longer wait, whatever their result.
    pub ended: u64,
    /// Writes of all members that it has applied, even if they were rejected then.
    pub applied: u64,
    /// Index of its last entry.
    pub last_index: u64,
    /// Index of the last entry that it knows to be committed.
    pub committed_index: u64,
    /// True if no member is known to have disk space for a put, and a majority is known to have none.
    pub are_disks_full: bool,
}

/// One member of a [`ClusterView`].
#[derive(Clone, Debug)]
pub struct HostView {
    /// Name of the member; empty until its first start.
    pub name: String,
    /// False for a learner.
    pub is_voter: bool,
    /// True for the observing member.
    pub is_self: bool,
    /// Time for which it has taken no part in commits; `None` if it is online.
    pub offline_for: Option<Duration>,
}

impl ClusterView {
    /// Returns why this member has not seen the cluster work since it had the counts `before`; `None` if it has.
    pub(super) fn obstacle(&self, before: &WriteCounts, was_stuck: bool) -> Option<Reason> {
        // Without a leader, an applied write may come from the replay of the log.
        let writes = &self.writes;
        if self.has_leader && writes.applied != before.applied {
            return None;
        }

        if !self.has_majority() {
            let names = self.offline_voters().map(|host| host.name.clone());
            let mut unreachable: Vec<_> = names.filter(|name| !name.is_empty()).collect();
            unreachable.sort();
            return Some(Reason::NoQuorum { unreachable });
        }
        if !self.has_leader {
            return Some(Reason::NoLeader);
        }

        // The writes of other members' clients wait in the log.
        let is_log_stuck = writes.committed_index == before.committed_index
            && before.last_index > writes.committed_index;
        let is_waiting = is_log_stuck || writes.started > before.ended;

        // After one rejected write, full disks need no further attempts to show that they still reject them.
        let is_full = writes.are_disks_full && (is_waiting || was_stuck);
        if is_full || (self.is_leader && is_waiting) {
            return Some(Reason::Stuck);
        }
        is_waiting.then_some(Reason::Waiting)
    }

    /// Returns how long a majority has been missing at least. A stalled disk is noticed only after some seconds.
    pub(super) fn majority_lost_for(&self) -> Option<Duration> {
        let durations = self.offline_voters().filter_map(|host| host.offline_for);
        durations.min().filter(|_| !self.has_majority())
    }

    /// Returns the name of the observing member, unless it is not listed yet.
    pub(super) fn own_name(&self) -> Option<&str> {
        let own = self.hosts.iter().find(|host| host.is_self);
        own.map(|host| host.name.as_str())
    }

    fn has_majority(&self) -> bool {
        let voters = self.hosts.iter().filter(|host| host.is_voter).count();
        voters - self.offline_voters().count() > voters / 2
    }

    fn offline_voters(&self) -> impl Iterator<Item = &HostView> {
        let hosts = self.hosts.iter();
        hosts.filter(|host| host.is_voter && host.offline_for.is_some())
    }
}
