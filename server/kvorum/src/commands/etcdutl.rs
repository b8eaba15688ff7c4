//! The program under the name `etcdutl`: work on snapshots and database files of etcd.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};

use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use kvorum_member::offline::{StoreHash, file_hash};
use kvorum_v3rpc::SERVER_VERSION;

use super::{path, path_of, print, report, snapshot, text, text_of};
use crate::commands::output::snapshot_format::{Field, show_fields};
use crate::data_dir::etcd::EtcdDir;
use crate::exit::ProcessExit;

const NAME: &str = "etcdutl";

/// Runs the program if it is called by this name.
pub(crate) fn run(words: impl Iterator<Item = OsString>) -> Option<ProcessExit> {
    let mut words = words.peekable();
    let program = words
        .peek()
        .and_then(|program| Path::new(program).file_name());
    if program != Some(OsStr::new(NAME)) {
        return None;
    }

    let matches = command().get_matches_from(words);
    let exit = match matches.subcommand() {
        Some(("snapshot", matches)) => match matches.subcommand() {
            Some((snapshot::RESTORE, matches)) => report(restore_member(matches)),
            _ => snapshot::run(matches),
        },
        Some(("completion", matches)) => print(&completion(matches)),
        Some(("hashkv", matches)) => report(hash(matches)),
        Some(("defrag", _)) => {
            // Starts with etcdutl's text, for which scripts wait.
            print(
                "finished defragmenting directory: nothing to do, as free space is reclaimed automatically\n",
            )
        }
        _ => print(&format!(
            "etcdutl version: {SERVER_VERSION}\nAPI version: 3.6\n"
        )),
    };

    // etcdutl exits with 1 after any failure.
    Some(match exit {
        ProcessExit::CommandFailed => ProcessExit::CheckFailed,
        other => other,
    })
}

fn command() -> Command {
    let hash = Command::new("hashkv")
        .about("Print the hash of all keys with their history")
        .arg(snapshot::file())
        .arg(
            text("rev", "N", "Revision to hash [default: the newest]")
                .value_parser(value_parser!(i64).range(1..)),
        );

    let defrag = Command::new("defrag")
        .about("Does nothing, as kvorum needs no defragmentation")
        .arg(path("data-dir", "DIR", "Data directory"));
    let as_in_etcd = |restore: Command| {
        restore
            .mut_arg("data-dir", |dir| {
                dir.required(false)
                    .help("Data directory [default: NAME.etcd]")
            })
            .mut_arg("name", |name| {
                name.default_value("default").help("Name of this member")
            })
            .arg(path(
                "wal-dir",
                "DIR",
                "Directory for the placeholder of etcd's WAL",
            ))
            .arg(text("initial-memory-map-size", "BYTES", "Has no effect"))
    };

    let completion = Command::new("completion")
        .about("Print a completion script")
        .arg(
            Arg::new("shell")
                .required(true)
                .value_parser(value_parser!(Shell)),
        );

    Command::new(NAME)
        .about("Work on snapshots and database files of etcd")
        .subcommand_required(true)
        // etcd's tool takes it before and after the command.
        .arg(snapshot::write_out().global(true))
        .subcommand(snapshot::command().mut_subcommand(snapshot::RESTORE, as_in_etcd))
        .subcommand(completion)
        .subcommand(hash)
        .subcommand(defrag)
        .subcommand(Command::new("version").about("Print the version"))
}

/// Restores a snapshot in etcd's layout, so that scripts can move the directory `member`.
fn restore_member(matches: &ArgMatches) -> Result<String, String> {
    let name = text_of(matches, "name");
    let root = matches.get_one::<PathBuf>("data-dir").cloned();
    let root = root.unwrap_or_else(|| format!("{name}.etcd").into());
    let dir = EtcdDir::new(&root, matches.get_one("wal-dir").cloned());
    let options = snapshot::restore_options(matches, name, dir.data_dir())?;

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

fn completion(matches: &ArgMatches) -> String {
    let shell = matches.get_one("shell").copied().unwrap_or(Shell::Bash);
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), NAME, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

fn hash(matches: &ArgMatches) -> Result<String, String> {
    let hash = file_hash(&path_of(matches, "file"), matches.get_one("rev").copied());
    let StoreHash {
        hash,
        revision,
        compact_revision,
        ..
    } = hash.map_err(|error| error.to_string())?;
    let fields = [
        Field::new("hash", hash),
        Field::new("hashRevision", revision),
        Field::new("compactRevision", compact_revision),
    ];
    Ok(show_fields(&fields, snapshot::format_of(matches)))
}
