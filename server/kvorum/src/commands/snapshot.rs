//! `kvorum snapshot`: save, inspect and restore snapshots.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Arg, ArgMatches, Command};
use kvorum_ctl::{Endpoint, save_snapshot};
use kvorum_member::offline::{
    RestoreOptions, check_snapshot, parse_initial_cluster, restore, snapshot_status,
};
use kvorum_pki::shell_quote as word;

use super::endpoint::{endpoints, with_endpoint_flags};
use super::{failed, path, path_of, print, switch, text, text_of, wait_for};
use crate::commands::output::snapshot_format::{OutputFormat, show};
use crate::config;
use crate::data_dir::owner;
use crate::exit::ProcessExit;

const SAVE: &str = "save";
const STATUS: &str = "status";
pub(super) const RESTORE: &str = "restore";
/// Default peer URL of a cluster of one.
const PEER_URL: &str = "http://localhost:2380";

/// Returns the command line definition.
pub(super) fn command() -> Command {
    Command::new("snapshot")
        .about("Save, inspect and restore snapshots in etcd's file format")
        .subcommand_required(true)
        .subcommand(save_command())
        .subcommand(
            Command::new(STATUS)
                .about("Check a snapshot file and show its summary")
                .arg(file())
                .arg(write_out().help("simple: hash, revision, total keys, total size, version")),
        )
        .subcommand(restore_command())
}

/// Returns the flag for the output format.
pub(super) fn write_out() -> Arg {
    Arg::new("write-out")
        .short('w')
        .long("write-out")
        .value_parser(clap::value_parser!(OutputFormat))
        .default_value("simple")
}

/// Returns the chosen output format.
pub(super) fn format_of(matches: &ArgMatches) -> OutputFormat {
    let format = matches.get_one("write-out").copied();
    format.unwrap_or(OutputFormat::Simple)
}

/// Returns the argument for a snapshot file.
pub(super) fn file() -> Arg {
    Arg::new("file")
        .value_name("FILE")
        .required(true)
        .value_parser(clap::value_parser!(PathBuf))
}

fn save_command() -> Command {
    let command = Command::new(SAVE)
        .about("Save a snapshot of a running member, kvorum or etcd")
        .after_help(
            "A snapshot is taken from one member: give its URL, or use the one in --data-dir.",
        )
        .arg(file());
    with_endpoint_flags(command).arg(
        text("dial-timeout", "SECONDS", "Time limit for connecting")
            .value_parser(clap::value_parser!(u64).range(1..=3600))
            .default_value("5"),
    )
}

fn restore_command() -> Command {
    Command::new(RESTORE)
        .about("Create the data directory of a new cluster's member from a snapshot")
        .after_help(
            "Run it once per member, with the same file, --initial-cluster and --initial-cluster-token, then start \
             each as printed. The new cluster has new ids: members of the old one cannot join it.",
        )
        .arg(file())
        .arg(path("data-dir", "DIR", "Data directory of the member: empty or new").required(true))
        .arg(text(
            "name",
            "NAME",
            "Name of this member; if not given the host name, or \"default\" with --initial-cluster",
        ))
        .arg(text(
            "initial-cluster",
            "NAME=URL,…",
            "Names and peer URLs of all members [default: this one alone]",
        ))
        .arg(
            text(
                "initial-advertise-peer-urls",
                "URLS",
                "Peer URLs of this member",
            )
            .default_value(PEER_URL),
        )
        .arg(
            text("initial-cluster-token", "TOKEN", "Makes the new ids differ from those of other clusters")
                .default_value("etcd-cluster"),
        )
        .arg(
            text(
                "bump-revision",
                "N",
                "Number added to the revision, so that clients never see one twice",
            )
            .value_parser(clap::value_parser!(i64).range(0..=i64::MAX))
            .requires("mark-compacted"),
        )
        .arg(
            switch(
                "mark-compacted",
                "Mark all history before the raised revision as compacted, so that clients start new watches",
            )
            .requires("bump-revision"),
        )
        .arg(path(
            "pki-dir",
            "DIR",
            "The directory pki of any member of the old cluster: the new one keeps its certificate authority, so that \
             client certificates stay valid and revoked ones stay revoked",
        ))
        .arg(switch(
            "skip-hash-check",
            "Accept a file without its SHA-256, such as the db file of an etcd data directory",
        ))
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    let done = match matches.subcommand() {
        Some((SAVE, matches)) => save(matches),
        Some((STATUS, matches)) => status(matches),
        Some((_, matches)) => make(matches),
        None => Err("use save, status or restore".into()),
    };
    match done {
        Ok(text) => print(&text),
        Err(reason) => failed(&reason),
    }
}

fn save(matches: &ArgMatches) -> Result<String, String> {
    let given = text_of(matches, "endpoints");
    if given.contains(',') {
        return Err("--endpoints: a snapshot is taken from one member: give one URL".into());
    }

    let mut all = endpoints(matches)?.into_iter();
    let endpoint = all
        .next()
        .ok_or("--endpoints: give the URL of a running member")?;
    let endpoint = Endpoint {
        dial_timeout: Duration::from_secs(matches.get_one("dial-timeout").copied().unwrap_or(5)),
        ..endpoint
    };
    let file = path_of(matches, "file");
    let begin = Instant::now();
    let check = |part: &Path| check_snapshot(part).map_err(|e| e.to_string());
    let version = wait_for(save_snapshot(&endpoint, None, None, &file, check))?;

    let took = begin.elapsed().as_secs_f64();
    let mut text = format!("Snapshot saved at {} ({took:.1} s)\n", file.display());
    if !version.is_empty() {
        text.push_str(&format!("Server version {version}\n"));
    }

    Ok(text)
}

fn status(matches: &ArgMatches) -> Result<String, String> {
    let status = snapshot_status(&path_of(matches, "file")).map_err(|e| e.to_string())?;
    Ok(show(&status, format_of(matches)))
}

/// Returns the options of a restore into this directory.
pub(super) fn restore_options(
    matches: &ArgMatches,
    name: String,
    data_dir: PathBuf,
) -> Result<RestoreOptions, String> {
    let peer_urls = text_of(matches, "initial-advertise-peer-urls");
    let peer_urls: Vec<String> = peer_urls
        .split(',')
        .map(|url| url.trim().to_owned())
        .collect();
    let initial_cluster = match matches.get_one::<String>("initial-cluster") {
        Some(text) => parse_initial_cluster(text).map_err(|e| e.to_string())?,
        None => [(name.clone(), peer_urls.clone())].into(),
    };

    if let Some(dir) = matches
        .get_one::<PathBuf>("pki-dir")
        .filter(|dir| !dir.is_dir())
    {
        return Err(format!(
            "--pki-dir {}: there is no such directory: give the directory pki of a member of the cluster that the \
             snapshot was saved from, or leave it out, and the new cluster creates its own certificate authority",
            dir.display()
        ));
    }

    Ok(RestoreOptions {
        file: path_of(matches, "file"),
        data_dir,
        name,
        initial_cluster,
        peer_urls,
        token: text_of(matches, "initial-cluster-token"),
        skip_hash_check: matches.get_flag("skip-hash-check"),
        bump_revision: matches.get_one("bump-revision").copied().unwrap_or(0),
        pki_dir: matches.get_one("pki-dir").cloned(),
    })
}

fn make(matches: &ArgMatches) -> Result<String, String> {
    let is_listed = matches.contains_id("initial-cluster");
    let name = matches.get_one::<String>("name").cloned();
    let name = name.unwrap_or_else(|| config::first_name(is_listed));
    let options = restore_options(matches, name, path_of(matches, "data-dir"))?;

    owner::check(&options.data_dir, "snapshot restore ...")?;
    let restored = restore(&options).map_err(|e| e.to_string())?;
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
        word(&options.data_dir.display().to_string()),
        peer_flags(&options.peer_urls),
    ))
}

/// Returns the flags with which peers can reach a member at these URLs; empty for a cluster of one.
fn peer_flags(peer_urls: &[String]) -> String {
    if peer_urls == [PEER_URL] {
        return String::new();
    }

    let bound = |url: &String| match url.rsplit_once(':') {
        Some((scheme_and_host, port)) if !is_address(scheme_and_host) => {
            let (scheme, host) = scheme_and_host.split_once("://").unwrap_or_default();
            // Host names cannot be bound. Plaintext is restricted to the given address.
            match (scheme, host) {
                (_, "localhost") => format!("{scheme}://127.0.0.1:{port}"),
                ("https", _) => format!("https://0.0.0.0:{port}"),
                _ => format!("{scheme}://ADDRESS:{port}"),
            }
        }
        _ => url.clone(),
    };
    let bound: Vec<String> = peer_urls.iter().map(bound).collect();
    let told = if bound == peer_urls {
        String::new()
    } else {
        format!(
            " --initial-advertise-peer-urls {}",
            word(&peer_urls.join(","))
        )
    };

    let plain = if peer_urls.iter().any(|url| url.starts_with("http://")) {
        " --peer-allow-plain"
    } else {
        ""
    };
    format!(
        " --listen-peer-urls {}{told}{plain}",
        word(&bound.join(","))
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
    fn a_restored_member_is_started_where_the_others_look_for_it() {
        for (urls, flags) in [
            (vec![PEER_URL], ""),
            (
                vec!["https://10.0.0.1:2380"],
                " --listen-peer-urls https://10.0.0.1:2380",
            ),
            (
                vec!["http://[::1]:2380"],
                " --listen-peer-urls 'http://[::1]:2380' --peer-allow-plain",
            ),
            (
                vec!["http://localhost:12380"],
                " --listen-peer-urls http://127.0.0.1:12380 --initial-advertise-peer-urls http://localhost:12380 \
                 --peer-allow-plain",
            ),
            (
                vec!["http://a.example:2380"],
                " --listen-peer-urls http://ADDRESS:2380 --initial-advertise-peer-urls http://a.example:2380 \
                 --peer-allow-plain",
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
