//! Content of the five tiles. Rates and latencies cover the selected time range; counts and the leader are those at its end.

use std::cmp::Reverse;

use kvorum_admin_api::LeaderChangeCause;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::health::{CheckRemedy, Severity, leader_of_others, member_label};
use kvorum_admin_api::quorum::Quorum;
use kvorum_admin_api::slowness::{self, SLOW_MS};
use kvorum_admin_api::{
    HistoryPoint, Latency, LatencyQuantiles, LeaderChange, Overview, explain, format,
};

use crate::charts::history::SpanHistory;
use crate::charts::leadership;
use crate::charts::lines::{Line, Members};
use crate::charts::plot::{self, TimeRange, Unit};
use crate::components::tile::Stat;

/// Time for which the cause of an unplanned leader change is pointed out.
const RECENT_CHANGE_MS: u64 = 3_600_000;
const NO_DATA: &str = "no data in this range";

/// Returns `true` if too few voters are online to commit a write. A leader shows that the others can still commit, unless
/// a stalled disk keeps it in office.
pub fn lacks_quorum(overview: &Overview) -> bool {
    let is_stalled = overview.members.iter().any(|member| member.is_disk_stalled);
    (overview.raft.leader_id.is_none() || is_stalled) && !Quorum::of(&overview.members).is_met()
}

/// Returns the rate of puts, deletions and transactions.
pub fn writes_per_s(point: &HistoryPoint) -> f64 {
    let requests = point.requests;
    requests.put + requests.delete + requests.txn
}

/// Returns the number of keys over time.
pub fn key_counts(members: Members<'_>) -> Line {
    members.max("", "", &|point| Some(point.keys.into()))
}

/// Returns the number of watchers over time.
pub fn watcher_counts(members: Members<'_>) -> Line {
    members.total("", "", &|point| Some(point.watchers.into()))
}

/// What the history says about the selected range. A value is `None` if it was not recorded.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct RangeSummary {
    /// False until the history has arrived.
    is_loaded: bool,
    time: TimeRange,
    /// True if the range does not follow the current time, so that the live state says nothing about it.
    is_absolute: bool,
    first_keys: Option<f64>,
    last_keys: Option<f64>,
    /// True if only coarser points than the range asks for are left, so that they do not begin and end with it.
    is_coarse: bool,
    last_watchers: Option<f64>,
    last_leader: Option<String>,
    writes_per_s: Option<f64>,
    events_per_s: Option<f64>,
    commit: Option<LatencyQuantiles>,
    /// Name and p99 of the member with the slowest fsyncs.
    slowest_fsync: Option<(String, f64)>,
    /// True if a disk is the reason for slow fsyncs.
    is_disk_slow: bool,
    /// Name and last free disk space of each member.
    free_bytes: Vec<(String, u64)>,
}

impl RangeSummary {
    pub fn new(history: &SpanHistory) -> Self {
        let members = Members::new(&history.response, None);
        let time = history.time();
        let keys = key_counts(members);
        let first_keys = keys.values().next();

        Self {
            is_loaded: true,
            time,
            is_absolute: history.span.end_unix_s.is_some(),
            first_keys,
            is_coarse: (members.reports().filter_map(|points| points.first()))
                .any(|first| first.resolution_s > history.response.step_s),
            last_keys: plot::value_at(&keys.points, time.end_ms),
            last_watchers: plot::value_at(&watcher_counts(members).points, time.end_ms),
            last_leader: members.leader(),
            writes_per_s: members.rate(&|point| Some(writes_per_s(point))),
            events_per_s: members.rate(&|point| Some(point.watch_events_per_s)),
            commit: members.quantiles(Latency::Commit),
            slowest_fsync: members.slowest(Latency::Fsync),
            is_disk_slow: slowness::disk_speed(&history.response, None)
                .verdict
                .is_bad(),
            free_bytes: history
                .response
                .members
                .iter()
                .filter_map(|member| {
                    Some((member.label(), member.report()?.last()?.disk_free_bytes))
                })
                .collect(),
        }
    }

    /// Says that no `events` occurred, or that this is unknown.
    fn describe_absence(&self, events: &str) -> String {
        match self.first_keys {
            Some(_) => format!("no {events}"),
            None => self.describe_gap(),
        }
    }

    /// Says that the range has no data, once that is known.
    fn describe_gap(&self) -> String {
        if self.is_loaded { NO_DATA } else { "" }.to_owned()
    }
}

/// Content of all tiles.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TileStats {
    pub keys: Stat,
    pub watches: Stat,
    pub leader: Stat,
    pub commit: Stat,
    pub disk: Stat,
    /// True if `disk` shows free space instead of the fsync latency.
    pub is_space_low: bool,
}

impl TileStats {
    /// Combines the history with the live state. `overview` is `None` if the console's member does not respond.
    pub fn new(
        overview: Option<&Overview>,
        range: &RangeSummary,
        changes: &[LeaderChange],
    ) -> Self {
        if range.is_absolute {
            return Self::absolute(range, changes);
        }

        let Some(overview) = overview else {
            return Self::missing("member not responding");
        };

        // Without a quorum, the member's state may be outdated, and blocked writes have no latency.
        let leader = leader(overview, changes, range.time);
        let stalled = stalled_disks(overview);
        if lacks_quorum(overview) {
            let missing = Self::missing("no quorum");
            return Self {
                leader,
                disk: stalled.unwrap_or_else(|| missing.disk.clone()),
                ..missing
            };
        }

        let now = &overview.now;
        let (disk, is_space_low) =
            stalled.map_or_else(|| live_disk(overview, range), |stalled| (stalled, false));
        Self {
            keys: keys((!now.is_starting).then_some(now.store.keys as f64), range),
            watches: live_watches(overview, range),
            leader,
            commit: commit(range),
            disk,
            is_space_low,
        }
    }

    fn absolute(range: &RangeSummary, changes: &[LeaderChange]) -> Self {
        let note = format!("at the end · {}", count_changes(changes, range.time));
        Self {
            keys: keys(range.last_keys, range),
            watches: watches(range.last_watchers, range),
            leader: Stat::new(range.last_leader.as_deref().unwrap_or("–"), note),
            commit: commit(range),
            disk: disk(range),
            is_space_low: false,
        }
    }

    fn missing(reason: &str) -> Self {
        let stat = Stat::new("–", reason);
        Self {
            keys: stat.clone(),
            watches: stat.clone(),
            leader: stat.clone(),
            commit: stat.clone(),
            disk: stat,
            is_space_low: false,
        }
    }
}

fn keys(count: Option<f64>, range: &RangeSummary) -> Stat {
    let growth = count
        .zip(range.first_keys)
        .map(|(last, first)| (last - first) as i64);
    let writes = range
        .writes_per_s
        .map(|per_s| format::frequency(per_s, "writes"));

    let note = match (growth, writes) {
        (_, None) => range.describe_gap(),
        (None | Some(0), Some(writes)) => writes,
        (Some(growth), Some(writes)) => {
            let sign = if growth > 0 { "+" } else { "" };
            let about = if range.is_coarse { "about " } else { "" };
            format!("{about}{sign}{} · {writes}", format::signed(growth))
        }
    };
    Stat::measured(count, Unit::Count, "", note)
}

fn watches(count: Option<f64>, range: &RangeSummary) -> Stat {
    let note = match range.events_per_s {
        Some(per_s) => format::frequency(per_s, "events"),
        None => range.describe_gap(),
    };
    Stat::measured(count, Unit::Count, "", note)
}

fn live_watches(overview: &Overview, range: &RangeSummary) -> Stat {
    let stat = watches(Some(overview.now.cluster.watchers as f64), range);
    let mut remedies = overview
        .checks
        .iter()
        .filter_map(|check| check.remedy.as_ref());

    if remedies.any(|remedy| matches!(remedy, CheckRemedy::CancelWatch(_))) {
        Stat::new(stat.value, "a watcher is stuck").warn_if(true)
    } else {
        stat
    }
}

fn commit(range: &RangeSummary) -> Stat {
    let note = match range.commit {
        Some(commit) => format!("median {}", format::millis(commit.p50_ms)),
        None => range.describe_absence("writes"),
    };
    let p99_ms = range.commit.map(|commit| commit.p99_ms);
    latency(p99_ms, "p99", note, p99_ms > Some(SLOW_MS))
}

fn disk(range: &RangeSummary) -> Stat {
    let (p99_ms, note) = match &range.slowest_fsync {
        Some((name, p99_ms)) => (Some(*p99_ms), format!("on {name}")),
        None => (None, range.describe_absence("fsyncs")),
    };
    latency(p99_ms, "fsync p99", note, range.is_disk_slow)
}

fn latency(p99_ms: Option<f64>, suffix: &str, note: String, is_slow: bool) -> Stat {
    Stat {
        value_severity: is_slow.then_some(Severity::Warning),
        ..Stat::measured(p99_ms, Unit::Millis, suffix, note)
    }
}

/// Returns the severity of a failing check about a member.
pub fn alert(overview: &Overview, name: CheckName, member: Option<&str>) -> Option<Severity> {
    let checks = overview
        .checks
        .iter()
        .filter(|check| check.name == name && member.is_none_or(|member| check.subject == member));
    checks
        .filter_map(|check| match check.severity {
            CheckSeverity::Critical => Some(Severity::Critical),
            CheckSeverity::Warning => Some(Severity::Warning),
            CheckSeverity::Advice | CheckSeverity::Unknown => None,
        })
        .max()
}

/// Names the members whose disks have stalled. Their pending writes are in no latency yet.
fn stalled_disks(overview: &Overview) -> Option<Stat> {
    let stalled = overview
        .members
        .iter()
        .filter(|member| member.is_disk_stalled);
    let names = Vec::from_iter(stalled.clone().map(member_label));
    let is_full = stalled.clone().all(|member| member.is_disk_full);
    let state = if is_full { "Full" } else { "Stalled" };

    (!names.is_empty()).then(|| Stat {
        value_severity: Some(Severity::Critical),
        ..Stat::new(state, format!("on {}", names.join(" and ")))
    })
}

/// Shows what is closest to its limit: the space on one disk, the quota, or else the fsync latency. Also returns
/// whether that is space.
fn live_disk(overview: &Overview, range: &RangeSummary) -> (Stat, bool) {
    let store = overview.now.store;
    let quota = (!matches!(store.quota_bytes.cast_signed(), 0 | i64::MAX)).then(|| {
        (
            alert(overview, CheckName::Quota, None),
            store.quota_bytes.saturating_sub(store.db_size),
            "in the quota".to_owned(),
        )
    });
    let disks = range.free_bytes.iter().map(|(name, bytes)| {
        (
            alert(overview, CheckName::DiskSpace, Some(name)),
            *bytes,
            format!("on {name}"),
        )
    });
    // The history has 0 for a disk that was not measured.
    let scarcest = disks
        .filter(|(severity, bytes, _)| severity.is_some() || *bytes > 0)
        .chain(quota)
        .max_by_key(|(severity, bytes, _)| (*severity, Reverse(*bytes)));

    let fsync = disk(range);
    match scarcest {
        Some((value_severity @ Some(_), bytes, place)) => {
            let free = Stat::measured(Some(bytes as f64), Unit::Bytes, "free", place);
            (
                Stat {
                    value_severity,
                    ..free
                },
                true,
            )
        }
        // Until the history has loaded, a disk may have less space than the quota.
        Some((None, bytes, place))
            if fsync.value_severity.is_none() && !range.free_bytes.is_empty() =>
        {
            let note = format!("{} free {place}", format::bytes(bytes));
            (Stat { note, ..fsync }, false)
        }
        _ => (fsync, false),
    }
}

/// Formats a duration in its largest unit.
fn round_duration(ms: u64) -> String {
    let text = format::duration(ms);
    text.split(' ').take(2).collect::<Vec<_>>().join(" ")
}

/// Returns a phrase such as "2 changes". The first election of a cluster replaces no leader.
fn count_changes(changes: &[LeaderChange], time: TimeRange) -> String {
    let is_counted = |change: &&LeaderChange| {
        (time.start_ms()..=time.end_ms).contains(&change.unix_ms) && !change.previous.is_empty()
    };
    let count = changes.iter().filter(is_counted).count() as u64;
    format::plural(count, "change", "changes")
}

/// Returns the tile of a member without a leader; `None` if it has one. Only its own writes are known to be blocked.
pub fn missing_leader(overview: &Overview) -> Option<Stat> {
    if overview.raft.leader_id.is_some() {
        return None;
    }

    let stat = match leader_of_others(overview) {
        Some((_, leader)) => Stat::new(&leader.name, "no contact from here"),
        None => Stat::new("None", "writes are blocked here"),
    };
    Some(Stat {
        severity: Some(Severity::Critical),
        ..stat
    })
}

/// Names the leader, with its time in office and either a recent failure or the number of changes.
fn leader(overview: &Overview, changes: &[LeaderChange], time: TimeRange) -> Stat {
    let raft = &overview.raft;
    if let Some(stat) = missing_leader(overview) {
        return stat;
    }

    let Some(latest) = changes.first().filter(|latest| latest.term == raft.term) else {
        return Stat::new(&raft.leader_name, "");
    };
    let in_office_ms = overview.now.unix_ms.saturating_sub(latest.unix_ms);
    let is_failure = explain::leader_change_severity(&latest.cause) != Severity::Good
        && in_office_ms < RECENT_CHANGE_MS;

    let history = if is_failure && matches!(latest.cause, LeaderChangeCause::Resumed { .. }) {
        "after an outage".to_owned()
    } else if is_failure
        && leadership::concerns_previous(&latest.cause)
        && !latest.previous.is_empty()
    {
        format!(
            "{}: {}",
            latest.previous,
            leadership::kind(&latest.cause).to_ascii_lowercase()
        )
    } else {
        // The history is polled, so its range can end before the latest change.
        let end_ms = time.end_ms.max(latest.unix_ms);
        count_changes(changes, TimeRange { end_ms, ..time })
    };
    Stat::new(
        &raft.leader_name,
        format!("for {} · {history}", round_duration(in_office_ms)),
    )
    .warn_if(is_failure)
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::{LeaderChangeCause, MemberId, MemberStatus};

    use super::*;
    use crate::charts::chart_span::ChartSpan;
    use crate::charts::history::tests::quiet_hour;

    const HOUR: TimeRange = TimeRange {
        end_ms: 7_200_000,
        span_ms: 3_600_000,
    };

    fn quiet(span: ChartSpan) -> RangeSummary {
        RangeSummary::new(&SpanHistory::new(span, 3600, quiet_hour(), Vec::new()))
    }

    /// Returns the live state at the end of the quiet hour.
    fn overview(leader_id: Option<MemberId>) -> Overview {
        let mut overview = Overview::default();
        overview.raft.leader_id = leader_id;
        overview.raft.leader_name = "a".into();
        overview.now.store.keys = 144;
        overview.now.cluster.watchers = 2;
        overview
    }

    fn texts(stats: TileStats) -> [String; 5] {
        [
            stats.keys,
            stats.watches,
            stats.leader,
            stats.commit,
            stats.disk,
        ]
        .map(|stat| format!("{}{}|{}", stat.value, stat.unit, stat.note))
    }

    #[test]
    fn tiles_cover_the_range() {
        let overview = overview(Some(MemberId(1)));
        let stats = TileStats::new(Some(&overview), &quiet(ChartSpan::default()), &[]);

        assert_eq!(stats.commit.value_severity, Some(Severity::Warning));
        assert_eq!(stats.commit.severity, None);
        assert_eq!(
            texts(stats),
            [
                "144|+144 · 2.4 writes/min",
                "2|4.8 events/min",
                "a|",
                "800ms p99|median 3.00 ms",
                "800ms fsync p99|on a",
            ]
        );
    }

    #[test]
    fn values_are_missing_without_a_quorum_or_a_response() {
        let range = quiet(ChartSpan::default());
        let lost = "–|no quorum";
        assert_eq!(
            texts(TileStats::new(Some(&overview(None)), &range, &[])),
            [lost, lost, "None|writes are blocked here", lost, lost]
        );
        assert_eq!(
            texts(TileStats::new(None, &range, &[])),
            ["–|member not responding"; 5]
        );
    }

    #[test]
    fn disk_tile_shows_a_stalled_disk_with_and_without_a_quorum() {
        let member = |name: &str| MemberStatus {
            name: name.into(),
            is_disk_stalled: name == "b",
            unreachable_since_unix_ms: ["b", "lost"].contains(&name).then_some(1),
            ..MemberStatus::default()
        };

        for (third, has_quorum) in [("c", true), ("lost", false)] {
            let mut overview = overview(Some(MemberId(1)));
            overview.members = ["a", "b", third].map(member).into();
            let [.., commit, disk] = texts(TileStats::new(
                Some(&overview),
                &quiet(ChartSpan::default()),
                &[],
            ));

            assert_eq!(disk, "Stalled|on b");
            assert_eq!(commit != "–|no quorum", has_quorum);
        }
    }

    #[test]
    fn missing_history_is_not_an_idle_site() {
        let overview = overview(Some(MemberId(1)));
        for (is_loaded, note) in [(true, NO_DATA), (false, "")] {
            let range = RangeSummary {
                is_loaded,
                ..RangeSummary::default()
            };
            let stats = TileStats::new(Some(&overview), &range, &[]);

            assert_eq!([stats.commit.value, stats.disk.value], ["–"; 2]);
            assert_eq!(
                [stats.keys.note, stats.watches.note, stats.commit.note],
                [note; 3]
            );
        }
    }

    #[test]
    fn absolute_range_ignores_the_live_state() {
        let range = quiet(ChartSpan::between(0, 3600));
        let [keys, _, leader, ..] = texts(TileStats::new(Some(&Overview::default()), &range, &[]));

        assert_eq!(keys, "144|+144 · 2.4 writes/min");
        assert_eq!(leader, "a|at the end · 0 changes");
    }

    #[test]
    fn points_out_only_a_recent_failure_of_the_leader() {
        let note = |unix_ms, cause| {
            let mut overview = Overview::default();
            overview.raft.leader_id = Some(MemberId(2));
            overview.now.unix_ms = HOUR.end_ms;
            let change = LeaderChange {
                unix_ms,
                cause,
                previous: "kv1".into(),
                ..LeaderChange::default()
            };
            let stat = leader(&overview, &[change], HOUR);
            (stat.note, stat.severity.is_some())
        };

        assert_eq!(
            note(6_950_000, LeaderChangeCause::Crashed),
            ("for 4 min · kv1: crash".into(), true)
        );
        assert_eq!(
            note(6_950_000, LeaderChangeCause::Stopped),
            ("for 4 min · 1 change".into(), false)
        );
        assert_eq!(
            note(0, LeaderChangeCause::Crashed),
            ("for 2 h · 0 changes".into(), false)
        );
    }
}
