//! `kvorum restore`: creates the first member of a new cluster from backups, at any point in time that they cover, or
//! from a snapshot file.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use clap::{Args, value_parser};
use kvorum_admin_api::format::plural;
use kvorum_backup::{
    AccessOptions, PreparedRestore, RestoreContents, RestoreOptions, RestorePoint, RestoreStep,
    RestoredAccess, RestoredMember, S3Environment, SiteOptions, SnapshotSource, TimelineId,
    check_empty, restore_snapshot_file,
};
use kvorum_core::formation::HostList;
use kvorum_daemon::backup::first_member;
use kvorum_daemon::config::{Flags, HostSettings};
use kvorum_daemon::data_dir::owner;
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_settings::BACKUP_TARGET;
use kvorum_storage::data_dir::IDENTITY;
use kvorum_types::Timestamp;
use serde::Serialize;

use crate::backup::setup::read_recovery_key;
use crate::client::ConnectionFlags;
use crate::output::confirm::YesFlag;
use crate::output::escape::escape_for_terminal;
use crate::output::progress::{Progress, Unit, warn};
use crate::output::time::parse_time;
use crate::setting_flags::{SettingFlags, save_for_later_starts};
use crate::{confirm, init, print, read_settings, service, set_aside};

const AFTER_HELP: &str = "\
Creates a new cluster; to restore keys into a running one, use `kvorum keys rollback`.

Run this command on one host. As root on a host with the kvorum package, it also starts the
service; otherwise, pass the settings that the member will use. The empty hosts of a declared cluster
then join by themselves. Otherwise, run `kvorum token create` on this host and `kvorum join` on the
others.

Keys and leases are restored as of the restore point. Access that has ended since stays ended, and
each user gets only the rights that it has both then and in the latest state. The CA and settings
are the latest in the backups. For S3, set AWS_ACCESS_KEY_ID and the related variables, in the
environment or in /etc/kvorum/kvorum.env.";

const DRILL_NOTICE: &str = "Backups and notifications are paused. Once the original cluster is permanently gone, run \
                            `kvorum config unset restore-drill`.\nThis copy has the key of the cluster CA, with which it can pose \
                            as a member of the original: wipe its data directory after the drill.\n";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct RestoreArgs {
    /// Backup target (a directory or s3://BUCKET/PREFIX), or a snapshot file [default: value of backup-target]
    #[arg(long, value_name = "TARGET")]
    from: Option<String>,
    /// Restore to this time, such as "2026-12-01 14:05"; append Z for UTC [default: latest]
    #[arg(long, value_name = "TIME", value_parser = parse_time, conflicts_with = "revision")]
    to: Option<Timestamp>,
    /// Restore to this revision
    #[arg(long, value_name = "N", value_parser = value_parser!(i64).range(1..))]
    revision: Option<i64>,
    /// Restore from this timeline [default: the newest one that has the time or revision]
    #[arg(long, value_name = "ID")]
    timeline: Option<TimelineId>,
    /// File with the recovery key. If you restore a snapshot file without it or --pki-dir, the cluster gets a new CA
    #[arg(long, value_name = "FILE")]
    recovery_key: Option<PathBuf>,
    /// pki directory of an old member. Use it to keep the cluster CA if you restore a snapshot file without a recovery
    /// key
    #[arg(long, value_name = "DIR", conflicts_with = "recovery_key")]
    pki_dir: Option<PathBuf>,
    /// Confirm that the original cluster will never run again. Without this, the restored cluster pauses backups, their
    /// deletion and notifications
    #[arg(long)]
    original_is_gone: bool,
    /// Move the files of the stopped member in the data directory to its folder `replaced`
    #[arg(long)]
    replace_files: bool,
    /// Restore users, roles and passwords as they were, and reinstate the certificates that only the deletion of those
    /// users has revoked
    #[arg(long)]
    reinstate_users: bool,
    /// Only verify the source, and show what would be restored and which access would be withheld
    #[arg(long)]
    dry_run: bool,
    /// Print the result of --dry-run as JSON
    #[arg(long, requires = "dry_run")]
    json: bool,
    #[command(flatten)]
    yes: YesFlag,
    /// Amount to add to the highest known revision so that clients detect the restore; 0 preserves the revision, and a
    /// snapshot file's history within the retention
    #[arg(long, value_name = "N", default_value_t = 1_000_000_000)]
    #[arg(value_parser = value_parser!(i64).range(0..=i64::MAX))]
    bump_revision: i64,
    #[command(flatten)]
    settings: SettingFlags,
}

/// Result of `--dry-run --json`.
#[derive(Serialize)]
struct DrillReport<'a> {
    cluster_name: Option<String>,
    /// The site's folder, or the snapshot file.
    source: String,
    timeline: Option<String>,
    revision: i64,
    unix_ms: Option<i64>,
    keys: u64,
    withheld_access: &'a [String],
    warnings: Vec<&'a String>,
}

impl RestoreArgs {
    pub(crate) fn run(self) -> Result<String> {
        service::adopt_environment()?;

        let flags = &self.settings.flags;
        let is_service = service::can_manage() && service::is_targeted_by(flags);
        let current = if is_service {
            service::settings(flags)?
        } else {
            read_settings(flags)?
        };
        let configured = &current.backup.target;
        let from = self
            .from
            .as_ref()
            .or(configured.as_ref())
            .context("specify the backup directory, bucket or snapshot file with --from")?;

        let recovery_key = self
            .recovery_key
            .as_deref()
            .map(read_recovery_key)
            .transpose()?;
        let prepared = self.prepare(from, recovery_key.as_ref())?;

        // A restore into an empty directory leaves nothing behind if it fails, so it need not read the source twice.
        let mut verified = None;
        if self.dry_run || self.replace_files {
            set_aside::check_empty_after_move(&current.data_dir)?;

            let mut progress = Progress::of("verifying the source");
            let dir = &current.data_dir;
            verified = Some(match &prepared {
                Some(prepared) => prepared.verify(dir, |step| show_step(&mut progress, step))?,
                None => self
                    .snapshot_source(from, recovery_key.as_ref(), &current)
                    .contents(dir)?,
            });
        }

        let access = self.access(from, prepared.as_ref(), recovery_key.as_ref(), &current)?;
        self.show(&describe_access(&access));
        if let Some(contents) = verified.filter(|_| self.dry_run) {
            return self.drill_report(from, prepared.as_ref(), contents, &access);
        }
        ensure!(
            self.replace_files || !current.data_dir.join(IDENTITY).exists(),
            "{} is not empty: it contains a member\nTo replace that member, stop it and add --replace-files.",
            current.data_dir.display()
        );

        let mut is_drill = !self.original_is_gone;
        if self.yes.should_ask() {
            let question = format!("Restore {from} into {}?", current.data_dir.display());
            ensure!(confirm(&question)?, "nothing was restored");
            is_drill = is_drill
                && !confirm("Is the original cluster permanently gone? In a drill, answer no.")?;
        }

        let has_target = configured.is_some()
            || prepared
                .as_ref()
                .is_none_or(|prepared| prepared.setting(BACKUP_TARGET).is_some());
        let mut flags = flags.clone();
        let mut kept = None;
        if self.replace_files {
            set_aside::add_saved_settings(&current, &mut flags);
            kept = set_aside::move_member(&current.data_dir)?;
        }

        let created = create_first_member(&flags, |settings| {
            let restored = self.restore(
                settings,
                from,
                prepared,
                SiteOptions {
                    recovery_key,
                    access,
                    is_drill,
                    founders: settings.declared_hosts().map_or(1, HostList::majority),
                },
            )?;
            let mut text = describe_result(&restored, &settings.data_dir);
            if settings
                .declared_hosts()
                .is_some_and(|hosts| hosts.majority() > 1)
            {
                text += if is_drill {
                    "note: a drill serves clients once a majority of the declared hosts have joined it\n"
                } else {
                    "note: the cluster serves clients unless it finds another cluster on a declared host\n"
                };
            }
            if !has_target {
                text += "note: the old hosts had backup-target in their own configuration, which backups do not contain; \
                         set it again\n";
            }
            Ok(text + if is_drill { DRILL_NOTICE } else { "" })
        });

        // The identity is written last. With it, the restore is complete, and only a later step has failed.
        let dir = &current.data_dir;
        if let Some(kept) = kept {
            owner::as_owner(dir, || {
                if created.is_err() && !dir.join(IDENTITY).exists() {
                    set_aside::move_back(dir, &kept);
                } else {
                    set_aside::hand_over_certificates(dir, &kept);
                }
                Ok(())
            })?;
        }
        created
    }

    /// Prints text for people, unless the output is JSON.
    fn show(&self, text: &str) {
        if !self.json {
            print(text);
        }
    }

    fn drill_report(
        &self,
        from: &str,
        prepared: Option<&PreparedRestore>,
        contents: RestoreContents,
        access: &RestoredAccess,
    ) -> Result<String> {
        if !self.json {
            let keys = plural(contents.keys, "key", "keys");
            return Ok(format!(
                "The source can be restored, and has {keys}. Nothing was restored.\n"
            ));
        }

        let warnings = prepared.iter().flat_map(|prepared| &prepared.warnings);
        let report = DrillReport {
            cluster_name: contents.cluster_name,
            source: prepared.map_or_else(|| from.to_owned(), PreparedRestore::folder),
            timeline: prepared.map(|prepared| prepared.reached.timeline.to_string()),
            revision: contents.revision,
            unix_ms: contents.time.map(Timestamp::unix_ms),
            keys: contents.keys,
            withheld_access: &access.withheld,
            warnings: warnings.chain(&access.warnings).collect(),
        };
        Ok(serde_json::to_string_pretty(&report)? + "\n")
    }

    /// Checks the flags against the source, and prints what would be restored. Returns `None` for a snapshot file.
    fn prepare(&self, from: &str, key: Option<&RecoveryKey>) -> Result<Option<PreparedRestore>> {
        if is_backup_target(from)? {
            let key =
                key.context("specify the file from `kvorum backup setup` with --recovery-key")?;
            let (timeline, point) = (self.timeline, self.point());
            let prepared = PreparedRestore::open_with_warnings(from, key, timeline, point, warn)?;
            self.show(&describe_plan(&prepared));
            return Ok(Some(prepared));
        }

        ensure!(
            self.point() == RestorePoint::Latest && self.timeline.is_none(),
            "a snapshot file has only one point in time"
        );
        if let Some(dir) = self.pki_dir.as_ref().filter(|dir| !dir.is_dir()) {
            bail!(
                "--pki-dir {}: no such directory; specify the pki directory of a member of the snapshot's cluster, or \
                 omit the flag to create a new CA",
                dir.display()
            );
        }

        self.show(&format!(
            "Snapshot:  {from}\nLost:      all changes after it was saved\n"
        ));
        Ok(None)
    }

    /// Decides which access the restored cluster gets.
    fn access(
        &self,
        from: &str,
        prepared: Option<&PreparedRestore>,
        recovery_key: Option<&RecoveryKey>,
        settings: &HostSettings,
    ) -> Result<RestoredAccess> {
        let _progress = Progress::of("comparing access");
        let options = AccessOptions {
            data_dir: &settings.data_dir,
            reinstates_users: self.reinstate_users,
        };
        if let Some((prepared, key)) = prepared.zip(recovery_key) {
            return Ok(prepared.access(key, options)?);
        }

        Ok(self
            .snapshot_source(from, recovery_key, settings)
            .access(options)?)
    }

    fn snapshot_source<'a>(
        &'a self,
        from: &'a str,
        recovery_key: Option<&'a RecoveryKey>,
        settings: &'a HostSettings,
    ) -> SnapshotSource<'a> {
        SnapshotSource {
            file: Path::new(from),
            recovery_key,
            pki_dir: self.pki_dir.as_deref(),
            backup_target: settings.backup.target.as_deref(),
            has_s3_environment: S3Environment::current() != S3Environment::None,
        }
    }

    fn point(&self) -> RestorePoint {
        let point = self
            .to
            .map(RestorePoint::Time)
            .or(self.revision.map(RestorePoint::Revision));
        point.unwrap_or(RestorePoint::Latest)
    }

    fn restore(
        &self,
        settings: &HostSettings,
        from: &str,
        prepared: Option<PreparedRestore>,
        site: SiteOptions,
    ) -> Result<RestoredMember> {
        owner::check(&settings.data_dir, "restore ...")?;
        // Fail before downloading a large snapshot.
        check_empty(&settings.data_dir)?;

        let options = RestoreOptions {
            file: from.into(),
            // Every restore gets a new cluster ID, even from the same files.
            token: format!("restored at {:?}", std::time::SystemTime::now()),
            bump_revision: self.bump_revision,
            site: Some(site),
            ..first_member(settings)
        };

        let mut progress = Progress::of("importing the snapshot");
        let restored = match prepared {
            Some(prepared) => prepared.run(options, |step| show_step(&mut progress, step))?,
            None => restore_snapshot_file(options)?,
        };
        drop(progress);

        save_for_later_starts(settings)
            .context("the data is restored, but the member's settings were not saved")?;
        Ok(restored)
    }
}

/// Returns `true` if `from` names a bucket or a directory, and `false` for a regular file.
fn is_backup_target(from: &str) -> Result<bool> {
    match Path::new(from).metadata() {
        Ok(found) if found.is_file() => Ok(false),
        Ok(found) if !found.is_dir() => {
            bail!("--from {from}: not a regular file; save the snapshot to a file first")
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound && !from.contains("://") => {
            bail!("--from {from}: no such file or directory")
        }
        // Root may have no access to a network share, which is then read as its owner.
        _ => Ok(true),
    }
}

fn show_step(progress: &mut Progress, step: RestoreStep) {
    match step {
        RestoreStep::Download { done, total } => {
            progress.count("downloading the snapshot", Unit::Bytes, done, Some(total));
        }
        RestoreStep::Snapshot => progress.wait("reading the snapshot"),
        RestoreStep::Changes { done, total } => {
            progress.count("reading change files", Unit::Items, done, Some(total));
        }
    }
}

/// Calls `create` to write the data directory of a new cluster's first member. If the flags refer to the installed
/// service, this also starts the service.
pub(crate) fn create_first_member(
    flags: &Flags,
    create: impl FnOnce(&HostSettings) -> Result<String>,
) -> Result<String> {
    if service::can_manage() && service::is_targeted_by(flags) {
        let settings = init::settings(flags.clone())?;
        service::start_with(&settings, create)?;
        return Ok(format!(
            "The service is running. On any remaining members of the old cluster, run `systemctl disable --now \
             kvorum`. To add more members:\n{}",
            join_instructions(&settings, &ConnectionFlags::default())
        ));
    }

    let settings = read_settings(flags)?;
    // The host may also run a member of the original cluster, which commands reach by default.
    let connection = ConnectionFlags::local(&settings.data_dir);
    let output = create(&settings)?;
    Ok(format!(
        "{output}This is a new cluster: keep the members of the original one stopped, or both may accept writes.\n\
         Start this member with the same settings if it is not running, then add the others:\n{}",
        join_instructions(&settings, &connection)
    ))
}

fn join_instructions(settings: &HostSettings, connection: &ConnectionFlags) -> String {
    if settings.formation.is_some() {
        return "  the other hosts in the members setting join by themselves once they run and are empty\n  \
                run `kvorum recover set-aside` on those that still have data of the original cluster\n"
            .to_owned();
    }

    format!(
        "  on this host: {}\n  on each other host: kvorum join TOKEN, with --replace-files if it has old data\n",
        connection.command("token create")
    )
}

fn describe_plan(prepared: &PreparedRestore) -> String {
    let PreparedRestore {
        reached,
        later,
        warnings,
        ..
    } = prepared;
    let name = prepared
        .cluster_name()
        .map(|name| format!(" ({name})"))
        .unwrap_or_default();
    let lost = match later {
        Some(last) => format!(
            "all later changes; the backups have them up to {last}, in timeline {}",
            last.timeline
        ),
        None => "any changes after that time, which are not in the backups".to_owned(),
    };

    let lines = [
        format!("Backups:   {}{name}", prepared.folder()),
        format!("Timeline:  {}", reached.timeline),
        format!("Restores:  {reached}"),
        format!("Lost:      {lost}"),
    ];
    let warnings = warnings.iter().map(|warning| format!("warning: {warning}"));
    lines
        .into_iter()
        .chain(warnings)
        .map(|line| escape_for_terminal(&line) + "\n")
        .collect()
}

fn describe_access(access: &RestoredAccess) -> String {
    let mut lines = Vec::new();
    let mut add_list = |title: &str, items: &[String]| {
        lines.extend(items.first().map(|_| title.to_owned()));
        lines.extend(items.iter().map(|item| format!("  {item}")));
    };
    add_list("Withheld access:", &access.withheld);
    add_list("Reinstated access, which had ended:", &access.reinstated);

    let warnings = access.warnings.iter();
    lines.extend(warnings.map(|warning| format!("warning: {warning}")));
    let lines = lines.iter().map(|line| escape_for_terminal(line) + "\n");
    lines.collect()
}

fn describe_result(member: &RestoredMember, data_dir: &Path) -> String {
    let notes: String = member
        .notes
        .iter()
        .map(|note| format!("note: {note}\n"))
        .collect();
    format!(
        "Restored {} and {} into {}.\n{notes}Now at revision {} in the new cluster {:x}.\n",
        plural(member.records, "change", "changes"),
        plural(member.leases, "lease", "leases"),
        data_dir.display(),
        member.revision,
        member.cluster_id.0,
    )
}
