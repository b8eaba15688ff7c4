//! Ticks the backup task of a single member by hand, and checks what it reports.

use std::fs;
use std::time::Duration;

use kvorum_admin_api::BackupReport;
use kvorum_member::{Member, MemberHandle};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_test_support::TempDir;
use kvorum_types::Timestamp;

use super::{start, target_in};
use crate::backup_target::AllowedPaths;
use crate::format::{BackupFile, SnapshotFile};
use crate::service::status::BackupStep;
use crate::service::{BackupConfig, BackupService, BackupTask, HostConfig};

const DAY: Duration = Duration::from_hours(24);
const VERIFIED: &str = "kvorum_backup_last_verified_timestamp_seconds";
const ARCHIVED: &str = "kvorum_backup_archived_revision";

pub(super) struct Host {
    pub(super) member: Member,
    pub(super) handle: MemberHandle,
    pub(super) service: BackupService,
    pub(super) config: BackupConfig,
    pub(super) key: RecoveryKey,
}

impl Host {
    pub(super) async fn start(dir: &TempDir) -> Self {
        let recovery_key = RecoveryKey::generate();
        let key = recovery_key.backup_key();
        let key_file = dir.join("backup.key");
        fs::write(&key_file, key.to_text().as_bytes()).expect("writes");

        let data_dir = dir.join("data");
        let (member, handle) = start(&data_dir).await;
        let service = BackupService::new(HostConfig {
            allowed_paths: AllowedPaths {
                roots: Vec::new(),
                data_dir,
            },
            s3_environment: crate::S3Environment::None,
            key_file: Some(key_file),
        });
        let config = BackupConfig {
            target: target_in(dir),
            allowed_paths: None,
            s3: None,
            interval: DAY,
            retention: DAY,
            member: None,
            key: Some(key),
            is_drill: false,
        };

        Self {
            member,
            handle,
            service,
            config,
            key: recovery_key,
        }
    }

    /// Returns a task without any memory, as after a restart or a leader change.
    pub(super) fn new_task(&self) -> BackupTask {
        let key = self.config.key.clone().expect("is set");
        BackupTask::new(&self.service, self.handle.clone(), self.config.clone(), key)
    }

    pub(super) fn report(&self) -> BackupReport {
        let state = self.service.state();
        state.map(|state| state.report).unwrap_or_default()
    }

    /// Returns the value of a gauge, if it is exported.
    fn metric(&self, name: &str) -> Option<i64> {
        let families = self.handle.registry().gather();
        let family = families.iter().find(|family| family.name() == name)?;
        Some(family.get_metric()[0].get_gauge().get_value() as i64)
    }

    /// Ticks until the report meets a condition.
    pub(super) async fn tick_until(
        &self,
        task: &mut BackupTask,
        condition: impl Fn(&BackupReport) -> bool,
    ) {
        for _ in 0..3000 {
            task.tick().await;
            if condition(&self.report()) {
                return;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("{:?}", self.report());
    }

    /// Returns a task that has saved the first snapshot.
    pub(super) async fn back_up(&self) -> BackupTask {
        let mut task = self.new_task();
        self.tick_until(&mut task, |report| report.verified_unix_ms.is_some())
            .await;
        task
    }
}

#[tokio::test]
async fn failed_snapshot_is_retried_despite_a_recent_one() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;

    task.status
        .failed(BackupStep::Snapshot, "no space".to_owned());
    host.tick_until(&mut task, |report| report.last_error.is_none())
        .await;
    host.member.stop();
}

#[tokio::test]
async fn metrics_are_true_or_absent_after_a_takeover() {
    let dir = TempDir::new();
    let mut host = Host::start(&dir).await;
    let task = host.back_up().await;
    let verified = host.metric(VERIFIED);
    assert!(verified > Some(0) && host.metric(ARCHIVED) > Some(0));
    drop(task);

    fs::remove_dir_all(target_in(&dir)).expect("exists");
    let mut task = host.new_task();
    assert_eq!((host.metric(VERIFIED), host.metric(ARCHIVED)), (None, None));
    host.tick_until(&mut task, |report| report.last_error.is_some())
        .await;
    assert_eq!(
        (host.metric(VERIFIED), host.metric(ARCHIVED)),
        (verified, None)
    );
    drop(task);

    // The backups in one target say nothing about another.
    host.config.target += "-other";
    let mut task = host.new_task();
    host.tick_until(&mut task, |report| report.last_error.is_some())
        .await;
    assert_eq!(host.metric(VERIFIED), None);
    host.member.stop();
}

#[tokio::test]
async fn failed_pruning_is_reported_until_a_retry_succeeds() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;

    // Not even root can delete a directory as a file.
    let expired = SnapshotFile {
        revision: 1,
        time: Timestamp::from_unix_s(1_000_000_000),
    };
    let site = &mut task.timeline.as_mut().expect("is open").writer.site;
    site.catalog.add_snapshot_file(expired, 0);
    let path = site.folder.location(BackupFile::Snapshot(expired));
    fs::create_dir(&path).expect("writes");

    assert!(host.service.request_snapshot());
    host.tick_until(&mut task, |report| report.prune_failure.is_some())
        .await;
    assert_eq!(host.report().last_error, None);
    drop(task);

    let mut task = host.new_task();
    task.report_last_known();
    assert!(host.report().prune_failure.is_some());

    // The retry does not wait for the next snapshot.
    fs::remove_dir(&path).expect("exists");
    fs::write(&path, "").expect("writes");
    host.tick_until(&mut task, |report| report.prune_failure.is_none())
        .await;
    assert!(fs::metadata(&path).is_err());
    assert_eq!(task.recorded_prune_failure(), None);
    host.member.stop();
}

#[tokio::test]
async fn takeover_and_pause_list_only_the_recent_files() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    assert!(host.service.request_snapshot());
    let inventory = || host.service.state().and_then(|state| state.inventory);
    let has_both = || inventory().is_some_and(|inventory| inventory.snapshot_count == 2);
    host.tick_until(&mut task, |_| has_both()).await;
    let before = inventory().expect("is listed");
    drop(task);

    // A listing that passes this name rejects it.
    fs::write(
        format!("{}/0000000000000-00000000-forged", before.folder),
        "",
    )
    .expect("writes");
    let mut task = host.new_task();
    let paused = task.list_target().await.expect("is readable");
    assert_eq!(paused.rejected, [""; 0]);

    host.tick_until(&mut task, |report| report.recovery_public_key.is_some())
        .await;
    let site = &task.timeline.as_ref().expect("is open").writer.site;
    assert_eq!(site.rejected, [""; 0]);
    assert_eq!(inventory().expect("is listed").snapshots, before.snapshots);

    let full = crate::Site::open(site.folder.clone(), &task.key, site.readers.clone());
    assert_eq!(
        full.await.expect("is readable").rejected,
        ["0000000000000-00000000-forged"]
    );
    host.member.stop();
}

#[tokio::test]
async fn new_timeline_gets_a_snapshot_of_its_own() {
    let dir = TempDir::new();
    let host = Host::start(&dir).await;
    let mut task = host.back_up().await;
    let folder = host.service.folder().expect("is open");

    // The disk is swapped for an empty one after an upload, but before its entry is written.
    task.start_snapshot(true);
    let upload = task.snapshot.job.take().expect("has started").await;
    task.snapshot.uploaded = Some(upload.expect("runs").expect("saves and verifies"));
    fs::remove_dir_all(folder.to_string()).expect("exists");
    fs::create_dir(folder.to_string()).expect("writes");

    task.check_head().await;
    task.connect().await;
    assert_eq!(host.report().verified_unix_ms, None);
    host.tick_until(&mut task, |report| report.verified_unix_ms.is_some())
        .await;
    let site = crate::Site::open(folder, &task.key, task.key.readers()).await;
    assert!(
        site.expect("is readable")
            .catalog
            .last_restorable()
            .is_some()
    );
    host.member.stop();
}
