//! State of the backups for `kvorum status`, the log and the metrics.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_backup::{Catalog, format_time};
use kvorum_console_api::BackupReport;
use kvorum_member::metric_families::gauge;
use kvorum_member::{MemberHandle, WallClock};
use prometheus::IntGauge;
use tokio::sync::watch;
use tracing::error;

use super::clock::millis;
use crate::config::BackupConfig;

/// Time that a snapshot may take, in addition to two intervals.
const GRACE: Duration = Duration::from_secs(600);
/// Time between two lines in the log about old backups.
const ALARM_INTERVAL: Duration = Duration::from_secs(3600);

/// Step of the backups that can fail while others work. The most important problem is shown first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum BackupStep {
    /// Keep changes on this machine while the target does not accept them.
    Keep,
    /// Reach the quorum, or the member that saves the backups.
    Cluster,
    /// Open the target and list its files.
    Connect,
    /// Write a file with changes.
    Changes,
    /// Write users, roles, certificates and revocations.
    Access,
    /// Write and prove a snapshot.
    Snapshot,
}

/// State of the backups, written by the member that saves them.
pub(crate) struct BackupStatus {
    report: watch::Sender<Option<BackupReport>>,
    proven: IntGauge,
    archived: IntGauge,
    waiting: IntGauge,
    place: String,
    clock: WallClock,
    /// Last failure of each step that has not worked since.
    problems: BTreeMap<BackupStep, String>,
    /// Since when this member saves backups, milliseconds since 1970.
    since_ms: Option<i64>,
    alarmed: Option<Instant>,
}

impl BackupStatus {
    /// Registers the metrics.
    pub(crate) fn new(config: &BackupConfig, handle: &MemberHandle) -> Self {
        let registry = handle.registry();
        let proven = gauge(
            registry,
            "kvorum_backup_last_proven_timestamp_seconds",
            "Time of the last snapshot that was proven to be restorable, 0 on members that save no backups.",
        );

        let archived = gauge(
            registry,
            "kvorum_backup_archived_revision",
            "Newest revision that can be restored from the backups, 0 on members that save none.",
        );
        let waiting = gauge(
            registry,
            "kvorum_backup_waiting_files",
            "Files with changes that wait on this member until the backups can be written.",
        );

        Self {
            report: watch::channel(None).0,
            proven,
            archived,
            waiting,
            place: config.place.clone(),
            clock: handle.wall_clock().clone(),
            problems: BTreeMap::new(),
            since_ms: None,
            alarmed: None,
        }
    }

    /// Returns the state for readers; `None` on members that save no backups.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Option<BackupReport>> {
        self.report.subscribe()
    }

    /// Records that this member saves no backups now.
    pub(super) fn set_idle(&mut self) {
        self.since_ms = None;
        self.problems.clear();
        for gauge in [&self.proven, &self.archived, &self.waiting] {
            gauge.set(0);
        }
        self.report.send_if_modified(|it| it.take().is_some());
    }

    fn fill<'a>(&self, report: &'a mut Option<BackupReport>) -> &'a mut BackupReport {
        report.get_or_insert_with(|| BackupReport {
            place: self.place.clone(),
            ..BackupReport::default()
        })
    }

    /// Records a failure, which is shown until the same step has worked.
    pub(super) fn failed(&mut self, step: BackupStep, problem: String) {
        self.problems.insert(step, problem);
        self.show_problem();
    }

    pub(super) fn succeeded(&mut self, step: BackupStep) {
        self.problems.remove(&step);
        self.show_problem();
    }

    fn show_problem(&self) {
        let problem = self.problems.values().next().cloned();
        self.report.send_modify(|report| {
            let report = self.fill(report);
            report.problem = problem;
            report.is_paused = self.problems.contains_key(&BackupStep::Cluster);
        });
    }

    /// Records the files in the place.
    pub(super) fn set_files(&self, catalog: &Catalog) {
        let proven = catalog
            .proven_before(self.clock.time().now_ms)
            .map(|it| it.unix_ms);
        self.report.send_modify(|report| {
            let report = self.fill(report);
            report.proven_unix_ms = proven.and_then(|it| u64::try_from(it).ok());
            report.archived_revision = catalog.archived_to();
        });
    }

    /// Records how many files wait, and looks at the age of the backups.
    pub(super) fn update(&mut self, waiting: usize, interval: Duration) {
        let now_ms = self.clock.time().now_ms;
        let since_ms = *self.since_ms.get_or_insert(now_ms);
        let mut report = self.fill(&mut self.report.borrow().clone()).clone();
        report.waiting_files = waiting as u64;

        let proven_ms = report.proven_unix_ms.and_then(|it| i64::try_from(it).ok());
        let age_ms = now_ms - proven_ms.unwrap_or(since_ms);
        report.is_old = age_ms > millis(interval * 2 + GRACE);
        self.proven.set(proven_ms.unwrap_or(0) / 1000);
        self.archived.set(report.archived_revision);
        self.waiting.set(i64::try_from(waiting).unwrap_or(i64::MAX));
        self.alarm(&report, proven_ms);

        self.report.send_if_modified(|old| {
            let is_new = old.as_ref() != Some(&report);
            *old = Some(report);
            is_new
        });
    }

    fn alarm(&mut self, report: &BackupReport, proven_ms: Option<i64>) {
        let is_silent = self.alarmed.is_some_and(|at| at.elapsed() < ALARM_INTERVAL);
        if !report.is_old {
            self.alarmed = None;
        } else if !is_silent {
            self.alarmed = Some(Instant::now());
            error!(
                place = report.place,
                last_proven = proven_ms.map_or_else(|| "never".to_owned(), format_time),
                problem = report.problem.as_deref().unwrap_or("none is known"),
                "the last backup that is known to be restorable is old"
            );
        }
    }
}
