//! Checks that need the local state of a member.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use kvorum_admin_api::health::CheckSeverity::{Advice, Critical, Warning};
use kvorum_admin_api::health::{CheckName, CheckSource, HealthCheck};
use kvorum_admin_api::slowness::DiskSpeed;
use kvorum_admin_api::{
    CompactionPlan, Forecast, HistoryPoint, HistoryRetention, LeaderChange, LeaderChangeCause,
    MemberId, SpaceSample, Trend, format,
};
use kvorum_keys::inspect::Inspector;
use kvorum_keys::text::quote;
use kvorum_member::{MemberHandle, data_loss, earlier_files};
use kvorum_settings::{BACKUP_TARGET, QUOTA_BACKEND_BYTES};
use kvorum_storage::data_dir::Marker;
use kvorum_types::Timestamp;
use tokio::sync::watch;
use tokio::task::{JoinHandle, spawn_blocking};

use super::declared_hosts::{self, Absences};
use super::error_rate::error_rate;
use super::growth::Growth;
use super::lost_files::{self, LostFiles};
use super::space::{QUOTA_CLEAR, usage};
use super::stuck_watchers::StuckWatchers;
use super::tracker::{Tracker, link};
use crate::process::ProcessInfo;
use crate::process::member_health::MemberHealth;

/// Time without a connection after which a member reports a peer as unreachable.
const LINK_DOWN_AFTER: Duration = Duration::from_secs(5);
/// Window of the latency and error checks, in seconds.
const WINDOW_S: u64 = 60;
/// Window in which failovers are counted.
pub(super) const FAILOVER_WINDOW: Duration = Duration::from_mins(15);
/// Time after the start by which the member has evaluated its local checks and applied the settings, in seconds.
const STARTUP_S: u64 = 5;

/// WAL fsync latencies in milliseconds. The first two are those of etcd's alert rules.
const SYNC_CRITICAL_MS: f64 = 1000.0;
const SYNC_FAIL_MS: f64 = 500.0;
const SYNC_CLEAR_MS: f64 = 250.0;
/// Number of seconds with an fsync that the window must have, so that one slow write causes no warning.
const SYNC_SECONDS_MIN: usize = 3;

/// Time after an outage during which requests still fail because of it.
const OUTAGE_TAIL: Duration = Duration::from_secs(10);

/// Compactions that may resolve the `quota` check, those that keep the most history first.
const RETENTIONS: [HistoryRetention; 3] = [
    HistoryRetention::LastHour,
    HistoryRetention::Revisions(1000),
    HistoryRetention::Revisions(0),
];
/// Share of the quota that a compaction must get below. Leaves a margin, because its effect is an estimate.
const COMPACTED_USAGE_MAX: f64 = 0.65;
/// Compactions are planned again once the size has changed by the quota divided by this value.
const REPLAN_DIVISOR: u64 = 50;
/// Time for which an evaluation waits for work that reads the disk.
const BLOCKING_TIMEOUT: Duration = Duration::from_secs(1);

/// Work on a blocking thread. On a stalled disk it is awaited again instead of being started again.
#[derive(Default)]
struct BlockingJob<T>(Option<JoinHandle<T>>);

impl<T: Send + 'static> BlockingJob<T> {
    /// Returns the result of the pending job or of `work`; `None` if it takes too long.
    async fn run(&mut self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let job = self.0.get_or_insert_with(|| spawn_blocking(work));
        let result = tokio::time::timeout(BLOCKING_TIMEOUT, job).await.ok()?;
        self.0 = None;
        result.ok()
    }
}

/// Compaction plans, and the state of the store for which they were made.
#[derive(Default)]
struct Plans {
    db_size: u64,
    compacted: i64,
    plans: Vec<CompactionPlan>,
}

/// Evaluator of this member's checks.
pub(super) struct MemberChecks {
    handle: MemberHandle,
    process: ProcessInfo,
    absences: watch::Receiver<Absences>,
    tracker: Tracker,
    watchers: StuckWatchers,
    growth: Growth,
    /// When the member last had no leader.
    last_leaderless: Timestamp,
    plans: Option<Plans>,
    plans_job: BlockingJob<Plans>,
    binary_job: BlockingJob<bool>,
    lost_files: LostFiles,
    files_job: BlockingJob<BTreeSet<&'static str>>,
    /// `None` until the disk has responded.
    is_taken_over: Option<bool>,
    takeover_job: BlockingJob<bool>,
}

impl MemberChecks {
    pub(super) fn new(
        handle: MemberHandle,
        process: ProcessInfo,
        absences: watch::Receiver<Absences>,
    ) -> Self {
        Self {
            handle,
            process,
            absences,
            tracker: Tracker::default(),
            watchers: StuckWatchers::default(),
            growth: Growth::default(),
            last_leaderless: Timestamp::EPOCH,
            plans: None,
            plans_job: BlockingJob::default(),
            binary_job: BlockingJob::default(),
            lost_files: LostFiles::default(),
            files_job: BlockingJob::default(),
            is_taken_over: None,
            takeover_job: BlockingJob::default(),
        }
    }

    /// Evaluates the checks and returns this member's report. The subjects of the checks are empty.
    pub(super) async fn evaluate(&mut self, backups_failed_for: Duration) -> MemberHealth {
        let status = self.handle.status();
        let history = self.handle.telemetry().history();
        let leader_changes = history.leader_changes(&self.handle.members());
        let db_size = self.handle.lasting_size();
        let quota = match status.quota {
            i64::MAX => 0,
            quota => quota.unsigned_abs(),
        };
        let latest = self.handle.telemetry().history().latest();

        // The history has 0 for a disk that was not measured, which must not pass for a full one.
        let is_measured = latest.disk_free_bytes > 0 || self.handle.space_status().is_disk_full;
        let disk_free_bytes = is_measured.then_some(latest.disk_free_bytes);

        let sample = SpaceSample {
            at_s: status.uptime_s,
            lasting_bytes: db_size,
            history_bytes: status.db_size.unsigned_abs().saturating_sub(db_size),
            free_bytes: disk_free_bytes,
            reserved_bytes: (latest.disk_free_bytes).saturating_sub(self.handle.put_space_bytes()),
        };
        // A member that catches up grows much faster than its cluster.
        let forecast = if self.handle.is_ready() {
            self.growth.add(sample, quota)
        } else {
            Forecast::default()
        };
        let imminent = |trend: Option<Trend>| trend.filter(|trend| trend.is_imminent);

        let compact_revision = self.plan_compaction(db_size, quota).await;

        let now = Timestamp::now();
        let (_, points) = self.handle.telemetry().history().points(now, WINDOW_S);
        let mut results = self.handle.local_checks().failing();
        // The others are about the whole cluster, and are not part of the report.
        results.retain(|check| check.name.source().is_member());
        results.extend(super::formation::formation(&self.handle));
        results.extend(self.disk_space(latest.disk_free_bytes, imminent(forecast.disk)));
        results.extend(slow_disk(
            &self.handle.identity().name,
            &points,
            &self.tracker,
        ));
        results.extend(self.error_rate(&points, now));
        results.extend(self.watchers.evaluate(&self.handle, Instant::now()));
        results.extend(self.access_control());
        results.extend(self.settings_not_applied());
        results.extend(self.restart_pending().await);
        results.extend(self.lost_files().await);

        let warming_up = CheckName::ALL
            .into_iter()
            .filter(|name| status.uptime_s < warm_up_s(*name));
        results.extend(warming_up.map(HealthCheck::unknown));

        let is_taken_over = self.is_taken_over().await;
        let settings = self.handle.settings().view();
        MemberHealth {
            has_rejections: self.handle.telemetry().instances().has_rejections(),
            is_retention_shortened: self.handle.is_retention_shortened(),
            checks: self.tracker.update(results, now),
            db_size,
            quota,
            is_quota_locked: settings.is_local(QUOTA_BACKEND_BYTES),
            disk_free_bytes,
            forecast,
            quota_trend: imminent(forecast.quota).filter(|_| status.alarms.is_empty()),
            compact_revision,
            unreachable: self.unreachable(),
            listed_hosts: declared_hosts::listed_hosts(&self.handle, &self.absences.borrow()),
            transfers: declared_hosts::transfers(&self.handle),
            memory: self.handle.memory().usage().into(),
            outages: self.handle.telemetry().history().availability_version(),
            is_starting: !self.handle.is_ready(),
            failovers: count_failovers(&leader_changes, now),
            has_backup_target: settings.get(BACKUP_TARGET).is_some(),
            is_taken_over,
            is_restore_drill: settings.is_restore_drill(),
            backups: self.process.backups.borrow().clone(),
            backups_failed_for_s: backups_failed_for.as_secs(),
        }
    }

    async fn is_taken_over(&mut self) -> bool {
        if self.is_taken_over.is_none() {
            let data_dir = self.handle.options().data_dir.clone();
            let is_marked = move || Marker::TakenOverAt.is_set(&data_dir);
            self.is_taken_over = self.takeover_job.run(is_marked).await;
        }
        self.is_taken_over == Some(true)
    }

    async fn restart_pending(&mut self) -> Option<HealthCheck> {
        let name = CheckName::RestartPending;
        let executable = self.process.executable.clone();
        let Some(is_replaced) = self.binary_job.run(move || executable.is_replaced()).await else {
            return Some(HealthCheck::unknown(name));
        };

        let member = &self.handle.identity().name;
        let detail = format!(
            "A new binary is installed, but {member} still runs the old one. Once all hosts have it, `kvorum upgrade` \
             restarts the members in turn."
        );
        let check = HealthCheck::new(name, Advice, "Restart pending", detail);
        is_replaced.then(|| check.with_remedy(link("Upgrade", "/upgrade")))
    }

    async fn lost_files(&mut self) -> Option<HealthCheck> {
        let handle = self.handle.clone();
        let Some(intact) = self
            .files_job
            .run(move || data_loss::intact_files(&handle))
            .await
        else {
            return Some(HealthCheck::unknown(CheckName::DataLoss));
        };

        let missing = self.lost_files.update(&intact, Instant::now());
        let (_, voters) = self.handle.cluster().online_voters();
        let is_only_voter = voters == 1 && !self.handle.is_learner();
        (!missing.is_empty())
            .then(|| lost_files::check(&self.handle.identity().name, &missing, is_only_voter))
    }

    fn unreachable(&self) -> Vec<MemberId> {
        let peers = self.handle.peers().into_iter();
        let lost =
            peers.filter(|peer| !peer.is_connected && peer.since.elapsed() >= LINK_DOWN_AFTER);
        lost.map(|peer| peer.id).collect()
    }

    /// Evaluates the errors since the last outage, which other checks report.
    fn error_rate(&mut self, points: &[HistoryPoint], now: Timestamp) -> Option<HealthCheck> {
        if self.handle.leader() == 0 {
            self.last_leaderless = now;
        }

        let start = self.last_leaderless.min(now).whole_second() + OUTAGE_TAIL;
        let points = &points[points.partition_point(|point| point.unix_s <= start.unsigned_s())..];
        let is_window_short = now < start + Duration::from_secs(WINDOW_S);
        error_rate(&self.handle.identity().name, points, &self.tracker)
            .or_else(|| is_window_short.then(|| HealthCheck::unknown(CheckName::ErrorRate)))
    }

    fn disk_space(&self, free_bytes: u64, trend: Option<Trend>) -> Option<HealthCheck> {
        let name = CheckName::DiskSpace;
        let member = &self.handle.identity().name;
        let space = self.handle.space_status();
        let forecast = trend.map(|trend| format!("{} ", trend.of_disk(member).text));
        let mut check = if !space.is_disk_full && !space.is_disk_low {
            let detail = forecast? + "Find out what writes to it, or enlarge it.";
            HealthCheck::new(name, Warning, "Disk filling up", detail)
        } else if !space.is_disk_full {
            let detail = format!(
                "The disk of {member} has {} left. Part of that is reserved, so the disk counts as full after {} of \
                 new data. {}Free some space, or enlarge the disk.",
                format::bytes(free_bytes),
                format::bytes(self.handle.put_space_bytes()),
                forecast.unwrap_or_default()
            );
            HealthCheck::new(name, Warning, "Low disk space", detail)
        } else if self.handle.is_self_arbiter() == Some(true) {
            let detail = format!(
                "The disk of the arbiter {member} is almost full: writes continue, but may stop if another member \
                 fails. Free some space, or enlarge the disk."
            );
            HealthCheck::new(name, Warning, "Disk full", detail)
        } else if self.handle.has_majority_with_space() {
            let detail = format!(
                "The disk of {member} is almost full: writes continue on the other members, but may stop with the next \
                 failure. Free some space, or enlarge it."
            );
            HealthCheck::new(name, Critical, "Disk full", detail)
        } else {
            let detail = format!(
                "The disk of {member} is almost full: writes are rejected until space is freed."
            );
            HealthCheck::new(name, Critical, "Disk full", detail)
        };

        if let Some(advice) = earlier_files::space_advice(&self.handle.options().data_dir) {
            check.detail = format!("{} On that disk, {advice}.", check.detail);
        }
        Some(check.with_remedy(link("View disk usage", "/storage/disks")))
    }

    /// Returns the revision of the smallest compaction that resolves the `quota` check. Planning scans all keys, so it
    /// runs only near the quota, and only after the store has changed.
    async fn plan_compaction(&mut self, db_size: u64, quota: u64) -> Option<i64> {
        let store = self.handle.store();
        let (compacted, live_bytes) =
            store.look_up(|index| (index.compacted(), index.live_usage().data_bytes));
        if usage(db_size, quota) < QUOTA_CLEAR || usage(live_bytes, quota) >= COMPACTED_USAGE_MAX {
            self.plans = None;
            return None;
        }

        let is_current = self.plans.as_ref().is_some_and(|plans| {
            plans.compacted == compacted && plans.db_size.abs_diff(db_size) < quota / REPLAN_DIVISOR
        });
        if !is_current {
            let inspector = Inspector::new(&self.handle);
            // A failure of the state store stops the member.
            let work = move || Plans {
                db_size,
                compacted,
                plans: inspector.plan_compactions(&RETENTIONS).unwrap_or_default(),
            };
            if let Some(plans) = self.plans_job.run(work).await {
                self.plans = Some(plans);
            }
        }

        let is_sufficient = |plan: &&CompactionPlan| {
            plan.revision > compacted
                && usage(db_size.saturating_sub(plan.bytes), quota) < COMPACTED_USAGE_MAX
        };
        let plan = self.plans.as_ref()?.plans.iter().find(is_sufficient)?;
        Some(plan.revision)
    }

    fn access_control(&self) -> Option<HealthCheck> {
        let users = self.handle.auth().store();
        let is_enforced =
            users.is_enabled() || self.process.host.client_tls.identifies_all_clients();
        if is_enforced || self.handle.is_self_arbiter() == Some(true) {
            return None;
        }

        let user = users.restricted_users().next()?;
        let detail = format!(
            "Roles restrict users such as {}, but authentication is disabled, and {} accepts clients that it does not \
             identify. They can read and write all keys.",
            quote(user.as_bytes()),
            self.handle.identity().name
        );
        let check = HealthCheck::new(
            CheckName::AccessControl,
            Warning,
            "Roles not enforced",
            detail,
        );
        Some(check.with_remedy(link("View users", "/users")))
    }

    fn settings_not_applied(&self) -> Option<HealthCheck> {
        let reported = self.handle.settings().failures();
        let failures: Vec<_> = reported
            .iter()
            .map(|failure| format!("{}: {}", failure.name, failure.error))
            .collect();
        if failures.is_empty() {
            return None;
        }

        let detail = format!(
            "On {}, check {}.",
            self.handle.identity().name,
            failures.join("; ")
        );
        let name = CheckName::SettingNotApplied;
        let check = HealthCheck::new(name, Warning, "Setting not applied", detail);
        Some(check.with_remedy(link("View settings", "/settings")))
    }
}

/// Returns the uptime below which the absence of a problem does not show that a check passes, in seconds.
const fn warm_up_s(name: CheckName) -> u64 {
    match name.source() {
        CheckSource::Member => STARTUP_S,
        CheckSource::MemberWindow => WINDOW_S,
        CheckSource::Cluster | CheckSource::Quorum => 0,
    }
}

/// Reports fsyncs that are very slow for most of the time: the median of the p99 of each second decides.
pub(super) fn slow_disk(
    member: &str,
    points: &[HistoryPoint],
    tracker: &Tracker,
) -> Option<HealthCheck> {
    let name = CheckName::SlowDisk;
    let mut latencies_ms: Vec<f64> = points
        .iter()
        .filter_map(|point| Some(point.sync?.p99_ms))
        .collect();
    latencies_ms.sort_by(f64::total_cmp);

    let typical_ms = *latencies_ms.get(latencies_ms.len() / 2)?;
    if typical_ms <= tracker.threshold(name, "", SYNC_FAIL_MS, SYNC_CLEAR_MS)
        || latencies_ms.len() < tracker.threshold(name, "", SYNC_SECONDS_MIN, 1)
    {
        return None;
    }

    let was_critical = tracker
        .failing(name, "")
        .is_some_and(|check| check.severity == Critical);
    let critical_ms = if was_critical {
        SYNC_FAIL_MS
    } else {
        SYNC_CRITICAL_MS
    };
    let severity = if typical_ms > critical_ms {
        Critical
    } else {
        Warning
    };

    let speed = DiskSpeed::of(points, 1)?;
    let (title, cause) = if speed.is_cpu_starved {
        (
            "Starved CPU",
            "It was waiting for a CPU then. Find out what uses or limits that.",
        )
    } else if speed.is_disk_slow {
        (
            "Slow disk",
            "It was waiting for the disk, and not for a CPU.",
        )
    } else {
        ("Slow fsyncs", "The cause is the disk or a starved CPU.")
    };
    let detail = format!(
        "In the last minute, a WAL fsync on {member} took {} or longer during half of the time with writes, and the p99 \
         was {}. {cause}",
        format::millis(typical_ms),
        format::millis(speed.p99_ms)
    );
    let check = HealthCheck::new(name, severity, title, detail);
    Some(check.with_remedy(link("View latency", "/metrics/latency")))
}

/// Counts the recent leader changes that no one requested.
pub(super) fn count_failovers(changes: &[LeaderChange], now: Timestamp) -> usize {
    let is_failover = |change: &&LeaderChange| {
        now.distance(Timestamp::from_unsigned_ms(change.unix_ms)) < FAILOVER_WINDOW
            && matches!(
                change.cause,
                LeaderChangeCause::Unresponsive { .. }
                    | LeaderChangeCause::Crashed
                    | LeaderChangeCause::SlowDisk
                    | LeaderChangeCause::Corrupt
            )
    };
    changes.iter().filter(is_failover).count()
}
