//! Backup status for `kvorum status`, the log and the metrics.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_admin_api::BackupReport;
use kvorum_admin_api::backups::{BackupInventory, LostPeriod, PruneFailure};
use kvorum_member::MemberHandle;
use kvorum_peer::WallClock;
use kvorum_telemetry::metrics::families::gauge;
use kvorum_types::Timestamp;
use prometheus::{IntGauge, Registry};
use tracing::error;

use super::config::BackupConfig;
use super::error::BackupError;
use super::handle::{BackupService, Shared, SnapshotState};
use crate::backup_target::BackupTarget;
use crate::format::Entry;

/// Backups count as stale after two snapshot intervals plus this grace period.
const GRACE: Duration = Duration::from_secs(600);
/// Time for which a loss is reported as recent.
const LOSS_WARNING: Duration = Duration::from_hours(24);
/// Interval between log messages about stale backups.
const STALE_LOG_INTERVAL: Duration = Duration::from_secs(3600);

/// A step that can fail independently of the others. Ordered by priority: the first failing step is reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackupStep {
    /// Spool changes locally while the target is unavailable.
    Spool,
    /// Reach a quorum, or the responsible member.
    Cluster,
    /// Open the target and list its files.
    Connect,
    /// Append to the timeline.
    Write,
    /// Upload and verify a snapshot.
    Snapshot,
}

fn is_recent(loss: &LostPeriod, now: Timestamp) -> bool {
    now.distance(Timestamp::from_unix_ms(loss.noticed_unix_ms)) < LOSS_WARNING
}

/// Gauge that is exported only while its value is known.
struct OptionalGauge {
    registry: Registry,
    gauge: IntGauge,
    is_exported: bool,
}

impl OptionalGauge {
    fn new(registry: &Registry, name: &str, help: &str) -> Self {
        Self {
            registry: registry.clone(),
            gauge: IntGauge::new(name, help).expect("the name is a valid constant"),
            is_exported: false,
        }
    }

    fn set(&mut self, value: Option<i64>) {
        if let Some(value) = value {
            self.gauge.set(value);
        }
        if self.is_exported == value.is_some() {
            return;
        }

        // Neither call can fail, because a member has one backup task at a time.
        self.is_exported = value.is_some();
        let gauge = Box::new(self.gauge.clone());
        let _ = if self.is_exported {
            self.registry.register(gauge)
        } else {
            self.registry.unregister(gauge)
        };
    }
}

/// Backup status, updated by the responsible member.
pub(super) struct BackupStatus {
    shared: Arc<Shared>,
    registry: Registry,
    verified: OptionalGauge,
    archived: OptionalGauge,
    spooled: IntGauge,
    location: String,
    clock: WallClock,
    /// Last error of each step that is currently failing.
    problems: BTreeMap<BackupStep, String>,
    /// Those of the failing steps that leave their disk space to the store.
    out_of_space: BTreeSet<BackupStep>,
    /// When this member became responsible for backups.
    since: Option<Timestamp>,
    last_logged: Option<Instant>,
}

impl Drop for BackupStatus {
    fn drop(&mut self) {
        self.set_idle();
        // Fails only if it was not registered.
        let _ = self.registry.unregister(Box::new(self.spooled.clone()));
    }
}

impl BackupStatus {
    /// Registers the metrics, until the status is dropped.
    pub(super) fn new(
        service: &BackupService,
        config: &BackupConfig,
        handle: &MemberHandle,
    ) -> Self {
        let registry = handle.registry();
        let verified = OptionalGauge::new(
            registry,
            "kvorum_backup_last_verified_timestamp_seconds",
            "Unix time of the last verified backup snapshot. Absent if there is none, and on members that do not \
             report on backups.",
        );

        let archived = OptionalGauge::new(
            registry,
            "kvorum_backup_archived_revision",
            "Latest revision that can be restored from the backups. Absent until the member has listed the target, \
             and on members that do not report on backups.",
        );
        let spooled = gauge(
            registry,
            "kvorum_backup_waiting_files",
            "Number of change logs spooled on this member until the backup target is writable.",
        );

        Self {
            shared: Arc::clone(&service.0),
            registry: registry.clone(),
            verified,
            archived,
            spooled,
            location: config.target.clone(),
            clock: handle.wall_clock().clone(),
            problems: BTreeMap::new(),
            out_of_space: BTreeSet::new(),
            since: None,
            last_logged: None,
        }
    }

    /// Returns `true` once for each request of a snapshot.
    pub(super) fn take_snapshot_request(&self) -> bool {
        self.shared.snapshot.send_if_modified(|state| {
            let is_requested = *state == SnapshotState::Requested;
            if is_requested {
                *state = SnapshotState::Saving;
            }
            is_requested
        })
    }

    /// Records whether a snapshot is being saved. A pending request is kept.
    pub(super) fn set_saving(&self, is_saving: bool) {
        self.shared.snapshot.send_modify(|state| match state {
            SnapshotState::Requested => {}
            _ if is_saving => *state = SnapshotState::Saving,
            _ => *state = SnapshotState::Idle,
        });
    }

    /// Records that this member is not saving backups.
    pub(super) fn set_idle(&mut self) {
        self.shared.finder.clear();
        self.since = None;
        self.problems.clear();
        self.out_of_space.clear();
        self.verified.set(None);
        self.archived.set(None);
        self.spooled.set(0);
        self.shared.files.send_replace(None);
        self.shared.snapshot.send_replace(SnapshotState::Idle);
        self.shared
            .report
            .send_if_modified(|report| report.take().is_some());
    }

    fn get_or_init<'a>(&self, report: &'a mut Option<BackupReport>) -> &'a mut BackupReport {
        report.get_or_insert_with(|| BackupReport {
            target: self.location.clone(),
            ..BackupReport::default()
        })
    }

    /// Records a failure, which is reported until the same step succeeds.
    pub(super) fn failed(&mut self, step: BackupStep, problem: String) {
        self.problems.insert(step, problem);
        self.publish_problem();
    }

    /// Like [`failed`](Self::failed), for a step that writes to the target.
    pub(super) fn write_failed(&mut self, step: BackupStep, error: &BackupError) {
        if error.is_out_of_space() {
            self.out_of_space.insert(step);
        } else {
            self.out_of_space.remove(&step);
        }
        self.failed(step, error.to_string());
    }

    pub(super) fn is_out_of_space(&self) -> bool {
        !self.out_of_space.is_empty()
    }

    pub(super) fn succeeded(&mut self, step: BackupStep) {
        self.problems.remove(&step);
        self.out_of_space.remove(&step);
        self.publish_problem();
    }

    pub(super) fn is_failing(&self, step: BackupStep) -> bool {
        self.problems.contains_key(&step)
    }

    fn publish_problem(&self) {
        let problem = self.problems.values().next().cloned();
        self.shared.report.send_modify(|report| {
            let report = self.get_or_init(report);
            report.last_error = problem;
            report.is_out_of_space = self.is_out_of_space();
            report.is_paused = self.problems.contains_key(&BackupStep::Cluster);
        });
    }

    pub(super) fn set_key(&self, public_key: String) {
        self.shared
            .report
            .send_modify(|report| self.get_or_init(report).recovery_public_key = Some(public_key));
    }

    pub(super) fn set_on_data_disk(&self, is_on_data_disk: bool) {
        self.shared
            .report
            .send_modify(|report| self.get_or_init(report).is_on_data_disk = is_on_data_disk);
    }

    /// Records whether a target on the data disk is close to a pause.
    pub(super) fn check_data_disk(&self, member: &MemberHandle) {
        let report = self.shared.report.borrow().clone();
        let is_on_data_disk = report.is_some_and(|report| report.is_on_data_disk);
        let space = is_on_data_disk.then(|| member.backup_space());

        self.shared.report.send_if_modified(|report| {
            let report = self.get_or_init(report);
            let before = (report.is_low_on_space, report.is_low_on_inodes);
            report.is_low_on_space = space.is_some_and(|space| space.bytes.is_low(before.0));
            report.is_low_on_inodes = space.is_some_and(|space| space.inodes.is_low(before.1));
            before != (report.is_low_on_space, report.is_low_on_inodes)
        });
    }

    pub(super) fn set_prune_failure(&self, failure: Option<PruneFailure>) {
        self.shared
            .report
            .send_modify(|report| self.get_or_init(report).prune_failure = failure);
    }

    /// Reports what can be restored. `folder` is `None` if this member cannot read those files.
    pub(super) fn set_files(&self, folder: Option<BackupTarget>, inventory: BackupInventory) {
        self.summarize(&inventory);
        self.shared.files.send_replace(Some((folder, inventory)));
    }

    pub(super) fn has_losses(&self) -> bool {
        let files = self.shared.files.borrow();
        files
            .as_ref()
            .is_some_and(|(_, inventory)| !inventory.lost.is_empty())
    }

    /// Extends the range of a timeline that has a snapshot to its new last entry, without going through all files again.
    pub(super) fn extend(&self, head: Entry) {
        self.shared.files.send_modify(|files| {
            let Some((_, inventory)) = files else { return };
            let timeline = head.timeline.to_string();
            if let Some(range) = inventory
                .ranges
                .iter_mut()
                .find(|range| range.timeline == timeline)
            {
                range.to_revision = head.end.revision;
                range.to_unix_ms = range.to_unix_ms.max(head.time.unix_ms());
            }
            self.summarize(inventory);
        });
    }

    fn summarize(&self, inventory: &BackupInventory) {
        // Later snapshots exist if the clock was set back.
        let now = self.clock.time().now;
        let verified = inventory
            .snapshots
            .iter()
            .find(|snapshot| snapshot.unix_ms <= now.unix_ms());
        let latest = inventory.ranges.first();
        let loss = inventory
            .lost
            .iter()
            .max_by_key(|loss| loss.noticed_unix_ms);

        self.shared.report.send_modify(|report| {
            let report = self.get_or_init(report);
            report.verified_unix_ms = verified.map(|snapshot| snapshot.unix_ms.unsigned_abs());
            report.archived_revision = latest.map_or(0, |range| range.to_revision);
            report.latest_unix_ms = latest.map(|range| range.to_unix_ms.unsigned_abs());
            report.folder = Some(inventory.folder.clone());
            report.is_last_known = inventory.is_last_known;
            report.recent_loss = loss.copied().filter(|loss| is_recent(loss, now));
        });
    }

    /// Records the state of the spool, and checks whether the backups are stale.
    pub(super) fn update(
        &mut self,
        (spooled, problem): (usize, Option<String>),
        interval: Duration,
    ) {
        match problem {
            Some(problem) => self.failed(BackupStep::Spool, problem),
            None if self.problems.contains_key(&BackupStep::Spool) => {
                self.succeeded(BackupStep::Spool)
            }
            None => {}
        }

        let now = self.clock.time().now;
        let since = *self.since.get_or_insert(now);
        let mut report = self
            .get_or_init(&mut self.shared.report.borrow().clone())
            .clone();
        report.pending_files = spooled as u64;
        report.recent_loss = report.recent_loss.filter(|loss| is_recent(loss, now));

        let verified = report.verified_unix_ms.map(Timestamp::from_unsigned_ms);
        let age = now.since(verified.unwrap_or(since));
        report.is_stale = age > interval * 2 + GRACE;

        // The last known list is replicated after each snapshot, but not after each change.
        let is_archived_known = report.archived_revision > 0 && !report.is_last_known;
        self.verified.set(verified.map(Timestamp::unix_s));
        self.archived
            .set(is_archived_known.then_some(report.archived_revision));
        self.spooled.set(i64::try_from(spooled).unwrap_or(i64::MAX));
        self.log_if_stale(&report, verified);

        self.shared.report.send_if_modified(|old| {
            let is_new = old.as_ref() != Some(&report);
            *old = Some(report);
            is_new
        });
    }

    fn log_if_stale(&mut self, report: &BackupReport, verified: Option<Timestamp>) {
        let is_throttled = self
            .last_logged
            .is_some_and(|at| at.elapsed() < STALE_LOG_INTERVAL);
        if !report.is_stale {
            self.last_logged = None;
        } else if !is_throttled {
            self.last_logged = Some(Instant::now());
            error!(
                location = report.target,
                last_verified =
                    verified.map_or_else(|| "never".to_owned(), |time| time.to_string()),
                problem = report.last_error.as_deref().unwrap_or("unknown"),
                "last verified backup is stale"
            );
        }
    }
}
