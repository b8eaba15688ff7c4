//! `kvorum keys export` and `kvorum keys import`.

use std::io::{self, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use kvorum_admin_api::{BulkChange, BulkChangeState, base64, format};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

use crate::commands::client::{AdminClient, EndpointArgs};
use crate::commands::output::escape::escape_for_terminal;
use crate::commands::output::report::JsonFlag;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Prefix of the keys [default: all keys]
    prefix: Option<String>,
    /// Revision to read [default: the latest]
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    /// Print JSON Lines with base64, instead of YAML
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ExportArgs {
    pub(crate) fn run(self) -> Result<String> {
        let prefix = base64::encode_url(self.prefix.unwrap_or_default().as_bytes());
        let revision = self.revision.unwrap_or_default();
        let format = if self.json { "jsonl" } else { "yaml" };

        let path =
            format!("/admin/v1/keys/export?prefix64={prefix}&revision={revision}&format={format}");
        self.cluster.client()?.download(&path, &mut io::stdout())?;
        Ok(String::new())
    }
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// File in either format of `kvorum keys export`; - for standard input
    file: PathBuf,
    /// Allow the import to change the values of existing keys
    #[arg(long)]
    overwrite: bool,
    /// Only show what would change
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ImportArgs {
    pub(crate) fn run(self) -> Result<String> {
        let file = self
            .read()
            .with_context(|| format!("failed to read {}", self.file.display()))?;
        let client = self.cluster.client()?;

        // The comparison also finds invalid lines before anything is written.
        let mut change = send(&client, "", &file).context("nothing was imported")?;
        if !self.dry_run {
            ensure!(
                self.overwrite || change.replaced == 0,
                "nothing was imported: the file would change {}\nList them with --dry-run, or add --overwrite.",
                format::plural(change.replaced, "existing key", "existing keys")
            );
            let query = format!("?expected_revision={}", change.revision);
            change = send(&client, &query, &file).context("the import may be incomplete")?;
        }

        self.json.render(&change, |change| self.describe(change))
    }

    fn read(&self) -> Result<Bytes> {
        let mut input = Vec::new();
        if self.file.as_os_str() == "-" {
            io::stdin().read_to_end(&mut input)?;
        } else {
            safe_path::open(&self.file, OFlags::RDONLY)?.read_to_end(&mut input)?;
        }
        Ok(input.into())
    }

    fn describe(&self, change: &BulkChange) -> String {
        let (outcome, listed) = if self.dry_run {
            ("Would import", "would change")
        } else {
            ("Imported", "skipped")
        };
        let [new, changed, unchanged, skipped] = [
            change.created,
            change.replaced,
            change.unchanged,
            change.skipped,
        ]
        .map(format::count);

        let mut text = format!(
            "{outcome}: {new} new, {changed} changed, {unchanged} unchanged, {skipped} skipped\n"
        );
        for key in &change.keys {
            let key = escape_for_terminal(&String::from_utf8_lossy(&key.bytes()));
            text += &format!("{listed}: {key}\n");
        }
        text
    }
}

fn send(client: &AdminClient, query: &str, file: &Bytes) -> Result<BulkChange> {
    let change: BulkChange = client.upload(&format!("/admin/v1/keys/import{query}"), file)?;
    match change.state {
        BulkChangeState::Done => Ok(change),
        BulkChangeState::Failed => bail!("{}", escape_for_terminal(&change.error)),
        BulkChangeState::Running | BulkChangeState::Stopped => bail!("the operation was stopped"),
    }
}
