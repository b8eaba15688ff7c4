//! Entry point when invoked as `etcdutl`: offline operations on snapshots and database files.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use anyhow::{Result, bail};
use clap::{
    Args, CommandFactory as _, FromArgMatches as _, Parser, Subcommand, ValueEnum as _,
    value_parser,
};
use clap_complete::Shell;
use kvorum_backup::{RestoreOptions, StoreHash, file_hash, parse_initial_cluster, snapshot_status};
use kvorum_ctl::{Failure, SnapshotExtension, like_cobra, subcommands_first};
use kvorum_daemon::data_dir::etcd::EtcdDir;
use kvorum_daemon::error_chain::error_chain;
use kvorum_daemon::exit::ProcessExit;
use kvorum_v3rpc::SERVER_VERSION;

use crate::output::escape::escape_lines;
use crate::output::snapshot_format::{Field, OutputFormat, show, show_fields};
use crate::snapshot::SaveArgs;
use crate::{UsageError, print, report};

const NAME: &str = "etcdutl";

const RESTORE_HELP: &str = "\
Run once per member with the same file, --initial-cluster and --initial-cluster-token, then start
each member. The new cluster has new IDs, so members of the old cluster cannot join it.";

/// Offline utility for etcd snapshots and database files
#[derive(Debug, Parser)]
#[command(name = NAME)]
struct Etcdutl {
    /// Output format
    #[arg(
        short,
        long,
        global = true,
        value_name = "FORMAT",
        default_value = "simple"
    )]
    write_out: OutputFormat,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Save, inspect and restore snapshots
    #[command(subcommand)]
    Snapshot(Box<SnapshotCommand>),
    /// Generate a shell completion script
    Completion {
        /// Target shell
        shell: Shell,
    },
    /// Print the hash of the key-value history
    Hashkv {
        /// Snapshot or database file
        file: PathBuf,
        /// Revision to hash [default: latest]
        #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
        rev: Option<i64>,
    },
    /// No-op; kvorum does not need defragmentation
    Defrag {
        /// Data directory (ignored)
        #[arg(long = "data-dir", value_name = "DIR")]
        _data_dir: Option<PathBuf>,
    },
    /// Print the version
    Version,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save a snapshot of a running kvorum or etcd member
    Save(SaveArgs),
    #[command(flatten)]
    File(SnapshotFileCommand),
}

/// The subcommands of `snapshot` that etcdctl had too, up to 3.5.
#[derive(Debug, Subcommand)]
pub(crate) enum SnapshotFileCommand {
    /// Verify a snapshot file and print its summary
    Status {
        /// Snapshot file
        file: PathBuf,
    },
    /// Restore a snapshot into a new data directory
    Restore(Box<RestoreArgs>),
}

impl SnapshotFileCommand {
    fn execute(self, format: OutputFormat) -> Result<String> {
        match self {
            Self::Status { file } => Ok(show(&snapshot_status(&file)?, format)),
            Self::Restore(args) => restore(*args),
        }
    }
}

impl SnapshotExtension for SnapshotFileCommand {
    fn run(self, format: &str) -> Result<String, Failure> {
        let format = OutputFormat::from_str(format, false).map_err(Failure::bad_args)?;
        self.execute(format)
            .map_err(|error| Failure::error(escape_lines(&error_chain(&error))))
    }
}

#[derive(Debug, Args)]
pub(crate) struct RestoreArgs {
    /// Data directory [default: NAME.etcd]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Name of this member
    #[arg(long, default_value = "default")]
    name: String,
    #[command(flatten)]
    flags: RestoreFlags,
    /// Directory for the WAL placeholder
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// Ignored
    #[arg(long = "initial-memory-map-size", value_name = "BYTES")]
    _initial_memory_map_size: Option<String>,
}

#[derive(Debug, Args)]
#[command(after_help = RESTORE_HELP)]
struct RestoreFlags {
    /// Snapshot file
    file: PathBuf,
    /// Names and peer URLs of all members [default: only this member]
    #[arg(long, value_name = "NAME=URL,…")]
    initial_cluster: Option<String>,
    /// Peer URLs of this member
    #[arg(long, value_name = "URLS", default_value = "http://localhost:2380")]
    initial_advertise_peer_urls: String,
    /// Token from which unique cluster and member IDs are derived
    #[arg(long, value_name = "TOKEN", default_value = "etcd-cluster")]
    initial_cluster_token: String,
    /// Amount to add to the revision, so that clients never see a revision twice
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(0..=i64::MAX))]
    bump_revision: Option<i64>,
    /// Mark all history before the bumped revision as compacted, so that clients restart their watches
    #[arg(long)]
    mark_compacted: bool,
    /// Skip the SHA-256 integrity check (required for a db file copied from a data directory)
    #[arg(long)]
    skip_hash_check: bool,
}

impl RestoreFlags {
    fn into_options(self, name: String, data_dir: PathBuf) -> Result<RestoreOptions> {
        let bump_revision = self.bump_revision.unwrap_or(0);
        if self.mark_compacted != (bump_revision > 0) {
            bail!(UsageError(
                "--mark-compacted and a --bump-revision above 0 require each other".to_owned()
            ));
        }

        let peer_urls: Vec<String> = self
            .initial_advertise_peer_urls
            .split(',')
            .map(|url| url.trim().to_owned())
            .collect();
        let initial_cluster = match &self.initial_cluster {
            Some(text) => parse_initial_cluster(text)?,
            None => [(name.clone(), peer_urls.clone())].into(),
        };

        Ok(RestoreOptions {
            file: self.file,
            data_dir,
            name,
            initial_cluster,
            peer_urls,
            token: self.initial_cluster_token,
            skip_hash_check: self.skip_hash_check,
            bump_revision,
            pki_dir: None,
            site: None,
        })
    }
}

/// Runs the command if the binary was invoked as `etcdutl`. `exit_with` gets a request for help or a usage error.
pub(crate) fn run(
    args: impl Iterator<Item = OsString>,
    exit_with: fn(clap::Error) -> !,
) -> Option<ProcessExit> {
    let mut args = args.peekable();
    let program = args
        .peek()
        .and_then(|program| Path::new(program).file_name());
    if program != Some(OsStr::new(NAME)) {
        return None;
    }

    let cli = parse(args.collect()).unwrap_or_else(|error| exit_with(error));
    let exit = match cli.command {
        Command::Snapshot(command) => report(match *command {
            SnapshotCommand::Save(args) => args.run(),
            SnapshotCommand::File(command) => command.execute(cli.write_out),
        }),
        Command::Completion { shell } => print(&completion(shell)),
        Command::Hashkv { file, rev } => report(hash(&file, rev, cli.write_out)),
        // Scripts wait for etcdutl's "finished defragmenting directory".
        Command::Defrag { .. } => print(
            "finished defragmenting directory: nothing to do, as free space is reclaimed automatically\n",
        ),
        Command::Version => print(&format!(
            "etcdutl version: {SERVER_VERSION}\nAPI version: 3.6\n"
        )),
    };

    // etcdutl exits with 1 after any failure.
    Some(match exit {
        ProcessExit::CommandFailed => ProcessExit::CheckFailed,
        other => other,
    })
}

fn parse(args: Vec<OsString>) -> Result<Etcdutl, clap::Error> {
    let command = like_cobra(Etcdutl::command());
    let args = subcommands_first(&command, args);
    Etcdutl::from_arg_matches(&command.try_get_matches_from(args)?)
}

/// Restores a snapshot in etcd's layout, so that scripts can move the `member` directory.
fn restore(args: RestoreArgs) -> Result<String> {
    let root = args
        .data_dir
        .unwrap_or_else(|| format!("{}.etcd", args.name).into());
    let dir = EtcdDir::new(&root, args.wal_dir);
    let options = args.flags.into_options(args.name, dir.data_dir())?;

    let restored = dir.restore(&options)?;
    for note in &restored.notes {
        eprintln!("note: {note}");
    }

    eprintln!(
        "restored snapshot into {}: revision {}, added member {:x} to cluster {:x}",
        root.display(),
        restored.revision,
        restored.member_id.0,
        restored.cluster_id.0
    );
    Ok(String::new())
}

fn completion(shell: Shell) -> String {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut Etcdutl::command(), NAME, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn hash(file: &Path, revision: Option<i64>, format: OutputFormat) -> Result<String> {
    let StoreHash {
        hash,
        revision,
        compact_revision,
        ..
    } = file_hash(file, revision)?;

    let fields = [
        Field::new("hash", hash),
        Field::new("hashRevision", revision),
        Field::new("compactRevision", compact_revision),
    ];
    Ok(show_fields(&fields, format))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_may_stand_anywhere() {
        let parsed = |words: &[&str]| {
            let line = format!("{NAME} {}", words.join(" "));
            let cli = parse(line.split(' ').map(OsString::from).collect());
            format!(
                "{:?}",
                cli.unwrap_or_else(|error| panic!("{line}: {error}"))
            )
        };
        let command = ["snapshot", "restore", "file"];

        for option in [
            "--data-dir restore",
            "--name=snapshot",
            "--skip-hash-check",
            "--skip-hash-check=true",
            "--name a --name b",
            "--mark-compacted --bump-revision 5",
            "-w json",
        ] {
            let at = |position| {
                parsed(&[&command[..position], &[option], &command[position..]].concat())
            };
            assert_ne!(at(3), parsed(&command), "{option}");
            for position in 0..3 {
                assert_eq!(at(position), at(3), "{option} at {position}");
            }
        }
    }
}
