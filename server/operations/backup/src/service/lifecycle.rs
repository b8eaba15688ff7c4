//! Starts, reconfigures and stops the backup task as the settings change.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use kvorum_member::MemberHandle;
use kvorum_member::settings::SettingsHandle;
use kvorum_settings::{BACKUP_TARGET, SettingTopic};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio::time::MissedTickBehavior;
use tracing::{error, info, warn};

use super::archive::TICK;
use super::config::{BackupConfig, HostConfig};
use super::handle::BackupService;
use super::missed_access::withhold_left_state;
use super::peer_spools::ReadPeerSpool;
use super::records::forget_inventory;
use super::{BackupTask, settings};
use crate::backup_target::spool::Spool;

/// Timeout for saving the final changes at shutdown.
const LAST_CHANGES_TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for saving the final changes to the previous target, which may have been replaced because it hangs.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(3);
/// Interval between attempts to read invalid settings, whose secrets may not have been readable yet.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// Limits the threads that a stalled network share can tie up.
const MAX_BLOCKING_THREADS: usize = 8;

/// Handle that stops the backup service.
pub struct Backups {
    /// Carries two messages: one when shutdown starts, and one when clients can no longer write.
    stop: mpsc::Sender<()>,
}

impl Backups {
    /// Stops starting new work, regardless of later leader changes.
    pub async fn pause(&self) {
        let _ = self.stop.send(()).await;
    }

    /// Saves the final changes, as this may be the last running member. Call it after `pause`, once clients can no
    /// longer write.
    pub async fn finish(self) {
        let _ = self.stop.send(()).await;
        let result = tokio::time::timeout(LAST_CHANGES_TIMEOUT, self.stop.closed()).await;
        if result.is_err() {
            warn!(
                "timed out saving the final changes; they will be backed up after the next start"
            );
        }
    }
}

impl BackupService {
    /// Starts following the settings, and checking changes to them. Must be called within a tokio runtime.
    ///
    /// Backups run on their own thread, so that a stalled network share blocks nothing else. It is started when they
    /// are first configured.
    #[must_use]
    pub fn start(&self, handle: MemberHandle, read_peer_spool: ReadPeerSpool) -> Backups {
        self.0.read_peer_spool.get_or_init(|| read_peer_spool);

        let (stop, mut stopping) = mpsc::channel(2);
        let service = self.clone();
        let checked = Arc::new((service.clone(), handle.clone()));
        // The member owns its checks, so a strong reference to it would keep it alive forever.
        let weak = Arc::downgrade(&checked);

        handle
            .settings()
            .add_check(SettingTopic::Backups, move |view| {
                let checked = weak.upgrade();
                async move {
                    let checked = checked.ok_or("the member is stopping")?;
                    let config = settings::read(&view, checked.0.host());
                    let key = config
                        .and_then(|config| config.as_ref().map(settings::required_key).transpose());
                    key.map_err(|error| error.to_string())?;

                    let result = checked.0.check(&checked.1, &view).await;
                    result.map(drop).map_err(|error| error.to_string())
                }
            });

        let data_dir = self.host().data_dir().to_owned();
        tokio::spawn(withhold_left_state(handle.clone(), data_dir));

        tokio::spawn(async move {
            let mut settings = ConfigWatcher::new(&handle, service.host());
            let config = tokio::select! {
                config = settings.next(None) => config,
                never = discard_unused_spool(&handle, service.host()) => match never {},
                _ = stopping.recv() => return,
            };

            let task = run(service, handle.clone(), settings, config, stopping);
            let started = spawn_thread(async move {
                task.await;
                drop(checked);
            });
            if let Err(error) = started {
                error!(%error, "failed to start the backup thread");
                handle.maintenance().keep_changes(0);
                let problem = format!("failed to start a thread: {error}; restart the member");
                handle
                    .settings()
                    .report_failure(BACKUP_TARGET, Some(problem));
            }
        });
        Backups { stop }
    }
}

/// Deletes the spool if backups were turned off while the member was stopped. Until it is ready, it may lack the cluster's settings.
async fn discard_unused_spool(handle: &MemberHandle, host: &HostConfig) -> Infallible {
    handle.ready().await;
    if handle.settings().view().get(BACKUP_TARGET).is_none() {
        Spool::open(host.data_dir(), handle.identity().cluster_id).discard();
    }
    std::future::pending().await
}

fn spawn_thread(task: impl Future<Output = ()> + Send + 'static) -> std::io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .max_blocking_threads(MAX_BLOCKING_THREADS)
        .build()?;
    let thread = std::thread::Builder::new().name("backup".into());
    thread.spawn(move || runtime.block_on(task)).map(drop)
}

/// Runs one task for each configuration. A new task resumes from the files in its target, as after a restart.
async fn run(
    service: BackupService,
    handle: MemberHandle,
    mut settings: ConfigWatcher,
    mut config: Option<BackupConfig>,
    mut stopping: mpsc::Receiver<()>,
) {
    let last_task = loop {
        let new_task = |config: BackupConfig| {
            let key = config.key.clone()?;
            Some(BackupTask::new(&service, handle.clone(), config, key))
        };
        let mut task = config.clone().and_then(new_task);

        let next = tokio::select! {
            next = settings.next(config.as_ref()) => next,
            () = tick_until_stopped(task.as_mut(), &mut stopping) => break task,
        };
        info!(
            location = next.as_ref().map(|config| config.target.as_str()),
            is_enabled = next.is_some(),
            "backup settings changed"
        );

        if let Some(mut task) = task {
            // Changes that are not saved in time are still in the store.
            let _ = tokio::time::timeout(SWITCH_TIMEOUT, task.finish()).await;
            if next.is_none() {
                Spool::open(service.host().data_dir(), handle.identity().cluster_id).discard();
            }
            if next.is_none() && task.was_responsible {
                forget_inventory(&handle).await;
            }
        }
        config = next;
    };

    if stopping.recv().await.is_some()
        && let Some(mut task) = last_task
    {
        task.finish().await;
    }
}

async fn tick_until_stopped(task: Option<&mut BackupTask>, stopping: &mut mpsc::Receiver<()>) {
    let Some(task) = task else {
        stopping.recv().await;
        return;
    };

    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let (archive, handle) = (task.archive.clone(), task.handle.clone());

    // The changes of a drill belong in no timeline.
    let is_drill = task.config.is_drill;
    if is_drill {
        handle.maintenance().keep_changes(0);
    } else {
        *task.service.0.archive.lock() = Some((Arc::downgrade(&archive), Handle::current()));
    }

    let service = task.service.clone();
    let ticking = async {
        loop {
            tokio::select! {
                _ = ticks.tick() => task.tick().await,
                () = service.0.wake.notified() => task.tick().await,
                _ = stopping.recv() => return,
            }
        }
    };
    tokio::select! {
        () = archive.keep(), if !is_drill => {}
        () = ticking => {}
    }
}

/// Follows the backup settings. Invalid ones are reported and otherwise ignored.
struct ConfigWatcher {
    handle: MemberHandle,
    settings: SettingsHandle,
    changes: watch::Receiver<()>,
    host: HostConfig,
    /// Setting whose failure is currently reported.
    failed: Option<&'static str>,
}

impl ConfigWatcher {
    fn new(handle: &MemberHandle, host: &HostConfig) -> Self {
        let settings = handle.settings();
        Self {
            handle: handle.clone(),
            changes: settings.subscribe(),
            settings,
            host: host.clone(),
            failed: None,
        }
    }

    /// Waits for a valid configuration that differs from `current`.
    async fn next(&mut self, current: Option<&BackupConfig>) -> Option<BackupConfig> {
        loop {
            let is_ready = self.handle.is_ready();
            let view = self.settings.view();
            let key = settings::backup_key(&view, &self.host).unwrap_or_default();
            self.handle
                .maintenance()
                .set_recovery_recipient(key.map(|key| key.recipient().clone()));

            let read = settings::read(&view, &self.host).and_then(|config| {
                config
                    .as_ref()
                    .map(settings::required_key)
                    .transpose()
                    .map(|_| config)
            });
            let failed = read.as_ref().err().map(|error| error.name);
            if let Some(name) = self.failed.filter(|name| Some(*name) != failed) {
                self.settings.report_failure(name, None);
            }
            self.failed = failed;

            match read {
                Ok(config) if config.as_ref() != current => return config,
                Ok(_) => {
                    // Cannot fail, as `self.settings` keeps the sender alive.
                    let _ = self.changes.changed().await;
                }
                // A member that has just joined has its own settings before those of the cluster, such as the recovery key.
                Err(_) if !is_ready => {
                    tokio::select! {
                        () = self.handle.ready() => {}
                        _ = tokio::time::timeout(RETRY_INTERVAL, self.changes.changed()) => {}
                    }
                }
                Err(error) => {
                    // Without a task, nothing would end a compaction's wait for the backups.
                    if current.is_none() {
                        self.handle.maintenance().keep_changes(0);
                    }

                    // The recovery key and the credentials are secrets, whose key a new member is about to receive.
                    let reason = (!self.handle.awaits_cluster_key()).then(|| error.to_string());
                    self.settings.report_failure(error.name, reason);
                    let _ = tokio::time::timeout(RETRY_INTERVAL, self.changes.changed()).await;
                }
            }
        }
    }
}
