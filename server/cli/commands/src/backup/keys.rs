//! `kvorum backup browse` and `kvorum keys restore`.

use std::ffi::OsString;
use std::fmt::Write as _;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, value_parser};
use kvorum_admin_api::backups::{
    BackupEntry, BackupViewRef, OpenBackupRequest, RestoreAction, RestoreKeysRequest,
    RestorePreview,
};
use kvorum_admin_api::queries::{BackupKeysQuery, BackupViewQuery, RevisionQuery};
use kvorum_admin_api::{
    BulkChange, BulkChangeState, ByteString, ErrorCode, PrefixDeletion, base64, endpoints, format,
};
use kvorum_settings::BACKUP_TARGET;
use kvorum_types::Timestamp;
use serde::Serialize;

use super::POLL_INTERVAL;
use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;
use crate::output::table::columns;
use crate::output::time::parse_time;
use crate::print;

const RESTORE_HELP: &str = "\
With --at or --revision, reads the keys from the store's history if that has the point, and otherwise
from the backups. Without either, undoes the latest deletion of 100 or more keys that included KEY.

Shows a preview and asks for confirmation. Without a terminal, or with --json, it fails unless
--yes is given. A key that changes after the preview is never overwritten. Keys that did not exist
then are kept, and keys that had a lease are skipped.";

/// Point in the past.
#[derive(Debug, Args)]
struct PointArgs {
    /// Time, such as "2026-12-01 14:05"; append Z for UTC
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "revision")]
    at: Option<Timestamp>,
    /// Revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// Timeline from `kvorum backup list` [default: the newest one that has the time or revision]
    #[arg(long, value_name = "ID")]
    timeline: Option<String>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

/// Backup that is open on a member. Dropping it closes the backup.
struct View<'a> {
    client: &'a AdminClient,
    id: String,
    revision: i64,
}

impl PointArgs {
    fn open<'a>(&self, client: &'a AdminClient) -> Result<View<'a>> {
        let request = OpenBackupRequest {
            unix_ms: self.at.map(Timestamp::unix_ms),
            revision: self.revision,
            timeline: self.timeline.clone(),
        };

        let opened = client.call(endpoints::OpenBackup, &request)?;
        let mut view = View {
            client,
            id: opened.view,
            revision: 0,
        };

        let query = BackupViewQuery {
            view: view.id.clone(),
        };
        view.revision = loop {
            let status = view.client.call(endpoints::GetBackupView, &query)?;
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

impl Drop for View<'_> {
    fn drop(&mut self) {
        let view = self.id.clone();
        // The member also closes it once it is idle.
        let _ = self
            .client
            .call(endpoints::CloseBackup, &BackupViewRef { view });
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
        let client = self.point.cluster.client()?;
        let view = self.point.open(&client)?;
        let prefix = base64::encode_url(self.prefix.unwrap_or_default().as_bytes());

        let mut cursor = Some(String::new());
        let mut before_deletion = None;
        let mut entries = Vec::new();
        while let Some(from) = cursor {
            let query = BackupKeysQuery {
                view: view.id.clone(),
                prefix64: prefix.clone(),
                cursor: from,
            };
            let page = view.client.call(endpoints::ListBackupKeys, &query)?;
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
                text += &format!("To see the deleted keys, use --revision {revision}\n");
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
    json: JsonFlag,
    #[command(flatten)]
    point: PointArgs,
}

/// Output of `kvorum keys restore --json`.
#[derive(Serialize)]
struct RestoreReport {
    /// Revision that the keys were read from.
    revision: i64,
    created: u64,
    overwritten: u64,
    preview: RestorePreview,
}

impl RestoreKeysArgs {
    /// Returns the revision to restore from, if the store's own history has it. Returns `None` for the backups.
    fn revision_in_history(&self, client: &AdminClient) -> Result<Option<i64>> {
        let point = &self.point;
        // The same revision of another timeline has other keys.
        if point.timeline.is_some() {
            return Ok(None);
        }

        let query = match point.at {
            Some(time) => RevisionQuery::at_time(time.unix_ms()),
            None => RevisionQuery {
                revision: point.revision,
                unix_s: None,
            },
        };
        let reason = match client.call(endpoints::FindRevision, &query) {
            Ok(found) => return Ok(Some(found.revision)),
            Err(ClientError::Rejected {
                code: ErrorCode::Compacted | ErrorCode::NotFound | ErrorCode::FutureRevision,
                message,
            }) => message,
            Err(error) => return Err(error.into()),
        };

        let backups = client.get(endpoints::GetBackupOverview)?;
        ensure!(
            backups.setting(BACKUP_TARGET).is_some(),
            "there are no backups, so only the history can be used: {reason}"
        );
        Ok(None)
    }

    pub(crate) fn run(mut self) -> Result<String> {
        let client = self.point.cluster.client()?;

        // The latest backup is no default: it has either the deletion, or a state of up to 10 seconds before it.
        if self.point.at.is_none() && self.point.revision.is_none() && self.point.timeline.is_none()
        {
            let deletions = client.get(endpoints::ListDeletions)?;
            let revision = before_deletion(&deletions, self.key.as_bytes(), self.prefix).context(
                "no large deletion of these keys is recorded\nSpecify when they existed, with --at or --revision; \
                 `kvorum keys history KEY` shows that.",
            )?;
            self.point.revision = Some(revision);
        }

        let (revision, view) = match self.revision_in_history(&client)? {
            Some(revision) => (revision, None),
            None => {
                let view = self.point.open(&client)?;
                (view.revision, Some(view))
            }
        };

        let mut request = RestoreKeysRequest {
            view: view
                .as_ref()
                .map(|view| view.id.clone())
                .unwrap_or_default(),
            revision: view.is_none().then_some(revision),
            key: ByteString::new(self.key.as_bytes()),
            is_prefix: self.prefix,
            overwrite: self.overwrite,
            expected_revision: 0,
        };
        let preview = client.call(endpoints::PreviewRestore, &request)?;
        let plan = describe_preview(&preview, revision, self.overwrite)?;
        if !self.json.is_set {
            print(&plan);
        }

        let mut report = RestoreReport {
            revision,
            created: 0,
            overwritten: 0,
            preview,
        };
        let RestorePreview {
            create, overwrite, ..
        } = report.preview;
        if create == 0 && (overwrite == 0 || !self.overwrite) {
            let advice = match overwrite {
                0 => {
                    "Nothing to restore. To go back to an earlier state, use --at or --revision.\n"
                }
                _ => "No key is missing. To replace the current values, add --overwrite.\n",
            };
            return self.json.render(&report, |_| advice.to_owned());
        }

        // With --json, the user has seen no preview to confirm.
        ensure!(
            self.yes || (!self.json.is_set && crate::confirm("Restore these keys?")?),
            "nothing was restored\nTo restore without confirmation, add --yes."
        );

        request.expected_revision = report.preview.expected_revision;
        let started = client.call(endpoints::RestoreKeys, &request)?;
        loop {
            let change = client.get(endpoints::GetBulkChange)?;
            let change = change.filter(|change| {
                started
                    .as_ref()
                    .is_some_and(|started| started.number == change.number)
            });
            let change = change.context("the restore has ended; the audit log has its result")?;
            if change.state != BulkChangeState::Running {
                let text = describe_result(&change)?;
                (report.created, report.overwritten) = (change.created, change.replaced);
                return self.json.render(&report, |_| text);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Returns the revision before the newest deletion that affected this key or prefix. `deletions` are newest first.
fn before_deletion(deletions: &[PrefixDeletion], key: &[u8], is_prefix: bool) -> Option<i64> {
    let overlaps = |deletion: &&PrefixDeletion| {
        let deleted = deletion.prefix.bytes();
        key.starts_with(&deleted) || (is_prefix && deleted.starts_with(key))
    };
    deletions
        .iter()
        .find(overlaps)
        .map(|deletion| deletion.revision)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_the_newest_deletion_that_affected_the_keys() {
        let deletions =
            [("jobs/", 30), ("shop/a/", 20), ("shop/", 10)].map(|(prefix, revision)| {
                PrefixDeletion {
                    prefix: ByteString::new(prefix.as_bytes()),
                    revision,
                    unix_ms: 0,
                    user: String::new(),
                }
            });

        assert_eq!(before_deletion(&deletions, b"shop/", true), Some(20));
        assert_eq!(before_deletion(&deletions, b"shop/", false), Some(10));
        assert_eq!(before_deletion(&deletions, b"shop/b", false), Some(10));
        assert_eq!(before_deletion(&deletions, b"web/", true), None);
    }
}
