//! `kvorum restore`: creates the first member of a new cluster from backups, at any point in time that they cover.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, value_parser};
use kvorum_backup::{
    DecryptionKeys, PrivateKey, RestoreOptions, RestorePoint, RestoredCluster, check_empty,
    format_time, parse_time, restore_backup,
};

use super::{init, read_settings, service};
use crate::backup::first_member;
use crate::cli_flags::SettingFlags;
use crate::config::{Config, Flags};
use crate::data_dir::owner;
use crate::member_pki;

const JOIN_INSTRUCTIONS: &str = "  kvorum token create     on this host\n  kvorum join TOKEN       on each other host, \
                                 with an empty data directory\n";

const AFTER_HELP: &str = "\
Stop all members of the old cluster first, then run this command on one host. As root on a host with
the kvorum package, it also starts the service; otherwise, pass the settings that the member will
use. To add more members, run `kvorum token create` on this host and `kvorum join` on the others.

Keys, leases, users and roles are restored as of the restore point. Certificates that were revoked
later remain revoked.";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RestoreArgs {
    /// Backup target: a directory or s3://BUCKET/PREFIX [default: value of backup-target]
    #[arg(long, value_name = "TARGET")]
    from: Option<String>,
    /// Restore to this time, such as "2026-12-01 14:05"; append Z for UTC [default: latest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "to_revision")]
    to: Option<i64>,
    /// Restore to this revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    /// File with one or more private keys for encrypted backups
    #[arg(long, value_name = "FILE")]
    private_key: Option<PathBuf>,
    /// Amount to add to the revision so that clients detect the restore; 0 preserves the revision and history
    #[arg(long, value_name = "N", default_value_t = 1_000_000_000)]
    #[arg(value_parser = value_parser!(i64).range(0..=i64::MAX))]
    bump_revision: i64,
    /// pki directory of any old member; reuses its CA so that client certificates remain valid
    #[arg(long, value_name = "DIR")]
    pki_dir: Option<PathBuf>,
    #[command(flatten)]
    settings: SettingFlags,
}

impl RestoreArgs {
    pub(super) fn run(self) -> Result<String> {
        create_first_member(&self.settings.flags, |settings| restore(&self, settings))
    }
}

/// Calls `create` to write the data directory of a new cluster's first member. If the flags refer to the installed
/// service, this also starts the service.
pub(super) fn create_first_member(
    flags: &Flags,
    create: impl FnOnce(&Config) -> Result<String>,
) -> Result<String> {
    if service::can_manage() && service::is_targeted_by(flags) {
        let output = service::start_with(&init::settings(flags.clone())?, create)?;
        return Ok(format!(
            "{output}The service is running. On any remaining members of the old cluster, run `systemctl disable --now \
             kvorum`. To add more members:\n{JOIN_INSTRUCTIONS}"
        ));
    }

    let output = create(&read_settings(flags)?)?;
    Ok(format!(
        "{output}Start this member with the same settings, then add the others:\n{JOIN_INSTRUCTIONS}"
    ))
}

fn restore(args: &RestoreArgs, settings: &Config) -> Result<String> {
    let target = args.from.as_ref();
    let target = target.or(settings.backup.as_ref().map(|backup| &backup.target));
    let target = target.context("specify the backup directory or bucket with --from")?;
    let point = match (args.to, args.to_revision) {
        (Some(unix_ms), _) => RestorePoint::Time(unix_ms),
        (None, Some(revision)) => RestorePoint::Revision(revision),
        (None, None) => RestorePoint::Latest,
    };

    let keys = DecryptionKeys::new(match &args.private_key {
        Some(file) => {
            private_keys(file).with_context(|| format!("failed to read {}", file.display()))?
        }
        None => Vec::new(),
    });
    owner::check(&settings.data_dir, "restore ...")?;

    // Fail before downloading a large snapshot.
    check_empty(&settings.data_dir)?;
    let options = RestoreOptions {
        // Every restore gets a new cluster ID, even from the same files, so that backups of different clusters never
        // mix.
        token: format!("restored at {:?}", std::time::SystemTime::now()),
        bump_revision: args.bump_revision,
        pki_dir: args.pki_dir.clone(),
        ..first_member(settings)
    };
    let restored = restore_backup(target, point, &keys, options)?;
    member_pki::save_address(settings);
    Ok(describe(&restored, point, &settings.data_dir))
}

fn private_keys(file: &Path) -> Result<Vec<PrivateKey>> {
    let text = std::fs::read(file)?;
    Ok(PrivateKey::parse_file(&String::from_utf8_lossy(&text))?)
}

fn describe(restored: &RestoredCluster, point: RestorePoint, data_dir: &Path) -> String {
    let state = match point {
        RestorePoint::Time(unix_ms) => format!("the state as of {}", format_time(unix_ms)),
        RestorePoint::Revision(revision) => format!("the state at revision {revision}"),
        RestorePoint::Latest => "the latest state".to_owned(),
    };
    let RestoredCluster {
        folder,
        snapshot,
        has_access_files,
        member,
    } = restored;
    let access = match member.revived_access.as_slice() {
        _ if !has_access_files => format!(
            "warning: users, roles and revocations are as of {}; later changes to them are not in these backups\n",
            format_time(snapshot.unix_ms)
        ),
        [] => String::new(),
        revived => format!(
            "warning: this restore reinstates access that was removed after the restore point; review it \
             before clients connect:\n  {}\n",
            revived.join("\n  ")
        ),
    };

    let notes = member.notes.iter().map(|note| format!("note: {note}\n"));
    format!(
        "Restored {state} from {folder} into {}: {} changes, {} leases\n\
         {access}{}\
         Now at revision {} in the new cluster {:x}.\n\
         Backups contain no cluster settings. If you set up backups, notifications, the quota or masked prefixes in the \
         console or with `kvorum config set`, set them up again.\n",
        data_dir.display(),
        member.records,
        member.leases,
        notes.collect::<String>(),
        member.revision,
        member.cluster_id.0,
    )
}
