//! `kvorum keys import`.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::{self, IsTerminal as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::PathBuf;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use clap::Args;
use kvorum_admin_api::display::escaped;
use kvorum_admin_api::queries::{BulkChangeQuery, ImportQuery};
use kvorum_admin_api::{BulkChange, BulkChangeState, ByteString, base64, endpoints, format};
use kvorum_daemon::exit::ProcessExit;
use kvorum_key_files::Import;
use kvorum_key_files::line::FileLine;

use super::directory::Link;
use super::plan::{
    PlanArgs, check_ended, check_skipped, pause, show_progress, undo_advice, warn_of_omissions,
};
use super::{directory, import_file, unified_diff};
use crate::client::{AdminClient, Body, BodyWriter, EndpointArgs};
use crate::output::escape::escape_for_terminal;
use crate::output::progress::Progress;

/// Number of links whose keys one preview is sure to list.
const LINKS_PER_PREVIEW: usize = 25;

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// Directory with one file per key, a flat map in YAML or JSON, or the output of `etcdctl get -w json`; - for standard input
    file: PathBuf,
    /// For a directory: the folder to import it into. For a file: a prefix that all of its keys must already have
    #[arg(long, value_name = "PREFIX")]
    prefix: Option<OsString>,
    /// Allow the import to change the values of existing keys
    #[arg(long)]
    overwrite: bool,
    /// Make the prefix equal to the file: also overwrite, and delete the keys that the file lacks. Asks for confirmation
    #[arg(long, requires = "prefix")]
    prune: bool,
    /// With --dry-run, exit with 1 if any key would change, and with 0 if none would. An error has another code
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    #[command(flatten)]
    plan: PlanArgs,
    #[command(flatten)]
    cluster: EndpointArgs,
}

/// A file or a directory that was read to its end.
struct Source {
    /// Its keys in the format of an upload.
    file: Body,
    links: Vec<Link>,
    warnings: Vec<String>,
    /// A prefix of all keys. It is narrow, because the user may not be allowed to read other keys.
    scope: Vec<u8>,
}

impl ImportArgs {
    pub(crate) fn run(self) -> Result<ProcessExit> {
        let Source {
            file,
            links,
            warnings,
            scope,
        } = self
            .read()
            .with_context(|| format!("nothing was imported from {}", self.file.display()))?;
        let client = self.cluster.client()?;
        let query = ImportQuery {
            prefix64: self
                .prefix
                .as_ref()
                .map(|prefix| base64::encode_url(prefix.as_bytes())),
            prune: self.prune,
            keep_hidden: self.prune && self.is_directory(),
            except64: ImportQuery::list(&self.plan.excluded()),
            ..ImportQuery::default()
        };

        check_links_stay_masked(&client, &query, &links).context("nothing was imported")?;

        // The comparison also finds invalid lines before anything is written.
        let progress = Progress::of("comparing the file with the current keys");
        let compared = send(&client, &query, &file).context("nothing was imported")?;
        drop(progress);

        if let Some(plan) = &compared.plan {
            warn_of_omissions(plan);
            if self.plan.dry_run && !self.plan.json.is_set {
                unified_diff::print(&client, plan, &file)?;
                self.plan.summarize(plan)?;
            } else if self.prune || !self.plan.is_plain_script() {
                self.plan.preview(plan)?;
            }
        }
        for warning in warnings {
            eprintln!("warning: {}", escape_for_terminal(&warning));
        }
        let (total, overwritten) = (compared.written(), compared.replaced);
        if self.plan.dry_run {
            let describe = |change: &BulkChange| summary("Would import", change);
            crate::print_output(&self.plan.json.render(&compared, describe)?);

            return Ok(if self.exit_code && total > 0 {
                ProcessExit::CheckFailed
            } else {
                ProcessExit::Success
            });
        }

        ensure!(
            self.overwrite || self.prune || overwritten == 0,
            "nothing was imported: the file would change {}\nList them with --dry-run, or add --overwrite.",
            format::plural(overwritten, "existing key", "existing keys")
        );
        let needs_consent = self.prune || (overwritten > 0 && io::stdin().is_terminal());
        if total > 0 && needs_consent {
            let question = format!("Write {}?", format::plural(total, "key", "keys"));
            self.plan.confirm(&question, "imported")?;
        }

        let query = ImportQuery {
            // A person has agreed only to what the preview showed.
            unattended: if needs_consent {
                self.plan.yes
            } else {
                self.overwrite
            },
            ..query.applying(compared.revision, &[])
        };
        let change = send_with_progress(&client, &query, &file, total)
            .context("the import is not complete; it can be repeated")?;
        check_skipped(&change, compared.skipped)?;

        let flags = self.cluster.connection_flags()?;
        let output = self.plan.json.render(&change, |change| {
            summary("Imported", change) + &undo_advice(&flags, &scope, change)
        })?;
        Ok(crate::print_output(&output))
    }

    fn is_directory(&self) -> bool {
        self.file.as_os_str() != "-" && self.file.is_dir()
    }

    fn read(&self) -> Result<Source> {
        let prefix = self.prefix.as_deref().map(OsStr::as_bytes);
        let mut file = BodyWriter::new();
        let mut import = Import::new(&mut file);

        let mut links = Vec::new();
        if self.is_directory() {
            links = self.read_directory(prefix.unwrap_or_default(), &mut import)?;
        } else {
            import_file::read(&self.file, &mut import)?;
        }

        Ok(Source {
            links,
            scope: prefix.unwrap_or(import.folder()).to_vec(),
            warnings: import.into_warnings(),
            file: file.finish()?,
        })
    }

    fn read_directory(&self, prefix: &[u8], import: &mut Import<'_>) -> Result<Vec<Link>> {
        ensure!(
            prefix.ends_with(b"/"),
            "a directory needs a folder with its final slash, such as --prefix /shop/"
        );
        directory::reject_links(&self.file)?;

        let excluded = Vec::from_iter(self.plan.excluded().iter().map(ByteString::bytes));
        let links = directory::read(&self.file, prefix, &excluded, import)?;
        ensure!(
            !self.prune || !import.is_empty(),
            "it has no files, so --prune would delete all keys of the folder"
        );
        Ok(links)
    }
}

/// Fails if a link gives the file of a masked key a name under which a preview would print it.
///
/// Only the member knows which keys are masked, and tells it in a preview, for which any value will do.
fn check_links_stay_masked(
    client: &AdminClient,
    query: &ImportQuery,
    links: &[Link],
) -> Result<()> {
    let query = ImportQuery {
        prefix64: query.prefix64.clone(),
        ..ImportQuery::default()
    };

    let mut rejected = Vec::new();
    for links in links.chunks(LINKS_PER_PREVIEW) {
        let keys = BTreeSet::from_iter(links.iter().flat_map(|link| [&link.key, &link.target]));
        let mut file = Vec::new();
        let mut import = Import::new(&mut file);
        for key in keys {
            import.add(&FileLine {
                key: key.clone(),
                value: b"placeholder for a linked file".to_vec(),
                lease: 0,
            })?;
        }
        let plan = send(client, &query, &file.into())?.plan;

        let is_listed = |key: &[u8], is_masked: bool| {
            let mut listed = plan.iter().flat_map(|plan| &plan.keys);
            listed.any(|row| row.diff.is_masked == is_masked && row.diff.key.bytes() == key)
        };
        for Link { key, target } in links {
            if !is_listed(target, false) && !is_listed(key, true) {
                let (key, target) = (escaped(key), escaped(target));
                rejected.push(format!(
                    "{key} is a link to {target}, which is masked or leased"
                ));
            }
        }
    }
    directory::reject_all(&rejected)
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
    file: &Body,
    total: u64,
) -> Result<BulkChange> {
    std::thread::scope(|scope| {
        let upload = scope.spawn(|| send(client, query, file));

        let mut progress = Progress::new();
        let started = Instant::now();
        while io::stderr().is_terminal() && !upload.is_finished() {
            // If the member cannot be reached, the upload reports that.
            let latest = client
                .call(endpoints::GetBulkChange, &BulkChangeQuery::default())
                .ok()
                .flatten();
            if let Some(change) = latest.filter(|change| change.state == BulkChangeState::Running) {
                show_progress(&mut progress, &change, total);
            }
            pause(started);
        }
        upload.join().expect("the upload does not panic")
    })
}

fn send(client: &AdminClient, query: &ImportQuery, file: &Body) -> Result<BulkChange> {
    let change = client
        .upload(endpoints::ImportKeys, query, file)?
        .context("the member reports no import")?;
    check_ended(&change)?;
    Ok(change)
}
