//! `kvorum snapshot`: saves and inspects snapshot files. `kvorum restore` creates a cluster from one.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand, value_parser};
use kvorum_admin_api::{Empty, endpoints, format};
use kvorum_backup::{check_snapshot, snapshot_status};
use kvorum_ctl::{Endpoint, save_snapshot};
use kvorum_host::durable;
use kvorum_pki::safe_path;
use serde_json::json;

use crate::client::{AdminClient, ClientError, EndpointArgs};
use crate::output::file::output_file_parser;
use crate::output::progress::{Progress, Unit};
use crate::output::report::{JsonFlag, table};
use crate::{UsageError, block_on};

const SAVE_HELP: &str =
    "A snapshot is taken from a single member: the one in --endpoints, or else the local one.";

#[derive(Debug, Subcommand)]
#[command(after_help = "To create a cluster from a snapshot, run `kvorum restore --from FILE`.")]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of a running kvorum or etcd member
    Save(SaveArgs),
    /// Verify a snapshot file and print its summary
    Status(StatusArgs),
}

#[derive(Debug, Args)]
#[command(after_help = SAVE_HELP)]
pub(crate) struct SaveArgs {
    /// Output file
    #[arg(value_parser = output_file_parser())]
    file: PathBuf,
    #[command(flatten)]
    json: JsonFlag,
    #[command(flatten)]
    cluster: EndpointArgs,
    /// Connection timeout
    #[arg(long, value_name = "SECONDS", default_value_t = 5, value_parser = value_parser!(u64).range(1..=3600))]
    dial_timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct StatusArgs {
    /// Snapshot file
    file: PathBuf,
    #[command(flatten)]
    json: JsonFlag,
}

impl SnapshotCommand {
    pub(crate) fn run(self) -> Result<String> {
        match self {
            Self::Save(args) => args.run(),
            Self::Status(args) => args.run(),
        }
    }
}

impl SaveArgs {
    pub(crate) fn run(self) -> Result<String> {
        if self.cluster.explicit_urls().len() > 1 {
            bail!(UsageError(
                "--endpoints: a snapshot is taken from one member; specify a single URL".to_owned()
            ));
        }

        let endpoint = self.cluster.resolve()?.into_iter().next();
        let endpoint = Endpoint {
            dial_timeout: Duration::from_secs(self.dial_timeout),
            ..endpoint.context("--endpoints: specify the URL of a running member")?
        };

        let credentials = self.cluster.credentials()?;
        let (user, password) = credentials.unzip();

        let start = Instant::now();
        let saved = block_on(async {
            let mut progress = Progress::new();
            save_snapshot(
                &endpoint,
                user.as_deref(),
                password.as_deref(),
                &self.file,
                check_snapshot,
                |done, total| show_download(&mut progress, done, total),
            )
            .await
            .map_err(|error| anyhow!(error))
        });

        // etcd's API knows no administrator certificates, and was tried on the first endpoint only.
        let version = match saved {
            Err(error) if !self.cluster.is_local()? => {
                let client = AdminClient::new(None, self.cluster.resolve()?, user.zip(password));
                download(&client, &self.file).map_err(|fallback| {
                    match fallback.downcast_ref() {
                        Some(ClientError::Rejected { .. }) => fallback,
                        _ => error,
                    }
                })?;
                String::new()
            }
            saved => saved?,
        };

        let seconds = start.elapsed().as_secs_f64();
        let mut text = format!(
            "Snapshot saved at {} ({seconds:.1} s)\n",
            self.file.display()
        );
        if !version.is_empty() {
            text.push_str(&format!("Server version {version}\n"));
        }

        let report =
            json!({ "file": self.file.to_string_lossy(), "seconds": seconds, "version": version });
        self.json.render(&report, |_| text)
    }
}

/// Shows how many bytes of a snapshot have arrived. The complete one is then verified.
pub(crate) fn show_download(progress: &mut Progress, done: u64, total: u64) {
    if done < total {
        progress.count("downloading the snapshot", Unit::Bytes, done, Some(total));
    } else {
        progress.wait("verifying the snapshot");
    }
}

/// Saves a snapshot from the admin API. `path` is replaced only by a complete one.
fn download(client: &AdminClient, path: &Path) -> Result<()> {
    let part = path.with_added_extension("part");
    let mut file = safe_path::create_new(&part)?;

    let mut progress = Progress::new();
    let mut save = || {
        let mut output = progress.writer("downloading the snapshot", None, &mut file);
        client.download(endpoints::DownloadSnapshot, &Empty {}, &mut output)?;
        drop(output);

        progress.wait("verifying the snapshot");
        durable::sync_output(&file, &part)?;
        check_snapshot(&part).map_err(|error| anyhow!(error))?;
        Ok(durable::rename_output(&part, path)?)
    };
    save().inspect_err(|_| drop(safe_path::remove_file(&part)))
}

impl StatusArgs {
    fn run(self) -> Result<String> {
        let _progress = Progress::of("verifying the snapshot");
        let status = snapshot_status(&self.file)?;
        // Always set: the CLI does not limit the number of keys it counts.
        let keys = status.total_keys;
        let hash = format!("{:x}", status.hash);

        let report = json!({ "hash": hash, "revision": status.revision, "keys": keys, "bytes": status.total_size, "version": status.version });
        let row = [
            hash,
            status.revision.to_string(),
            keys.to_string(),
            format::bytes(status.total_size),
            status.version,
        ];
        self.json.render(&report, |_| {
            table(["HASH", "REVISION", "KEYS", "SIZE", "VERSION"], [row])
        })
    }
}
