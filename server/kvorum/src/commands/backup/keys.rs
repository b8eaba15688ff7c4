//! `kvorum backup browse` and `kvorum keys restore`.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, bail, ensure};
use clap::{Args, value_parser};
use kvorum_admin_api::backups::{
    BackupEntry, BackupListing, BackupViewRef, BackupViewStatus, OpenBackupRequest, RestoreAction,
    RestoreKeysRequest, RestorePreview,
};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, Empty, base64, format};
use kvorum_backup::parse_time;

use super::POLL_INTERVAL;
use crate::commands::client::{AdminClient, EndpointArgs};
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::report::{JsonFlag, columns};
use crate::commands::print;

const RESTORE_HELP: &str = "\
Shows a preview and asks for confirmation. Without a terminal, nothing is written unless --yes is
given. A key that changes after the preview is never overwritten. Keys that are not in the backup
are kept, and keys that had a lease are skipped.";

/// Point in the backups.
#[derive(Debug, Args)]
struct PointArgs {
    /// Time, such as "2026-12-01 14:05"; append Z for UTC [default: latest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "at_revision")]
    at: Option<i64>,
    /// Revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    at_revision: Option<i64>,
    /// Timeline from `kvorum backup list` [default: the newest one that has the time or revision]
    #[arg(long, value_name = "ID")]
    timeline: Option<String>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

/// Backup that is open on a member. Dropping it closes the backup.
struct View {
    client: AdminClient,
    id: String,
    revision: i64,
}

impl PointArgs {
    fn open(&self) -> Result<View> {
        let request = OpenBackupRequest {
            unix_ms: self.at,
            revision: self.at_revision,
            timeline: self.timeline.clone(),
        };

        let client = self.cluster.client()?;
        let opened: BackupViewRef = client.post("/admin/v1/backups/view", &request)?;
        let mut view = View {
            client,
            id: opened.view,
            revision: 0,
        };

        let url = format!("/admin/v1/backups/view?view={}", view.id);
        view.revision = loop {
            let status: BackupViewStatus = view.client.get(&url)?;
            match (status.revision, status.error) {
                (Some(revision), _) => break revision,
                (_, Some(error)) => {
                    bail!("failed to open the backup: {}", escape_for_terminal(&error))
                }
                _ => std::thread::sleep(POLL_INTERVAL),
            }
        };
        Ok(view)
    }
}

impl Drop for View {
    fn drop(&mut self) {
        let view = self.id.clone();
        // The member also closes it once it is idle.
        let _ = self
            .client
            .post::<Empty>("/admin/v1/backups/view/close", &BackupViewRef { view });
    }
}

fn printable(key: &ByteString) -> String {
    match &key.text {
        Some(text) => escape_for_terminal(text),
        None => key.bytes().escape_ascii().to_string(),
    }
}

#[derive(Debug, Args)]
pub(crate) struct BrowseArgs {
    /// Prefix of the keys [default: all]
    prefix: Option<OsString>,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    point: PointArgs,
}

impl BrowseArgs {
    pub(super) fn run(self) -> Result<String> {
        let view = self.point.open()?;
        let prefix = base64::encode_url(self.prefix.unwrap_or_default().as_bytes());

        let mut cursor = Some(String::new());
        let mut before_deletion = None;
        let mut entries = Vec::new();
        while let Some(from) = cursor {
            let url = format!(
                "/admin/v1/backups/keys?view={}&prefix64={prefix}&cursor={from}",
                view.id
            );
            let page: BackupListing = view.client.get(&url)?;
            entries.extend(page.entries);
            before_deletion = before_deletion.or(page.before_deletion);
            cursor = page.next_cursor;
        }

        self.json.render(&entries, |entries| {
            let header = ["KEY", "VALUE"].map(str::to_owned);
            let rows: Vec<_> = [header]
                .into_iter()
                .chain(entries.iter().map(row))
                .collect();
            let mut text = format!("Backup at revision {}:\n{}", view.revision, columns(&rows));
            if let Some(revision) = before_deletion {
                text += &format!("To see the deleted keys, use --at-revision {revision}\n");
            }
            text
        })
    }
}

fn row(entry: &BackupEntry) -> [String; 2] {
    let keys = format::plural(entry.keys, "key", "keys");
    let content = match &entry.value {
        _ if entry.is_folder && entry.deleted_keys > 0 => {
            format!("({keys}, {} deleted)", format::count(entry.deleted_keys))
        }
        _ if entry.is_folder => format!("({keys})"),
        _ if entry.keys == 0 => "(deleted)".to_owned(),
        Some(value) => escape_for_terminal(value),
        None => "(masked)".to_owned(),
    };
    [printable(&entry.key), content]
}

#[derive(Debug, Args)]
#[command(after_help = RESTORE_HELP)]
pub(crate) struct RestoreKeysArgs {
    /// Key, or prefix with --prefix
    key: OsString,
    /// Restore all keys that start with KEY
    #[arg(long)]
    prefix: bool,
    /// Also replace the values of existing keys; by default only missing keys are restored
    #[arg(long)]
    overwrite: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    point: PointArgs,
}

impl RestoreKeysArgs {
    pub(crate) fn run(self) -> Result<String> {
        let view = self.point.open()?;
        let mut request = RestoreKeysRequest {
            view: view.id.clone(),
            key: ByteString::new(self.key.as_bytes()),
            is_prefix: self.prefix,
            overwrite: self.overwrite,
            expected_revision: 0,
        };
        let preview: RestorePreview = view
            .client
            .post("/admin/v1/backups/restore/preview", &request)?;
        print(&describe_preview(&preview, view.revision, self.overwrite)?);

        if preview.create == 0 && preview.overwrite > 0 && !self.overwrite {
            return Ok(
                "No key is missing. To replace the current values, add --overwrite.\n".to_owned(),
            );
        }
        if preview.create + preview.overwrite == 0 {
            return Ok(
                "Nothing to restore. To go back to an earlier state, use --at or --at-revision.\n"
                    .to_owned(),
            );
        }
        if !self.yes && !crate::commands::confirm("Restore these keys?")? {
            return Ok(
                "Nothing was written. To restore without confirmation, add --yes.\n".to_owned(),
            );
        }

        request.expected_revision = preview.expected_revision;
        let started: BulkChange = view.client.post("/admin/v1/backups/restore", &request)?;
        loop {
            let change: BulkChange = view.client.get("/admin/v1/keys/bulk")?;
            ensure!(
                change.number == started.number,
                "the restore has ended; the audit log has its result"
            );
            if change.state != BulkChangeState::Running {
                return describe_result(&change);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

fn describe_preview(
    preview: &RestorePreview,
    revision: i64,
    is_overwriting: bool,
) -> Result<String> {
    let mut text = String::new();
    let listed = preview
        .keys
        .iter()
        .filter(|key| key.action != RestoreAction::Unchanged);
    for key in listed.clone() {
        writeln!(
            text,
            "{:<13}  {}",
            key.action.label(is_overwriting),
            printable(&key.key)
        )?;
    }

    let RestorePreview {
        create,
        overwrite,
        unchanged,
        leased,
        ..
    } = preview;
    let omitted = (create + overwrite + leased).saturating_sub(listed.count() as u64);
    if omitted > 0 {
        writeln!(
            text,
            "and {}",
            format::plural(omitted, "more key", "more keys")
        )?;
    }
    let different = if is_overwriting {
        "to overwrite"
    } else {
        "kept with their current value"
    };
    writeln!(
        text,
        "From revision {revision}: {create} to create, {overwrite} {different}, {unchanged} unchanged, {leased} \
         skipped (leased)."
    )?;
    Ok(text)
}

fn describe_result(change: &BulkChange) -> Result<String> {
    let counts = format!(
        "{} created, {} overwritten",
        change.created, change.replaced
    );
    match change.state {
        BulkChangeState::Failed => bail!(
            "the restore failed ({counts}): {}",
            escape_for_terminal(&change.error)
        ),
        BulkChangeState::Stopped => bail!("the restore was stopped ({counts})"),
        _ => {}
    }

    let keys: Vec<String> = change.keys.iter().map(printable).collect();
    ensure!(
        change.skipped == 0,
        "{counts}; skipped {} that changed after the preview:\n  {}",
        format::plural(change.skipped, "key", "keys"),
        keys.join("\n  ")
    );
    Ok(format!("Restored: {counts}.\n"))
}
