//! `kvorum keys export` and `kvorum keys import`.

use std::io::{self, Read as _};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use clap::Args;
use kvorum_admin_api::queries::{ExportQuery, FileFormat, ImportQuery};
use kvorum_admin_api::{BulkChange, BulkChangeState, endpoints, format};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

use crate::client::{AdminClient, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::report::JsonFlag;

#[derive(Debug, Args)]
pub(crate) struct ExportArgs {
    /// Prefix of the keys [default: all keys]
    prefix: Option<String>,
    /// Revision to read [default: the latest]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    revision: Option<i64>,
    /// Print JSON Lines with base64, instead of YAML
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ExportArgs {
    pub(crate) fn run(self) -> Result<String> {
        let query = ExportQuery {
            prefix: self.prefix,
            prefix64: None,
            revision: self.revision,
            format: Some(if self.json {
                FileFormat::Jsonl
            } else {
                FileFormat::Yaml
            }),
        };
        self.cluster
            .client()?
            .download(endpoints::ExportKeys, &query, &mut io::stdout())?;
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
        let mut change = send(&client, None, &file).context("nothing was imported")?;
        if !self.dry_run {
            ensure!(
                self.overwrite || change.replaced == 0,
                "nothing was imported: the file would change {}\nList them with --dry-run, or add --overwrite.",
                format::plural(change.replaced, "existing key", "existing keys")
            );
            change = send(&client, Some(change.revision), &file)
                .context("the import may be incomplete")?;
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

fn send(client: &AdminClient, expected_revision: Option<i64>, file: &Bytes) -> Result<BulkChange> {
    let query = ImportQuery {
        expected_revision,
        ..ImportQuery::default()
    };
    let change = client.upload(endpoints::ImportKeys, &query, file)?;
    let change = change.context("the member reports no import")?;
    match change.state {
        BulkChangeState::Done => Ok(change),
        BulkChangeState::Failed => bail!("{}", escape_for_terminal(&change.error)),
        BulkChangeState::Running | BulkChangeState::Stopped => bail!("the operation was stopped"),
    }
}
