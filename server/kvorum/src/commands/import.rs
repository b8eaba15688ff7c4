//! `kvorum import`: take over the data of an etcd.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::{Arg, ArgMatches, Command};
use kvorum_ctl::{Endpoint, save_snapshot};
use kvorum_member::offline::{
    RestoreOptions, RestoredMember, StoppedEtcd, check_empty, check_snapshot, restore,
};

use super::restore::first_start;
use super::{path, text, wait_for};
use crate::backup::first_member;
use crate::commands::output::progress::Progress;
use crate::config::Config;
use crate::data_dir::etcd::EtcdDir;
use crate::data_dir::files::SnapshotCopy;
use crate::data_dir::owner;
use crate::exit::ProcessExit;
use crate::{cli_flags, member_pki};

const SOURCE: &str = "source";
const WAL_DIR: &str = "wal-dir";
const USER: &str = "user";
/// Interval at which a silent etcd is asked whether it still runs, and time for its answer.
const PING_INTERVAL: Duration = Duration::from_secs(10);

/// Returns the command line definition.
pub(super) fn command() -> Command {
    let command = Command::new("import")
        .about("Take over the data of an etcd, with its revisions")
        .after_help(
            "The source is only read. Run this as root if kvorum is installed here: then the service starts with the \
             data. Elsewhere, give the settings that the new member will run with. Other machines join it with \
             `kvorum token create` here and `kvorum join` there.",
        )
        .arg(Arg::new(SOURCE).value_name("SOURCE").required(true).help(
            "Data directory of a stopped etcd, a snapshot file, or the URL at which a running etcd serves clients",
        ))
        .arg(path(WAL_DIR, "DIR", "Directory of etcd's log, if it is not in the data directory"))
        .arg(path("cacert", "FILE", "PEM root certificates for verifying a running etcd"))
        .arg(path("cert", "FILE", "PEM certificate chain to show to it"))
        .arg(path("key", "FILE", "PEM private key that belongs to it"))
        .arg(
            text(USER, "NAME", "User of a running etcd with authentication: root, with or without :password")
                .env("ETCDCTL_USER")
                .hide_env_values(true),
        );
    cli_flags::with_flags(command)
}

/// Executes the command.
pub(super) fn run(matches: &ArgMatches) -> ProcessExit {
    first_start(matches, import)
}

fn import(matches: &ArgMatches, settings: &Config) -> Result<String, String> {
    owner::check(&settings.data_dir, "import ...")?;
    // At once, and not after a large snapshot has arrived.
    check_empty(&settings.data_dir).map_err(|error| error.to_string())?;
    let begin = Instant::now();
    let mut progress = Progress::new();
    let source = matches
        .get_one::<String>(SOURCE)
        .cloned()
        .unwrap_or_default();
    let (restored, members) = if source.contains("://") {
        progress.show("receiving a snapshot");
        let snapshot = receive(matches, &source, &settings.data_dir)?;
        progress.show("importing the snapshot");
        (restore_file(&snapshot.path, settings)?, 1)
    } else if Path::new(&source).is_dir() {
        progress.show("importing the data directory");
        let dir = EtcdDir::new(Path::new(&source), matches.get_one(WAL_DIR).cloned());
        restore_directory(&dir, settings)?
    } else {
        progress.show("importing the file");
        (restore_file(Path::new(&source), settings)?, 1)
    };
    drop(progress);
    member_pki::save_address(settings);

    let mut text = describe(&restored, settings, begin);
    if members > 1 {
        text.push_str(&format!(
            "note: this was one of {members} members, and others may have newer data: import from the URL of the running \
             cluster if you can\n"
        ));
    }

    Ok(text)
}

/// Creates the first member of a cluster from the data of a stopped etcd. Also returns the size of that etcd's cluster.
fn restore_directory(dir: &EtcdDir, settings: &Config) -> Result<(RestoredMember, usize), String> {
    let etcd =
        StoppedEtcd::open(&dir.snap_dir(), &dir.wal_dir()).map_err(|error| error.to_string())?;
    let wal_dir = dir.wal_dir();
    if !etcd.has_wal() {
        return Err(format!(
            "{} has no WAL: give the directory with --wal-dir",
            wal_dir.display()
        ));
    }

    let missing = etcd
        .unapplied_changes()
        .map_err(|error| error.to_string())?;
    if missing > 0 {
        return Err(format!(
            "etcd was not stopped cleanly, and its last changes ({missing}) are only in its log {}: start that etcd \
             again, and stop it with SIGTERM",
            wal_dir.display()
        ));
    }

    let options = RestoreOptions {
        file: etcd.database().to_owned(),
        // A database file has no checksum at its end.
        skip_hash_check: true,
        ..first_member(settings)
    };
    let restored = restore(&options).map_err(|error| error.to_string())?;
    Ok((restored, etcd.members().len()))
}

fn restore_file(file: &Path, settings: &Config) -> Result<RestoredMember, String> {
    let options = RestoreOptions {
        file: file.to_owned(),
        ..first_member(settings)
    };
    restore(&options).map_err(|error| error.to_string())
}

/// Saves a snapshot of a running etcd.
fn receive(matches: &ArgMatches, url: &str, data_dir: &Path) -> Result<SnapshotCopy, String> {
    let file = |name| matches.get_one::<PathBuf>(name).cloned();
    let endpoint = Endpoint {
        address: url.to_owned(),
        trusted_ca: file("cacert"),
        cert: file("cert"),
        key: file("key"),
        dial_timeout: Duration::from_secs(5),
        keep_alive: Some((PING_INTERVAL, PING_INTERVAL)),
        ..Endpoint::default()
    };

    let user = matches.get_one::<String>(USER);
    let snapshot = SnapshotCopy::new(data_dir)?;
    let check = |part: &Path| check_snapshot(part).map_err(|error| error.to_string());
    wait_for(save_snapshot(
        &endpoint,
        user.map(String::as_str),
        std::env::var("ETCDCTL_PASSWORD").ok().as_deref(),
        &snapshot.path,
        check,
    ))?;
    Ok(snapshot)
}

fn describe(restored: &RestoredMember, settings: &Config, begin: Instant) -> String {
    let notes = restored.notes.iter().map(|note| format!("note: {note}\n"));
    format!(
        "Imported revision {} into {}: {} changes, {} leases ({:.1} s)\n{}",
        restored.revision,
        settings.data_dir.display(),
        restored.records,
        restored.leases,
        begin.elapsed().as_secs_f64(),
        notes.collect::<String>(),
    )
}
