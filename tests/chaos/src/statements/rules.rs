//! What the manual promises about each condition of a site. Every grace period and tolerance is in this file.

use Level::{Advice, Critical, Warning};

use crate::model::HostId;

impl Condition {
    /// The manual's pages `health-checks` and `notifications` state the main ones of these times. See [`Rule`] for the columns.
    #[rustfmt::skip]
    pub(super) const fn rule(self) -> Rule {
        match self {
            //                                 severity  grace  notify clear
            Self::Down(_)               => row(Warning,  15.0,  15.0,  20.0),
            Self::NotVoting(_)          => row(Warning,  60.0,  15.0,  20.0),
            // It is notified after ten election timeouts.
            Self::NoQuorum              => row(Critical, 0.0,   20.0,  20.0),
            // The first failure comes with the next change log, which is saved every 10 s.
            Self::BackupsFail           => row(Warning,  310.0, 15.0,  30.0),
            // The first failure comes with the next snapshot, which the scenario takes every 20 s.
            Self::BackupsNotPruned      => row(Warning,  320.0, 15.0,  45.0),
            Self::ApplicationLacksFiles => row(Warning,  60.0,  15.0,  30.0),
            // Writes that time out count toward the error rate for a minute.
            Self::DiskFull(_)           => row(Critical, 0.0,   15.0,  75.0),
            Self::SlowDisk(_)           => row(Warning,  60.0,  15.0,  75.0),
            Self::QuotaNearlyFull       => row(Warning,  0.0,   15.0,  20.0),
            // Watches are scanned every 10 s.
            Self::WatcherFrozen         => row(Warning,  40.0,  15.0,  20.0),
            // The host must first notice the other cluster, and rejoin.
            Self::DataSetAside(_)       => row(Warning,  15.0,  15.0,  20.0),

            // These may be reported, but need not be.
            Self::Starting(_)           => row(Warning,  NEVER, NEVER, 5.0),
            Self::Replaced(_)           => row(Advice,   NEVER, NEVER, 30.0),
            Self::ClockBehind(_)        => row(Warning,  NEVER, NEVER, 20.0),
            Self::Failover              => row(Critical, NEVER, NEVER, 10.0),
            Self::Blackout              => row(Critical, NEVER, NEVER, 20.0),
            Self::SlowSync              => row(Critical, NEVER, NEVER, 75.0),
            Self::Stall                 => row(Critical, NEVER, NEVER, 15.0),
        }
    }
}

/// Added to each delay, for the time that members need to detect a change and to exchange their reports.
pub(super) const MARGIN: Seconds = 15.0;
/// A restart or a join that takes less time is routine, and the other members must not warn of it.
pub(super) const ROUTINE_MAX: Seconds = 15.0;
/// Delay of the notification of a replacement, or of an outage that has ended.
pub(super) const NOTIFY_EVENT: Seconds = 30.0;
/// Delay of the notification that a check passes again.
pub(super) const NOTIFY_RESOLUTION: Seconds = 20.0;
/// A notification may concern a condition that could last be reported this long ago.
pub(super) const NOTIFY_LATEST: Seconds = 45.0;
/// An outage, or the downtime of a host, must be listed if it lasts this long.
pub(super) const OUTAGE_MIN: Seconds = 20.0;
/// Maximum difference between the start or duration of an outage and what the client saw.
pub(super) const OUTAGE_TOLERANCE: Seconds = 6.0;
/// The same for a blackout, whose start is the last moment that a member recorded.
pub(super) const BLACKOUT_TOLERANCE: Seconds = 10.0;
/// The same for the downtime of a host, which the others need some seconds to notice.
pub(super) const DOWNTIME_TOLERANCE: Seconds = 10.0;
/// Maximum error in the recorded time of a change.
pub(super) const CHANGE_TIME_TOLERANCE: Seconds = 5.0;
/// The `health-ping-interval` of the sites.
pub(super) const PING_INTERVAL: Seconds = 20.0;

const NEVER: Seconds = f64::INFINITY;

/// A duration, or a Unix time.
pub(super) type Seconds = f64;

/// Something that is true of a site for a time, because the tester has caused or measured it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    /// The member of a host is dead or frozen.
    Down(HostId),
    /// A listed host is kept from becoming a voter.
    NotVoting(HostId),
    /// Some members run, but fewer than a majority.
    NoQuorum,
    BackupsFail,
    BackupsNotPruned,
    ApplicationLacksFiles,
    DiskFull(HostId),
    /// Every write to a host's log is delayed.
    SlowDisk(HostId),
    QuotaNearlyFull,
    /// A client does not read its watch, and the buffers of its connection are full.
    WatcherFrozen,
    /// A host has booted with this site's data, which the cluster on the other hosts lacks.
    DataSetAside(HostId),
    /// From the start or the clean stop of a server until it is ready. Its own statements are not judged meanwhile.
    Starting(HostId),
    /// The moment at which a spare boots in the place of a host.
    Replaced(HostId),
    ClockBehind(HostId),
    /// The moment at which a member fails that may be the leader.
    Failover,
    /// No member runs.
    Blackout,
    /// Some syncs are slow. This explains only a warning of a slow disk.
    SlowSync,
    /// The tester's own host has stalled for long enough to cause an election.
    Stall,
}

impl Condition {
    /// Returns the host that a report of this condition must name.
    pub(super) const fn host(self) -> Option<HostId> {
        match self {
            Self::Down(host)
            | Self::NotVoting(host)
            | Self::DiskFull(host)
            | Self::SlowDisk(host)
            | Self::DataSetAside(host)
            | Self::Starting(host)
            | Self::Replaced(host)
            | Self::ClockBehind(host) => Some(host),
            _ => None,
        }
    }

    /// Returns how long the condition must last for both its report and its notification to be overdue.
    pub(super) const fn hold_time(self) -> Seconds {
        let rule = self.rule();
        rule.grace + rule.notify + MARGIN + 1.0
    }
}

/// The severity of a statement, with its value in `kvorum_health_check_status`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Advice = 1,
    Warning = 2,
    Critical = 3,
}

/// How a condition is reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    /// The severity that it requires, and the highest that it explains.
    pub(super) level: Level,
    /// Time after its start from which every member must report it.
    pub(super) grace: Seconds,
    /// Further time until its notification.
    pub(super) notify: Seconds,
    /// Time after its end in which it may still be reported. This includes a margin.
    pub(super) clear: Seconds,
}

const fn row(level: Level, grace: Seconds, notify: Seconds, clear: Seconds) -> Rule {
    Rule {
        level,
        grace,
        notify,
        clear,
    }
}
