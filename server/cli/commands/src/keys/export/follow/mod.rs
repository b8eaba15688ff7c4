//! `kvorum keys export --follow`: the file exporter, which keeps a folder equal to the keys with a prefix.
//!
//! ```text
//! feed -> draft -> audit -> version -> --check -> switch -> --exec
//! ```
//!
//! Every failure leaves the folder as it is, and the step is repeated. The only state that outlasts the process is the
//! folder itself, and whether `--exec` is due.

mod audit;
mod draft;
mod folder;
mod hook;
mod retry;

use std::convert::Infallible;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use kvorum_admin_api::display::escaped;
use kvorum_ctl::{Credentials, Endpoint, Failure, FeedUpdate, Signals, follow_prefix};
use kvorum_daemon::host::allocator::release_unused_memory;
use sd_notify::NotifyState;
use tokio::time::{Instant, sleep_until};

use super::selection::Selection;
use crate::client::EndpointArgs;
use audit::Audit;
use draft::{Draft, Prepared};
use folder::Folder;
use retry::{Retry, Warning};

/// Time without a change after which the folder switches.
const QUIET_TIME: Duration = Duration::from_millis(100);
/// Time after which it switches although changes continue. It leaves a second of the promised five for the switch.
const WAIT_MAX: Duration = Duration::from_secs(4);
/// First and longest delay before a step is repeated. A check mostly fails for a reason that only new keys remove.
const CHECK_DELAYS: (Duration, Duration) = (Duration::from_secs(10), Duration::from_mins(5));
const EXEC_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));
const WRITE_DELAYS: (Duration, Duration) = (Duration::from_millis(50), Duration::from_secs(10));

#[derive(Debug, Args)]
#[group(conflicts_with_all = ["json", "revision"])]
pub(super) struct FollowArgs {
    /// Keep running, and replace the directory atomically after each change
    #[arg(long, requires = "out_dir")]
    pub(super) follow: bool,
    /// Shell command that validates the new files in $KVORUM_DIR; if it fails, the old files stay
    #[arg(long, value_name = "COMMAND", requires = "follow")]
    check: Option<OsString>,
    /// Shell command to run after each replacement; it is repeated until it succeeds
    #[arg(long, value_name = "COMMAND", requires = "follow")]
    exec: Option<OsString>,
    /// Permissions of the files, such as 640 for the group or 644 for all users
    #[arg(long, default_value = "600", value_parser = parse_mode, requires = "follow")]
    mode: u32,
}

impl FollowArgs {
    /// Follows the keys until SIGTERM or SIGINT.
    pub(super) fn run(
        &self,
        selection: &Selection,
        dir: &Path,
        cluster: &EndpointArgs,
    ) -> Result<()> {
        let mut exporter = Exporter {
            args: self,
            selection,
            // This drops a final slash.
            dir: std::path::absolute(dir)?.components().collect(),
            endpoints: cluster.resolve()?,
            user: cluster.credentials()?,
            audit: Audit::new(&selection.prefix, cluster.credentials()?),
            has_started: false,
            changed_since: None,
            switch_at: None,
            exec_at: None,
            check: Retry::new(CHECK_DELAYS),
            exec: Retry::new(EXEC_DELAYS),
            write: Retry::new(WRITE_DELAYS),
            connection: Warning::default(),
        };

        crate::block_on(async {
            let mut signals = Signals::listen().context("failed to register a signal handler")?;
            tokio::spawn(release_unused_memory());

            tokio::select! {
                () = signals.next() => Ok(()),
                error = exporter.run() => Err(error),
            }
        })
    }
}

/// Parses permissions with which the exporter can read the files, and no other user can change them.
fn parse_mode(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| mode & 0o400 != 0 && mode & !0o755 == 0)
        .ok_or("expected octal permissions that let only the owner write, such as 600, 640 or 644")
}

struct Exporter<'a> {
    args: &'a FollowArgs,
    selection: &'a Selection,
    dir: PathBuf,
    endpoints: Vec<Endpoint>,
    user: Option<Credentials>,
    audit: Audit,
    /// True once the folder has existed or the cluster has responded. Until then, an error suggests a wrong argument.
    has_started: bool,
    /// Time of the first change that no switch has considered yet.
    changed_since: Option<Instant>,
    switch_at: Option<Instant>,
    exec_at: Option<Instant>,
    check: Retry,
    exec: Retry,
    write: Retry,
    connection: Warning,
}

impl Exporter<'_> {
    /// Returns only with an error that keeps it from starting.
    async fn run(&mut self) -> anyhow::Error {
        loop {
            let Err(error) = self.follow().await;
            let error = error.context(format!("failed to export to {}", self.dir.display()));
            if !self.has_started {
                return error;
            }

            sleep_until(self.write.fail(format!("{error:#}; retrying"))).await;
        }
    }

    /// Reads all keys, and follows them until a file operation fails.
    async fn follow(&mut self) -> Result<Infallible> {
        let mut folder = Folder::open(&self.dir, self.args.mode)?;
        if folder.exists()? {
            self.has_started = true;
            report_ready();
        }
        self.switch_at = None;
        self.exec_at = self.exec_at.or(Some(Instant::now()));

        let prefix = &self.selection.prefix;
        let mut feed = follow_prefix(self.endpoints.clone(), self.user.clone(), prefix);
        let mut draft = Draft::new(self.selection, &folder)?;
        let mut revision = None;

        loop {
            let delete_at = folder.next_deletion().map(Instant::from_std);
            tokio::select! {
                // In this order, constant changes cannot keep the other steps from running.
                biased;
                () = reach(delete_at) => folder.delete_old_versions(),
                () = reach(self.exec_at) => self.run_exec(&folder).await?,
                () = reach(self.switch_at), if revision.is_some() => {
                    self.switch(&mut draft, &mut folder, revision.unwrap_or_default()).await?;
                }
                update = feed.recv() => match update.context("the connection's task has ended")? {
                    Ok(update) => {
                        if update.is_reset {
                            draft = Draft::new(self.selection, &folder)?;
                        }
                        self.apply(&update, &mut draft, &mut folder)?;
                        revision = update.revision;
                    }
                    Err(failure) => self.report_failure(failure)?,
                },
            }
        }
    }

    fn apply(
        &mut self,
        update: &FeedUpdate,
        draft: &mut Draft<'_>,
        folder: &mut Folder,
    ) -> Result<()> {
        self.has_started = true;
        if self.connection.clear() {
            eprintln!("connected to the cluster");
        }

        self.audit.observe(update);

        let mut has_changed = update.is_reset;
        for event in &update.events {
            has_changed |= draft.apply(event, folder)?;
        }

        if has_changed {
            let now = Instant::now();
            let latest = *self.changed_since.get_or_insert(now) + WAIT_MAX;
            self.switch_at = Some(latest.min(now + QUIET_TIME));
            self.check.reset();
        }
        Ok(())
    }

    fn report_failure(&mut self, failure: Failure) -> Result<()> {
        if !self.has_started && !failure.is_transient {
            return Err(failure.into());
        }

        let problem = format!("failed to read the keys: {failure}; retrying");
        self.connection.raise(problem);
        Ok(())
    }

    /// Gives the folder the files of the draft, if they differ and pass the check.
    async fn switch(
        &mut self,
        draft: &mut Draft<'_>,
        folder: &mut Folder,
        revision: i64,
    ) -> Result<()> {
        (self.changed_since, self.switch_at) = (None, None);

        if let Err(error) = self.audit.report(revision).await {
            let problem = format!("failed to audit the export: {error:#}; retrying");
            self.switch_at = Some(self.write.fail(problem));
            return Ok(());
        }

        let version = match draft.prepare(folder)? {
            Prepared::Version(version) => version,
            Prepared::Unchanged => {
                self.write.reset();
                eprintln!("the files are up to date at revision {revision}");
                return Ok(());
            }
            Prepared::Empty => {
                let prefix = escaped(&self.selection.prefix);
                eprintln!("warning: {prefix} is empty at revision {revision}; keeping the files");
                return Ok(());
            }
        };

        if let Some(command) = &self.args.check
            && let Err(error) = hook::run(command, &folder.path_of(&version)).await
        {
            let problem =
                format!("--check failed for revision {revision}: {error:#}; keeping the files");
            self.switch_at = Some(self.check.fail(problem));
            return Ok(());
        }

        // Recorded first, so that a crash right after the switch cannot lose the command.
        if self.args.exec.is_some() {
            folder.set_exec_due()?;
        }
        folder.switch(version)?;
        eprintln!("switched to revision {revision}");
        report_ready();

        self.write.reset();
        self.exec.reset();
        draft.commit(folder)?;
        self.run_exec(folder).await
    }

    /// Runs the command of `--exec`, if it is due.
    async fn run_exec(&mut self, folder: &Folder) -> Result<()> {
        self.exec_at = None;
        let Some(command) = &self.args.exec else {
            return Ok(());
        };
        if !folder.is_exec_due() || !folder.exists()? {
            return Ok(());
        }

        match hook::run(command, &self.dir).await {
            Ok(()) => {
                if self.exec.reset() {
                    eprintln!("--exec succeeded");
                }
                folder.clear_exec_due()?;
            }
            Err(error) => {
                let problem = format!("--exec failed: {error:#}; retrying");
                self.exec_at = Some(self.exec.fail(problem));
            }
        }
        Ok(())
    }
}

/// Waits until a time, or forever without one.
async fn reach(time: Option<Instant>) {
    match time {
        Some(time) => sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Tells systemd that the folder exists, so that the units after this one can start.
fn report_ready() {
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        eprintln!("warning: failed to notify systemd: {error}");
    }
}
