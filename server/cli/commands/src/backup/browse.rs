//! `kvorum backup browse`, and the opening of a backup.

use std::ffi::OsString;
use std::os::unix::ffi::OsStrExt as _;

use anyhow::{Result, bail};
use clap::{Args, value_parser};
use kvorum_admin_api::backups::{BackupEntry, BackupViewRef, OpenBackupRequest};
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::{BackupKeysQuery, BackupViewQuery};
use kvorum_admin_api::{base64, endpoints, format};
use kvorum_types::Timestamp;

use super::POLL_INTERVAL;
use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::progress::Progress;
use crate::output::report::JsonFlag;
use crate::output::table::columns;
use crate::output::time::parse_past;

/// Point in the past.
#[derive(Debug, Args)]
pub(crate) struct PointArgs {
    /// Time, such as 10m for ten minutes ago, or "2026-12-01 14:05"; append Z for UTC
    #[arg(long, value_name = "TIME", value_parser = parse_past, conflicts_with = "revision")]
    pub(crate) at: Option<Timestamp>,
    /// Revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    pub(crate) revision: Option<i64>,
    /// Timeline from `kvorum backup list` [default: with --at, the cluster's current timeline; with --revision, the
    /// newest one that has it]
    #[arg(long, value_name = "ID")]
    pub(crate) timeline: Option<String>,
    #[command(flatten)]
    pub(crate) cluster: EndpointArgs,
}

/// View of the backups. Dropping it frees what the member has read for it.
pub(crate) struct View<'a> {
    client: &'a AdminClient,
    pub(crate) id: String,
    pub(crate) revision: i64,
}

impl PointArgs {
    pub(crate) fn open<'a>(&self, client: &'a AdminClient) -> Result<View<'a>> {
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
        let _progress = Progress::of("Reading the backups");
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
    [escaped(&entry.key.bytes()), content]
}
