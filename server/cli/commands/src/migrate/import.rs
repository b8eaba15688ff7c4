//! `kvorum migrate import`: creates a cluster from etcd's data.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};
use clap::Args;
use kvorum_admin_api::format::plural;
use kvorum_backup::{
    RestoreOptions, RestoredMember, SnapshotCopy, StoppedEtcd, check_empty, check_snapshot,
    is_database_copy, restore,
};
use kvorum_ctl::{Endpoint, save_snapshot};
use kvorum_daemon::backup::first_member;
use kvorum_daemon::config::HostSettings;
use kvorum_daemon::data_dir::etcd::EtcdDir;
use kvorum_daemon::data_dir::owner;

use crate::block_on;
use crate::output::progress::Progress;
use crate::restore::create_first_member;
use crate::setting_flags::{SettingFlags, save_for_later_starts};
use crate::snapshot::show_download;

/// Keep-alive interval and timeout of the connection to etcd.
const PING_INTERVAL: Duration = Duration::from_secs(10);

const COPY_NOTE: &str = "\
the file has no checksum, like a copy of member/snap/db, so its values were not verified; unless etcd was stopped cleanly \
before the copy, its last changes may be missing";

const AFTER_HELP: &str = "\
The source is not modified. Run as root on a host with the kvorum package to start the service with
the imported data; otherwise, pass the settings that the new member will use. To add more members,
run `kvorum token create` on this host and `kvorum join` on the others.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct ImportArgs {
    /// Data directory of a stopped etcd, snapshot file, copy of member/snap/db, or client URL of a running etcd
    source: String,
    /// etcd's WAL directory, if it is outside the data directory
    #[arg(long, value_name = "DIR")]
    wal_dir: Option<PathBuf>,
    /// CA certificates for verifying a running etcd (PEM)
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM)
    #[arg(long, value_name = "FILE")]
    cert: Option<PathBuf>,
    /// Client private key (PEM)
    #[arg(long, value_name = "FILE")]
    key: Option<PathBuf>,
    /// User for etcd authentication, as root or root:PASSWORD
    #[arg(
        long,
        value_name = "NAME",
        env = "ETCDCTL_USER",
        hide_env_values = true
    )]
    user: Option<String>,
    #[command(flatten)]
    settings: SettingFlags,
}

impl ImportArgs {
    pub(super) fn run(self) -> Result<String> {
        create_first_member(&self.settings.flags, |settings| import(&self, settings))
    }
}

fn import(args: &ImportArgs, settings: &HostSettings) -> Result<String> {
    owner::check(&settings.data_dir, "migrate import ...")?;
    // Fail before downloading a large snapshot.
    check_empty(&settings.data_dir)?;

    let start = Instant::now();
    let mut progress = Progress::new();
    let path = Path::new(&args.source);
    let (restored, members) = if args.source.contains("://") {
        // No spinner yet, because the download may ask for a password.
        eprintln!("downloading a snapshot");
        let snapshot = download_snapshot(args, &settings.data_dir)?;
        progress.show("importing the snapshot");
        (restore_file(&snapshot.path, settings)?, 1)
    } else if path.is_dir() {
        progress.show("importing the data directory");
        restore_directory(&EtcdDir::new(path, args.wal_dir.clone()), settings)?
    } else {
        progress.show("importing the file");
        (restore_file(path, settings)?, 1)
    };
    drop(progress);
    save_for_later_starts(settings)?;

    let mut text = describe(&restored, settings, start);
    if members > 1 {
        text.push_str(&format!(
            "note: the source was one of {members} members, and others may have newer data; if possible, import from \
             the running cluster's URL instead\n"
        ));
    }

    Ok(text)
}

/// Creates the first member of a cluster from the data of a stopped etcd. Also returns the size of that etcd's cluster.
fn restore_directory(dir: &EtcdDir, settings: &HostSettings) -> Result<(RestoredMember, usize)> {
    let etcd = StoppedEtcd::open(&dir.snap_dir(), &dir.wal_dir())?;
    let wal_dir = dir.wal_dir();
    if !etcd.has_wal() {
        bail!(
            "{} has no WAL; specify its directory with --wal-dir",
            wal_dir.display()
        );
    }

    kvorum_daemon::startup::takeover_checks::check_v2_keys(&etcd, settings)?;
    let unapplied = etcd.unapplied_changes()?;
    if unapplied > 0 {
        bail!(
            "etcd was not stopped cleanly, and its last changes ({unapplied}) are only in its WAL at {}; start etcd \
             again, then stop it with SIGTERM",
            wal_dir.display()
        );
    }

    let options = RestoreOptions {
        file: etcd.database().to_owned(),
        // Unlike a snapshot, a database file has no trailing checksum.
        skip_hash_check: true,
        ..first_member(settings)
    };
    let restored = restore(&options)?;
    Ok((restored, etcd.members().len()))
}

fn restore_file(file: &Path, settings: &HostSettings) -> Result<RestoredMember> {
    let is_copy = is_database_copy(file);
    let options = RestoreOptions {
        file: file.to_owned(),
        skip_hash_check: is_copy,
        ..first_member(settings)
    };

    let mut restored = restore(&options)?;
    restored.notes.extend(is_copy.then(|| COPY_NOTE.to_owned()));
    Ok(restored)
}

fn download_snapshot(args: &ImportArgs, data_dir: &Path) -> Result<SnapshotCopy> {
    let endpoint = Endpoint {
        address: args.source.clone(),
        trusted_ca: args.cacert.clone(),
        cert: args.cert.clone(),
        key: args.key.clone(),
        dial_timeout: Duration::from_secs(5),
        keep_alive: Some((PING_INTERVAL, PING_INTERVAL)),
        ..Endpoint::default()
    };

    let password = std::env::var("ETCDCTL_PASSWORD").ok();
    let snapshot = SnapshotCopy::new(data_dir)?;
    let mut progress = Progress::new();
    block_on(async {
        save_snapshot(
            &endpoint,
            args.user.as_deref(),
            password.as_deref(),
            &snapshot.path,
            check_snapshot,
            |done, total| show_download(&mut progress, done, total),
        )
        .await
        .map_err(|error| anyhow!(error))
    })?;

    Ok(snapshot)
}

fn describe(restored: &RestoredMember, settings: &HostSettings, start: Instant) -> String {
    let notes = restored.notes.iter().map(|note| format!("note: {note}\n"));
    format!(
        "Imported revision {} into {}: {}, {} ({:.1} s)\n{}",
        restored.revision,
        settings.data_dir.display(),
        plural(restored.records, "change", "changes"),
        plural(restored.leases, "lease", "leases"),
        start.elapsed().as_secs_f64(),
        notes.collect::<String>(),
    )
}
