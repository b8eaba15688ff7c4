//! `kvorum keys export` and `kvorum keys import`.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};
use bytes::Bytes;
use clap::Args;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::{ExportQuery, FileFormat, ImportQuery};
use kvorum_admin_api::{BulkChange, BulkChangeState, base64, endpoints, format};
use kvorum_pki::safe_path;
use rustix::fs::OFlags;

use super::plan::{PlanArgs, check_ended, check_skipped, show_progress};
use crate::backup::POLL_INTERVAL;
use crate::client::{AdminClient, EndpointArgs};
use crate::output::progress::Progress;

/// End of an export that has failed. It is no valid line, so an import rejects the file.
const INCOMPLETE_EXPORT: &str = "\nINCOMPLETE: the export failed here\n";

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
        let client = self.cluster.client()?;

        // On a terminal, the keys themselves show the progress.
        if io::stdout().is_terminal() {
            client.download(endpoints::ExportKeys, &query, &mut io::stdout())?;
            return Ok(String::new());
        }

        let mut progress = Progress::new();
        let mut output = progress.writer("exporting keys", None, io::stdout());
        let result = client.download(endpoints::ExportKeys, &query, &mut output);
        if result.is_err() && progress.done() > 0 {
            // A file that ends after a line looks complete, and an import with --prune would delete the keys that it lacks.
            crate::print(INCOMPLETE_EXPORT);
        }

        result?;
        Ok(String::new())
    }
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// File from `kvorum keys export` or `etcdctl get -w json`; - for standard input
    file: PathBuf,
    /// Prefix that all keys of the file must have
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Allow the import to change the values of existing keys
    #[arg(long)]
    overwrite: bool,
    /// Make the prefix equal to the file: also overwrite, and delete the keys that the file lacks. Asks for confirmation
    #[arg(long, requires = "prefix")]
    prune: bool,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ImportArgs {
    pub(crate) fn run(self) -> Result<String> {
        let file = self
            .read()
            .with_context(|| format!("failed to read {}", self.file.display()))?;
        let client = self.cluster.client()?;
        let query = ImportQuery {
            prefix64: self
                .prefix
                .as_ref()
                .map(|prefix| base64::encode_url(prefix.as_bytes())),
            prune: self.prune,
            except64: ImportQuery::list(&self.plan.excluded()),
            ..ImportQuery::default()
        };

        // The comparison also finds invalid lines before anything is written.
        let progress = Progress::of("comparing the file with the current keys");
        let compared = send(&client, &query, &file).context("nothing was imported")?;
        drop(progress);

        let is_previewed = self.prune || !self.plan.is_plain_script();
        if let Some(plan) = compared.plan.as_ref().filter(|_| is_previewed) {
            self.plan.preview(plan)?;
        }
        let (total, overwritten) = (compared.written(), compared.replaced);
        if self.plan.dry_run {
            return self
                .plan
                .json
                .render(&compared, |change| summary("Would import", change));
        }

        ensure!(
            self.overwrite || self.prune || overwritten == 0,
            "nothing was imported: the file would change {}\nList them with --dry-run, or add --overwrite.",
            format::plural(overwritten, "existing key", "existing keys")
        );
        if self.prune && total > 0 {
            self.plan.confirm("Import these changes?", "imported")?;
        }

        let query = query.applying(compared.revision, &[]);
        let change = send_with_progress(&client, &query, &file, total);
        let change = change.context("the import is not complete; it can be repeated")?;
        check_skipped(&change, compared.skipped)?;

        self.plan.json.render(&change, |change| {
            let skipped = change
                .keys
                .iter()
                .map(|key| format!("skipped: {}\n", escaped(&key.bytes())));
            summary("Imported", change) + &skipped.collect::<Vec<_>>().concat()
        })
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
}

fn summary(outcome: &str, change: &BulkChange) -> String {
    let [new, changed, deleted, unchanged, skipped] = [
        change.created,
        change.replaced,
        change.deleted,
        change.unchanged,
        change.skipped,
    ]
    .map(format::count);

    let deleted = match change.deleted {
        0 => String::new(),
        _ => format!("{deleted} deleted, "),
    };
    format!(
        "{outcome}: {new} new, {changed} changed, {deleted}{unchanged} unchanged, {skipped} skipped\n"
    )
}

/// Like [`send`], for an import that writes `total` keys. The response follows the last key, so the progress is polled.
fn send_with_progress(
    client: &AdminClient,
    query: &ImportQuery,
    file: &Bytes,
    total: u64,
) -> Result<BulkChange> {
    std::thread::scope(|scope| {
        let upload = scope.spawn(|| send(client, query, file));

        let mut progress = Progress::new();
        while io::stderr().is_terminal() && !upload.is_finished() {
            // If the member cannot be reached, the upload reports that.
            let latest = client.get(endpoints::GetBulkChange).ok().flatten();
            if let Some(change) = latest.filter(|change| change.state == BulkChangeState::Running) {
                show_progress(&mut progress, &change, total);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        upload.join().expect("the upload does not panic")
    })
}

fn send(client: &AdminClient, query: &ImportQuery, file: &Bytes) -> Result<BulkChange> {
    let change = client.upload(endpoints::ImportKeys, query, file)?;
    let change = change.context("the member reports no import")?;
    check_ended(&change)?;
    Ok(change)
}
