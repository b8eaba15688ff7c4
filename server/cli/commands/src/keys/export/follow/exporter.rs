//! The loop of the file exporter.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result};
use kvorum_admin_api::deliveries::ExportFailure;
use kvorum_admin_api::display::escaped;
use kvorum_ctl::{Credentials, Endpoint, Failure, Feed, FeedUpdate, follow_prefix};
use sd_notify::NotifyState;
use tokio::signal::unix::Signal;
use tokio::time::{Instant, sleep_until};

use super::access::Access;
use super::audit::Audit;
use super::draft::{Draft, Prepared};
use super::error::{Outdated, can_pass};
use super::folder::Folder;
use super::hook::{self, Hooks};
use super::report::Reporter;
use super::retry::{Retry, Warning};
use crate::keys::export::selection::Selection;

/// Time without a change after which the folder is updated.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// Time after which it is updated although changes continue. It leaves a second of the promised five for the update.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// Time for which the cluster may deny access, so that a credential can be replaced without a restart.
const DENIAL_TIMEOUT: Duration = Duration::from_secs(30);
/// First and longest delay before a step is repeated. A check mostly fails for a reason that only new keys remove.
const CHECK_DELAYS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_mins(5));
const EXEC_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
const WRITE_DELAYS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(10));

/// What an exporter writes, where, and with which connection.
pub(super) struct Job {
    pub(super) selection: Selection,
    pub(super) dir: PathBuf,
    pub(super) access: Access,
    pub(super) hooks: Hooks,
    pub(super) endpoints: Vec<Endpoint>,
    pub(super) user: Option<Credentials>,
}

pub(super) struct Exporter<'a> {
    job: &'a Job,
    hangup: Signal,
    audit: Audit,
    reporter: Reporter,
    /// True once the folder has had files or the cluster has responded. Until then, a denial suggests a wrong argument.
    has_started: bool,
    denied_since: Option<Instant>,
    /// Revision of the draft; `None` while it has only some of the keys.
    revision: Option<i64>,
    /// Time of the first change that has no result yet.
    changed_since: Option<Instant>,
    update_at: Option<Instant>,
    exec_at: Option<Instant>,
    /// Why the folder differs from the keys.
    failure: Option<ExportFailure>,
    has_exec_failed: bool,
    check: Retry,
    exec: Retry,
    write: Retry,
    connection: Warning,
}

impl<'a> Exporter<'a> {
    /// Requires a runtime.
    pub(super) fn new(job: &'a Job, hangup: Signal) -> Self {
        let prefix = &job.selection.prefix;
        Self {
            job,
            hangup,
            audit: Audit::new(prefix, job.user.clone()),
            reporter: Reporter::start(prefix, &job.dir),
            has_started: false,
            denied_since: None,
            revision: None,
            changed_since: None,
            update_at: None,
            exec_at: None,
            failure: None,
            has_exec_failed: false,
            check: Retry::new(CHECK_DELAYS),
            exec: Retry::new(EXEC_DELAYS),
            write: Retry::new(WRITE_DELAYS),
            connection: Warning::default(),
        }
    }

    /// Returns only with an error that cannot pass by itself.
    pub(super) async fn run(&mut self) -> Result<Infallible> {
        let job = self.job;
        loop {
            let selection = job.selection.clone();
            let is_file = move |kv: &_| selection.is_file(kv);
            let mut feed = follow_prefix(
                job.endpoints.clone(),
                job.user.clone(),
                &job.selection.prefix,
                is_file,
            );
            self.revision = None;

            let Err(error) = self.follow(&mut feed).await else {
                eprintln!("reading all keys again");
                continue;
            };
            let error = error.context(format!("failed to export to {}", job.dir.display()));
            if !can_pass(&error) {
                return Err(error);
            }

            let retry_at = self.write.fail(format!("{error:#}; retrying"));
            if error.is::<Outdated>() {
                sleep_until(retry_at).await;
            } else {
                self.reject_until(retry_at, &mut feed).await;
            }
        }
    }

    /// Keeps the watch open until the next attempt to write, so that the cluster shows the failure and not a host that is gone.
    async fn reject_until(&mut self, retry_at: Instant, feed: &mut Feed) {
        self.settle(Some(ExportFailure::Write));
        let _ = tokio::time::timeout_at(retry_at, async {
            while let Some(update) = feed.recv().await {
                if let Ok(update) = update {
                    self.observe(&update);
                    self.report();
                }
            }
        })
        .await;
    }

    /// Follows the keys until SIGHUP, or until a file operation fails.
    async fn follow(&mut self, feed: &mut Feed) -> Result<()> {
        let folder = self.open_folder()?;
        let mut draft = Draft::new(&self.job.selection, &folder)?;
        self.update_at = None;
        self.exec_at = self.exec_at.or(Some(Instant::now()));

        loop {
            tokio::select! {
                // In this order, constant changes cannot keep the other steps from running.
                biased;
                _ = self.hangup.recv() => return Ok(()),
                () = reach(self.exec_at) => self.run_exec(&folder).await?,
                () = reach(self.update_at), if self.revision.is_some() => self.update(&mut draft, &folder).await?,
                update = feed.recv() => match update.context("the connection's task has ended")? {
                    Ok(update) => self.apply(&update, &mut draft, &folder)?,
                    Err(failure) => self.tolerate(failure)?,
                },
            }
        }
    }

    /// Opens the folder, and reports ready if it has files. Those of two revisions are better for a program than none.
    fn open_folder(&mut self) -> Result<Folder> {
        let folder = Folder::open(&self.job.dir, self.job.access)?;
        if let Err(error) = folder.recover() {
            eprintln!(
                "warning: failed to complete an interrupted update: {error:#}; the files may be of two revisions"
            );
            self.settle(Some(ExportFailure::Write));
        }

        if folder.is_written()? {
            self.has_started = true;
            notify_systemd(NotifyState::Ready);
        }
        Ok(folder)
    }

    fn observe(&mut self, update: &FeedUpdate) {
        (self.has_started, self.denied_since) = (true, None);
        if self.connection.clear() {
            eprintln!("connected to the cluster");
        }

        self.audit.observe(update);
        self.revision = update.revision;
    }

    fn apply(&mut self, update: &FeedUpdate, draft: &mut Draft<'a>, folder: &Folder) -> Result<()> {
        self.observe(update);
        if update.is_reset {
            *draft = Draft::new(&self.job.selection, folder)?;
        }

        let mut has_changed = update.is_reset;
        for event in &update.events {
            has_changed |= draft.apply(event, folder)?;
        }

        if has_changed {
            let now = Instant::now();
            let latest = *self.changed_since.get_or_insert(now) + WAIT_MAX;
            self.update_at = Some(latest.min(now + QUIET_TIME));
            self.check.reset();
        } else if !update.events.is_empty() {
            self.report();
        }
        Ok(())
    }

    /// Fails if the cluster keeps denying access, which only an administrator can change.
    fn tolerate(&mut self, failure: Failure) -> Result<()> {
        if failure.is_transient {
            self.denied_since = None;
        } else {
            let since = self.denied_since.get_or_insert_with(Instant::now);
            if !self.has_started || since.elapsed() >= DENIAL_TIMEOUT {
                return Err(failure.into());
            }
        }

        self.connection
            .raise(format!("failed to read the keys: {failure}; retrying"));
        Ok(())
    }

    /// Gives the folder the files of the draft, if they differ and pass the check.
    async fn update(&mut self, draft: &mut Draft<'_>, folder: &Folder) -> Result<()> {
        let (hooks, revision) = (&self.job.hooks, self.revision.unwrap_or_default());
        self.update_at = None;

        if let Err(error) = self.audit.report(revision).await {
            let problem = format!("failed to audit the export: {error:#}; retrying");
            self.update_at = Some(self.write.fail(problem));
            self.settle(Some(ExportFailure::Write));
            return Ok(());
        }

        let (current, version) = match draft.prepare(folder)? {
            Prepared::Changed(current, version) => (current, version),
            Prepared::Unchanged => {
                self.write.reset();
                eprintln!("the files are up to date at revision {revision}");
                self.settle(None);
                return Ok(());
            }
            Prepared::NoKeys => {
                eprintln!(
                    "warning: {} is empty at revision {revision}, and the history does not show the deletion; keeping the files",
                    escaped(&self.job.selection.prefix)
                );
                self.settle(Some(ExportFailure::NoKeys));
                return Ok(());
            }
        };

        // The keys may be imported later. Until then, there is nothing to check or to load.
        let has_content = !version.files.is_empty() || folder.is_written()?;
        if !has_content {
            eprintln!(
                "warning: {} has no keys yet",
                escaped(&self.job.selection.prefix)
            );
        }

        // Deleting the staged copy takes time, so it stays until the update is done.
        let mut staged = None;
        if let Some(command) = hooks.check.as_ref().filter(|_| has_content) {
            let path = folder
                .work
                .path_of(staged.insert(folder.stage(current, &version)?));
            if let Err(error) = hook::run(command, &path).await {
                let problem =
                    format!("--check failed for revision {revision}: {error:#}; keeping the files");
                self.update_at = Some(self.check.fail(problem));
                self.settle(Some(ExportFailure::Check));
                return Ok(());
            }
        }

        let written = folder.update(current, &version, has_content && hooks.exec.is_some())?;
        eprintln!("switched to revision {revision}");
        notify_systemd(NotifyState::Ready);

        draft.commit(written, folder)?;
        self.write.reset();
        self.exec.reset();
        self.run_exec(folder).await?;
        self.settle(None);
        Ok(())
    }

    /// Runs the command of `--exec`, if it is due and the folder equals one revision.
    async fn run_exec(&mut self, folder: &Folder) -> Result<()> {
        self.exec_at = None;
        let Some(command) = &self.job.hooks.exec else {
            return Ok(());
        };
        if !folder.work.is_exec_due() || folder.work.is_updating() || !folder.is_written()? {
            return Ok(());
        }

        let result = hook::run(command, &self.job.dir).await;
        self.has_exec_failed = result.is_err();
        match result {
            Ok(()) => {
                if self.exec.reset() {
                    eprintln!("--exec succeeded");
                }
                folder.work.clear_exec_due()?;
            }
            Err(error) => {
                let problem = format!("--exec failed: {error:#}; retrying");
                self.exec_at = Some(self.exec.fail(problem));
            }
        }
        self.report();
        Ok(())
    }

    /// Records the result of all changes so far.
    fn settle(&mut self, failure: Option<ExportFailure>) {
        (self.failure, self.changed_since) = (failure, None);
        self.report();
    }

    /// Tells systemd and the cluster the present state, unless a change still waits for its result.
    fn report(&mut self) {
        if self.changed_since.is_some() {
            return;
        }

        let failure = self
            .failure
            .or(self.has_exec_failed.then_some(ExportFailure::Exec));
        let status = failure.map(|failure| format!("Rejected: {}", failure.describe()));
        notify_systemd(NotifyState::Status(&status.unwrap_or_default()));

        if let Some((revision, member)) = self.revision.zip(self.audit.member()) {
            self.reporter.report(revision, failure, member);
        }
    }
}

/// Waits until a time, or forever without one.
async fn reach(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

fn notify_systemd(state: NotifyState<'_>) {
    if let Err(error) = sd_notify::notify(&[state]) {
        eprintln!("warning: failed to notify systemd: {error}");
    }
}
