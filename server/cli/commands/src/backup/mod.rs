//! `kvorum backup`: sets up, shows, tests and takes the backups of a running cluster. `browse` reads their keys.

pub(crate) mod browse;
pub(crate) mod setup;
mod target_test;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Subcommand;
use kvorum_admin_api::backups::BackupState;
use kvorum_admin_api::queries::BackupFileQuery;
use kvorum_admin_api::{Empty, endpoints, format};
use kvorum_host::durable;
use kvorum_pki::safe_path;
use kvorum_settings::BACKUP_TARGET;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::file::output_file_parser;
use crate::output::progress::Progress;
use crate::output::report::{JsonFlag, table};

/// Interval between requests for the progress of an operation.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum wait for a member to take over the backups, which takes about a second after a start or an election.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Subcommand)]
pub(crate) enum BackupCommand {
    /// Set up backups and their recovery key, or replace that key
    Setup(setup::SetupArgs),
    /// Show the restorable time ranges and the snapshots
    List {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Take a snapshot now, and wait until it is verified
    Now {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Write, read and delete a file in the backup target on every member that may take backups
    Test {
        #[command(flatten)]
        json: JsonFlag,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// Copy an encrypted snapshot from the backup target
    Download {
        /// Name from `kvorum backup list`
        snapshot: String,
        /// Output file; must not exist
        #[arg(value_parser = output_file_parser())]
        file: PathBuf,
        #[command(flatten)]
        cluster: EndpointArgs,
    },
    /// List the folders and keys at any time or revision in the backups
    Browse(browse::BrowseArgs),
}

impl BackupCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Setup(args) => args.run(),
            Self::List { json, cluster } => list(&cluster.client()?, json),
            Self::Now { json, cluster } => back_up(&cluster.client()?, json),
            Self::Test { json, cluster } => target_test::run(&cluster.client()?, json),
            Self::Download {
                snapshot,
                file,
                cluster,
            } => download(&cluster.client()?, &snapshot, &file),
            Self::Browse(args) => args.run(),
        }
    }
}

/// Returns the member that reports on the backups, and their state.
fn state(client: &AdminClient) -> Result<(String, BackupState)> {
    let overview = client.get(endpoints::GetBackupOverview)?;
    let is_configured = overview.setting(BACKUP_TARGET).is_some();

    match overview.state {
        Some(state) => Ok((overview.member, state)),
        None if is_configured => {
            bail!("no reachable member is taking backups: check `kvorum status`")
        }
        None => bail!("backups are not configured: run `kvorum backup setup`, or use the console"),
    }
}

fn list(client: &AdminClient, json: JsonFlag) -> Result<String> {
    let (member, state) = state(client)?;
    let problem = state.report.last_error.as_deref().map(escape_for_terminal);
    let Some(inventory) = &state.inventory else {
        let problem = problem.as_deref().unwrap_or("not connected yet; try again");
        bail!("failed to read the backup target: {problem}");
    };

    if json.is_set {
        return Ok(serde_json::to_string_pretty(inventory)? + "\n");
    }

    let mut text = format!(
        "Target:     {}\nMember:     {}\n",
        escape_for_terminal(&inventory.folder),
        escape_for_terminal(&member)
    );
    if let Some(problem) = problem {
        writeln!(text, "Problem:    {problem}")?;
    }
    if inventory.is_last_known {
        writeln!(
            text,
            "Listed:     {}; no running member can read the files",
            format::moment(inventory.listed_unix_ms)
        )?;
    }
    for range in &inventory.ranges {
        let (from, to) = (
            format::moment(range.from_unix_ms),
            format::moment(range.to_unix_ms),
        );
        let (first, last) = (range.from_revision, range.to_revision);
        writeln!(
            text,
            "Restorable: {from} to {to} (revisions {first} to {last}, timeline {})",
            range.timeline
        )?;
    }
    for period in &inventory.lost {
        writeln!(text, "Lost:       {}", period.describe())?;
    }

    let rows = inventory.snapshots.iter().map(|snapshot| {
        [
            format::moment(snapshot.unix_ms),
            snapshot.revision.to_string(),
            format::bytes(snapshot.bytes),
            snapshot.timeline.clone(),
            snapshot.name.clone(),
        ]
    });
    text.push('\n');
    text += &table(["TIME", "REVISION", "SIZE", "TIMELINE", "NAME"], rows);

    let older = inventory
        .snapshot_count
        .saturating_sub(inventory.snapshots.len() as u64);
    if older > 0 {
        writeln!(
            text,
            "and {}",
            format::plural(older, "older snapshot", "older snapshots")
        )?;
    }
    Ok(text)
}

/// Returns once a member takes the backups, if any are configured, or after [`TAKEOVER_TIMEOUT`].
fn wait_for_backup_member(client: &AdminClient) -> Result<()> {
    let deadline = Instant::now() + TAKEOVER_TIMEOUT;
    loop {
        let overview = client.get(endpoints::GetBackupOverview)?;
        let is_configured = overview.setting(BACKUP_TARGET).is_some();
        let is_active = overview.state.is_some_and(|state| !state.report.is_paused);
        if is_active || !is_configured || Instant::now() >= deadline {
            return Ok(());
        }

        std::thread::sleep(POLL_INTERVAL);
    }
}

pub(crate) fn back_up(client: &AdminClient, json: JsonFlag) -> Result<String> {
    wait_for_backup_member(client)?;
    let (_, before) = state(client)?;
    let Empty {} = client.call(endpoints::RequestBackup, &Empty {})?;

    let _progress = Progress::of("taking and verifying a snapshot");
    let after = loop {
        let (_, state) = state(client)?;
        if !state.is_saving {
            break state;
        }
        std::thread::sleep(POLL_INTERVAL);
    };

    match after.describe_new_snapshot(&before) {
        Ok(description) => {
            let newest = after
                .snapshots()
                .iter()
                .max_by_key(|snapshot| snapshot.unix_ms);
            json.render(&newest, |_| description + "\n")
        }
        Err(problem) => bail!(
            "failed to take a snapshot: {}",
            escape_for_terminal(&problem)
        ),
    }
}

fn download(client: &AdminClient, name: &str, path: &Path) -> Result<String> {
    let (_, state) = state(client)?;
    let snapshot = state
        .snapshots()
        .iter()
        .find(|snapshot| snapshot.name == name)
        .context("no such snapshot: use a name from `kvorum backup list`")?;

    let mut file = safe_path::create_new(path)
        .with_context(|| format!("failed to create {}", path.display()))?;

    let mut progress = Progress::new();
    let mut copy = || {
        client.download(
            endpoints::DownloadBackup,
            &BackupFileQuery {
                name: name.to_owned(),
            },
            &mut progress.writer("downloading", Some(snapshot.bytes), &mut file),
        )?;
        let bytes = file.metadata()?.len();
        ensure!(snapshot.bytes == bytes, "the download was interrupted");
        durable::sync_output(&file, path)?;
        Ok(format!(
            "Wrote {} to {}.\n",
            format::bytes(bytes),
            path.display()
        ))
    };
    copy().inspect_err(|_: &anyhow::Error| {
        // An incomplete file could be mistaken for a snapshot.
        let _ = safe_path::remove_file(path);
    })
}
