//! `kvorum snapshot`: saves, inspects and restores snapshots.

use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use clap::{Args, Subcommand, value_parser};
use kvorum_backup::{
    RestoreOptions, check_snapshot, parse_initial_cluster, restore, snapshot_status,
};
use kvorum_ctl::{Endpoint, save_snapshot};
use kvorum_pki::{safe_path, shell_quote};

use super::block_on;
use super::client::{AdminClient, ClientError, EndpointArgs};
use crate::commands::output::snapshot_format::{OutputFormat, show};
use crate::config;
use crate::data_dir::owner;
/// Default peer URL of a single-member cluster.
const PEER_URL: &str = "http://localhost:2380";

const SAVE_HELP: &str =
    "A snapshot is taken from a single member: the one in --endpoints, or else the local one.";

const RESTORE_HELP: &str = "\
Run once per member with the same file, --initial-cluster and --initial-cluster-token, then start
each member. The new cluster has new IDs, so members of the old cluster cannot join it.";

#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotCommand {
    /// Save a snapshot of a running kvorum or etcd member
    Save(SaveArgs),
    /// Verify a snapshot file and print its summary
    Status(StatusArgs),
    /// Restore a snapshot into a new data directory
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
#[command(after_help = SAVE_HELP)]
pub(crate) struct SaveArgs {
    /// Output file
    file: PathBuf,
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
    /// Output format; simple prints hash, revision, total keys, total size, version
    #[arg(short, long, value_name = "FORMAT", default_value = "simple")]
    write_out: OutputFormat,
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Data directory to create; must be empty if it exists
    #[arg(long, value_name = "DIR")]
    data_dir: PathBuf,
    /// Name of this member [default: host name, or "default" with --initial-cluster]
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    flags: RestoreFlags,
}

/// Arguments shared by `kvorum snapshot restore` and `etcdutl snapshot restore`.
#[derive(Debug, Args)]
#[command(after_help = RESTORE_HELP)]
pub(super) struct RestoreFlags {
    /// Snapshot file
    file: PathBuf,
    /// Names and peer URLs of all members [default: only this member]
    #[arg(long, value_name = "NAME=URL,…")]
    initial_cluster: Option<String>,
    /// Peer URLs of this member
    #[arg(long, value_name = "URLS", default_value = PEER_URL)]
    initial_advertise_peer_urls: String,
    /// Token from which unique cluster and member IDs are derived
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Amount to add to the revision, so that clients never see a revision twice
    #[arg(long, value_name = "N", requires = "mark_compacted", value_parser = value_parser!(i64).range(0..=i64::MAX))]
    bump_revision: Option<i64>,
    /// Mark all history before the bumped revision as compacted, so that clients restart their watches
    #[arg(
        id = "mark_compacted",
        long = "mark-compacted",
        requires = "bump_revision"
    )]
    _mark_compacted: bool,
    /// pki directory of any old member; reuses its CA so that client certificates and revocations remain valid
    #[arg(long, value_name = "DIR")]
    pki_dir: Option<PathBuf>,
    /// Skip the SHA-256 integrity check (required for a db file copied from a data directory)
    #[arg(long)]
    skip_hash_check: bool,
}

impl SnapshotCommand {
    pub(super) fn run(self) -> Result<String> {
        match self {
            Self::Save(args) => args.run(),
            Self::Status(args) => args.run(),
            Self::Restore(args) => restore_member(args),
        }
    }
}

impl SaveArgs {
    pub(super) fn run(self) -> Result<String> {
        if self.cluster.explicit_urls().len() > 1 {
            bail!("--endpoints: a snapshot is taken from one member; specify a single URL");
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
            save_snapshot(
                &endpoint,
                user.as_deref(),
                password.as_deref(),
                &self.file,
                check_snapshot,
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

        Ok(text)
    }
}

/// Saves a snapshot from the admin API. `path` is replaced only by a complete one.
fn download(client: &AdminClient, path: &Path) -> Result<()> {
    let part = path.with_added_extension("part");
    let mut file = safe_path::create_new(&part)?;

    let mut save = || {
        client.download("/admin/v1/snapshot", &mut file)?;
        file.sync_all()?;
        check_snapshot(&part).map_err(|error| anyhow!(error))?;
        Ok(fs::rename(&part, path)?)
    };
    save().inspect_err(|_| drop(safe_path::remove_file(&part)))
}

impl StatusArgs {
    pub(super) fn run(self) -> Result<String> {
        Ok(show(&snapshot_status(&self.file)?, self.write_out))
    }
}

impl RestoreFlags {
    pub(super) fn into_options(self, name: String, data_dir: PathBuf) -> Result<RestoreOptions> {
        let peer_urls: Vec<String> = self
            .initial_advertise_peer_urls
            .split(',')
            .map(|url| url.trim().to_owned())
            .collect();
        let initial_cluster = match &self.initial_cluster {
            Some(text) => parse_initial_cluster(text)?,
            None => [(name.clone(), peer_urls.clone())].into(),
        };

        if let Some(dir) = self.pki_dir.as_ref().filter(|dir| !dir.is_dir()) {
            bail!(
                "--pki-dir {}: no such directory; specify the pki directory of a member of the snapshot's cluster, or \
                 omit the flag to create a new CA",
                dir.display()
            );
        }

        Ok(RestoreOptions {
            file: self.file,
            data_dir,
            name,
            initial_cluster,
            peer_urls,
            token: self.initial_cluster_token,
            skip_hash_check: self.skip_hash_check,
            bump_revision: self.bump_revision.unwrap_or(0),
            pki_dir: self.pki_dir,
            site: None,
        })
    }
}

fn restore_member(args: RestoreArgs) -> Result<String> {
    let name = args
        .name
        .unwrap_or_else(|| config::default_name(args.flags.initial_cluster.as_deref()));
    let options = args.flags.into_options(name, args.data_dir)?;

    owner::check(&options.data_dir, "snapshot restore ...")?;
    let restored = restore(&options)?;

    let notes: String = restored
        .notes
        .iter()
        .map(|note| format!("note: {note}\n"))
        .collect();
    Ok(format!(
        "Restored {} into {}: revision {}, {} changes, {} leases\n{notes}\
         added member {:x} to the new cluster {:x}; start it with: kvorum --data-dir {}{}\n",
        options.file.display(),
        options.data_dir.display(),
        restored.revision,
        restored.records,
        restored.leases,
        restored.member_id.0,
        restored.cluster_id.0,
        shell_quote(&options.data_dir.display().to_string()),
        peer_flags(&options.peer_urls),
    ))
}

/// Returns the flags that make a member reachable at these peer URLs. A single-member cluster needs none.
fn peer_flags(peer_urls: &[String]) -> String {
    if peer_urls == [PEER_URL] {
        return String::new();
    }

    let listen = |url: &String| match url.rsplit_once(':') {
        Some((scheme_and_host, port)) if !is_address(scheme_and_host) => {
            let (scheme, host) = scheme_and_host.split_once("://").unwrap_or_default();
            // A host name cannot be bound. Suggest the wildcard address only with TLS.
            match (scheme, host) {
                (_, "localhost") => format!("{scheme}://127.0.0.1:{port}"),
                ("https", _) => format!("https://0.0.0.0:{port}"),
                _ => format!("{scheme}://ADDRESS:{port}"),
            }
        }
        _ => url.clone(),
    };
    let listen: Vec<String> = peer_urls.iter().map(listen).collect();
    let advertise = if listen == peer_urls {
        String::new()
    } else {
        format!(
            " --initial-advertise-peer-urls {}",
            shell_quote(&peer_urls.join(","))
        )
    };

    let plain = if peer_urls.iter().any(|url| url.starts_with("http://")) {
        " --peer-allow-plaintext"
    } else {
        ""
    };
    format!(
        " --listen-peer-urls {}{advertise}{plain}",
        shell_quote(&listen.join(","))
    )
}

/// Returns `true` if the host of a URL is an IP address, to which a listener can be bound.
fn is_address(scheme_and_host: &str) -> bool {
    let host = scheme_and_host
        .split_once("://")
        .map_or("", |(_, host)| host);
    host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_flags_match_advertised_urls() {
        for (urls, flags) in [
            (vec![PEER_URL], ""),
            (
                vec!["https://10.0.0.1:2380"],
                " --listen-peer-urls https://10.0.0.1:2380",
            ),
            (
                vec!["http://[::1]:2380"],
                " --listen-peer-urls 'http://[::1]:2380' --peer-allow-plaintext",
            ),
            (
                vec!["http://localhost:12380"],
                " --listen-peer-urls http://127.0.0.1:12380 --initial-advertise-peer-urls http://localhost:12380 \
                 --peer-allow-plaintext",
            ),
            (
                vec!["http://a.example:2380"],
                " --listen-peer-urls http://ADDRESS:2380 --initial-advertise-peer-urls http://a.example:2380 \
                 --peer-allow-plaintext",
            ),
            (
                vec!["https://a.example:2380"],
                " --listen-peer-urls https://0.0.0.0:2380 --initial-advertise-peer-urls https://a.example:2380",
            ),
        ] {
            let urls: Vec<String> = urls.into_iter().map(str::to_owned).collect();
            assert_eq!(peer_flags(&urls), flags, "{urls:?}");
        }
    }
}
