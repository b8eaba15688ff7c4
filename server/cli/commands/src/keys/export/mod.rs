//! `kvorum keys export`. The member sends JSON Lines, which this converts while it arrives.

mod follow;
mod new_directory;
mod selection;

use std::ffi::OsString;
use std::io::{self, BufWriter, IsTerminal as _, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::Args;
use kvorum_admin_api::queries::ExportQuery;
use kvorum_admin_api::{endpoints, format};
use kvorum_key_files::line::{FileLine, ParsedLine};
use kvorum_key_files::{FAILED_EXPORT, yaml};

use crate::client::EndpointArgs;
use crate::output::progress::Progress;
use follow::FollowArgs;
use new_directory::NewDirectory;
use selection::Selection;

const OUTPUT_BYTES: usize = 64 << 10;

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
    /// Create this directory, with one file for each key of the folder PREFIX
    #[arg(long, value_name = "DIR", conflicts_with = "json")]
    out_dir: Option<PathBuf>,
    /// Write no file for this key or folder; may be repeated
    #[arg(
        long,
        value_name = "KEY",
        requires = "out_dir",
        conflicts_with = "json"
    )]
    exclude: Vec<OsString>,
    #[command(flatten)]
    follow: FollowArgs,
    #[command(flatten)]
    cluster: EndpointArgs,
}

impl ExportArgs {
    pub(crate) fn run(self) -> Result<String> {
        let Some(dir) = &self.out_dir else {
            return self.print().map(|()| String::new());
        };

        let selection = Selection::new(self.prefix.as_deref().unwrap_or_default(), &self.exclude)?;
        if self.follow.follow {
            self.follow.run(selection, dir, &self.cluster)?;
            return Ok(String::new());
        }
        self.write_directory(&selection, dir)
            .context("nothing was exported")
    }

    fn write_directory(&self, selection: &Selection, dir: &Path) -> Result<String> {
        let mut directory = NewDirectory::create(dir, selection)?;
        self.download(|parsed| directory.add(&parsed.line))?;
        let files = format::plural(directory.finish()?, "key", "keys");
        Ok(format!("Exported {files} to {}\n", dir.display()))
    }

    fn print(&self) -> Result<()> {
        let (start, end) = if self.json {
            ("", "")
        } else {
            (yaml::START, yaml::END)
        };
        let mut start = Some(start);
        let mut out = BufWriter::with_capacity(OUTPUT_BYTES, io::stdout());

        let result = self.download(|ParsedLine { line, marks, .. }| {
            let entry = if self.json {
                line.to_json(marks)
            } else {
                yaml::entry(&line, true)
            };
            out.write_all(start.take().unwrap_or_default().as_bytes())?;
            out.write_all(entry.as_bytes())
        });

        if start.is_none() {
            // A file that ends after a key looks complete, and an import with --prune would delete the keys that it lacks.
            let end = if result.is_ok() { end } else { FAILED_EXPORT };
            let written = out.write_all(end.as_bytes()).and_then(|()| out.flush());
            return result.and(written.map_err(Into::into));
        }
        result
    }

    fn download(&self, accept: impl FnMut(ParsedLine) -> io::Result<()> + Send) -> Result<()> {
        let query = ExportQuery {
            prefix: self.prefix.clone(),
            revision: self.revision,
            ..ExportQuery::default()
        };
        let client = self.cluster.client()?.with_stale_warning();
        let mut lines = Lines {
            partial: Vec::new(),
            accept,
        };

        // On a terminal, the keys themselves show the progress.
        if self.out_dir.is_none() && io::stdout().is_terminal() {
            return Ok(client.download(endpoints::ExportKeys, &query, &mut lines)?);
        }
        let mut progress = Progress::new();
        let mut output = progress.writer("exporting keys", None, lines);
        Ok(client.download(endpoints::ExportKeys, &query, &mut output)?)
    }
}

/// Passes each line that is written to `accept`.
struct Lines<F> {
    partial: Vec<u8>,
    accept: F,
}

impl<F: FnMut(ParsedLine) -> io::Result<()>> Write for Lines<F> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let mut rest = bytes;
        while let Some(end) = memchr::memchr(b'\n', rest) {
            self.partial.extend_from_slice(&rest[..end]);
            let parsed = FileLine::parse(&self.partial)
                .ok_or_else(|| io::Error::other("the member has sent an invalid line"))?;
            (self.accept)(parsed)?;

            self.partial.clear();
            rest = &rest[end + 1..];
        }

        self.partial.extend_from_slice(rest);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
