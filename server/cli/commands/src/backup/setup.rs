//! `kvorum backup setup`: creates the recovery key, and gives the members their part of it.

use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use clap::Args;
use kvorum_admin_api::backups::BackupOverview;
use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{Empty, endpoints};
use kvorum_host::durable;
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_pki::{redact, safe_path, text_file};
use kvorum_settings::{BACKUP_KEY, BACKUP_MEMBER, BACKUP_TARGET};

use super::target_test;
use crate::client::{AdminClient, EndpointArgs};
use crate::output::file::output_file_parser;
use crate::{confirm, print};

const AFTER_HELP: &str = "\
The recovery key is all that `kvorum restore` needs besides the backups. Members never get it. To
replace a lost or stolen key, run this command with a new file; the new key also restores the
earlier backups in the same target.";

const KEY_ADVICE: &str = "Without it, the backups cannot be restored.\nMove it to a safe place outside of the cluster's \
                          hosts and the backup target, such as a password manager.";

/// Value of `--recovery-key` that stands for standard output.
const STDOUT: &str = "-";

#[derive(Debug, Args)]
#[command(after_help = AFTER_HELP)]
pub(crate) struct SetupArgs {
    /// Backup target: a directory or s3://BUCKET/PREFIX [default: unchanged]
    target: Option<String>,
    /// File with the recovery key. If the file does not exist, a new key is generated and saved there; - prints a new
    /// key instead
    #[arg(long, value_name = "FILE")]
    recovery_key: PathBuf,
    /// Member that takes the backups, if the directory is not shared [default: unchanged]
    #[arg(long, value_name = "NAME")]
    member: Option<String>,
    /// Instead of contacting a cluster, write the key with which members encrypt backups to this file. Give the file to
    /// the members in the setting backup-key-file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["target", "member"], value_parser = output_file_parser())]
    backup_key_file: Option<PathBuf>,
    #[command(flatten)]
    cluster: EndpointArgs,
}

/// Reads a recovery key file.
pub(crate) fn read_recovery_key(path: &Path) -> Result<RecoveryKey> {
    let context = || format!("failed to read the recovery key in {}", path.display());
    let text = safe_path::read_any(path).and_then(text_file::into_string);
    text.with_context(context)?.parse().with_context(context)
}

fn write_new(path: &Path, text: &str) -> Result<()> {
    let written = safe_path::create_new(path).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        durable::sync_output(&file, path)
    });
    written.with_context(|| format!("failed to write {}", path.display()))
}

/// Generates a recovery key. Fails unless standard output has accepted it, as it is stored nowhere else.
fn print_new_key() -> Result<RecoveryKey> {
    let key = RecoveryKey::generate();
    let mut stdout = io::stdout();
    let printed = stdout.write_all(key.to_text().as_bytes());
    printed
        .and_then(|()| stdout.flush())
        .context("failed to print the recovery key")?;

    eprintln!("Printed a new recovery key. {KEY_ADVICE}");
    Ok(key)
}

/// Waits up to 20 s for a member to open the target with the key. Returns the reason if none has.
fn wait_for_start(client: &AdminClient, public_key: &str) -> Result<Option<String>> {
    let mut reason = None;
    for _ in 0..100 {
        let overview = client.get(endpoints::GetBackupOverview)?;
        let report = overview.state.map(|state| state.report).unwrap_or_default();
        if report.recovery_public_key.as_deref() == Some(public_key) {
            return Ok(None);
        }

        reason = report.last_error;
        if report.is_paused {
            break;
        }
        thread::sleep(Duration::from_millis(200));
    }
    Ok(Some(reason.unwrap_or_else(|| {
        "no member has opened the target".to_owned()
    })))
}

impl SetupArgs {
    pub(super) fn run(self) -> Result<String> {
        let outcome = self.set_up()?;
        if self.prints_key() {
            // Standard output is the key file.
            eprintln!("{}", outcome.trim_end());
            return Ok(String::new());
        }
        Ok(outcome)
    }

    fn prints_key(&self) -> bool {
        self.recovery_key == Path::new(STDOUT)
    }

    fn set_up(&self) -> Result<String> {
        if let Some(path) = &self.backup_key_file {
            let (key, _) = self.key()?;
            write_new(path, &format!("{}\n", *key.backup_key().to_text()))?;
            return Ok(format!(
                "Wrote the members' part to {}. Copy it to each host, readable by the service only, and set \
                 backup-key-file.\n",
                path.display()
            ));
        }

        // Fail before a key is generated that nothing uses.
        let client = self.cluster.client()?;
        let overview = client.get(endpoints::GetBackupOverview)?;
        let config = client.get(endpoints::GetConfig)?;
        let has_file = !self.prints_key() && self.recovery_key.exists();
        let has_key = overview.recovery_public_key.is_some() && has_file;
        ensure!(
            config.can_store_secrets || has_key,
            "a cluster without kvorum's own CA cannot store the backup key\nRun this command with --backup-key-file \
             FILE instead of a target, and set backup-key-file and backup-target on each host."
        );

        let mut changes = self.target_changes(&overview);
        let is_target_new = !changes.0.is_empty();
        let configured = overview.setting(BACKUP_TARGET).map(|target| &target.value);
        let target = self.target.as_ref().or(configured);
        if is_target_new && target.is_some() {
            target_test::check(&client, changes.clone(), "backups were not changed")?;
        }

        let (key, is_new) = self.key()?;
        if is_new && io::stdin().is_terminal() {
            ensure!(
                confirm("Is it saved there?")?,
                "backups were not changed; repeat this command once the key is saved"
            );
        }

        let key = key.backup_key();
        let public_key = key.recipient().to_string();
        if overview.recovery_public_key.as_ref() != Some(&public_key) {
            changes = changes.set(BACKUP_KEY, &*key.to_text());
        }
        if changes.0.is_empty() {
            if target.is_some() {
                target_test::check(&client, changes, "backups were not changed")?;
            }
            return Ok("Backups are already set up this way; nothing changed.\n".to_owned());
        }

        let Empty {} = client.call(endpoints::UpdateConfig, &UpdateConfigRequest { changes })?;
        let Some(target) = target else {
            return Ok(
                "The key opens all later snapshots. For continuous backups, add a target.\n"
                    .to_owned(),
            );
        };

        if let Some(reason) = wait_for_start(&client, &public_key)? {
            bail!(
                "the settings are saved, but no backup uses them yet: {reason}\nKeep any previous recovery key until \
                 `kvorum backup list` shows a new snapshot."
            );
        }
        // Only now, because a stolen key must be replaceable while the target is unavailable.
        if !is_target_new {
            let outcome =
                "the new key is saved, but keep any previous one until a new snapshot is listed";
            target_test::check(&client, SettingChanges::default(), outcome)?;
        }

        Ok(format!(
            "Backups to {target} are set up. `kvorum backup list` shows them.\n{}",
            target_test::advice(target)
        ))
    }

    /// Returns the target and the member of this command, if they differ from the current ones.
    fn target_changes(&self, overview: &BackupOverview) -> SettingChanges {
        let mut changes = SettingChanges::default();
        for (name, value) in [(BACKUP_TARGET, &self.target), (BACKUP_MEMBER, &self.member)] {
            let current = overview.setting(name).map(|setting| &setting.value);
            if let Some(value) = value.as_ref().filter(|value| current != Some(*value)) {
                changes = changes.set(name, value);
            }
        }
        changes
    }

    /// Returns the key from its file, and whether it was generated now.
    fn key(&self) -> Result<(RecoveryKey, bool)> {
        if self.prints_key() {
            return Ok((print_new_key()?, true));
        }

        // Otherwise, a new key would be saved in a file that has the old key as its name.
        let path = &self.recovery_key;
        ensure!(
            !redact::contains_secret(&path.to_string_lossy()),
            "--recovery-key: expected the path of a file, not the key itself"
        );

        let is_new = path.symlink_metadata().is_err();
        if is_new {
            write_new(path, &RecoveryKey::generate().to_text()).map_err(|error| {
                anyhow!("{error:#}\nChoose another file, or print the new key with --recovery-key {STDOUT}")
            })?;
            print(&format!(
                "Wrote a new recovery key to {}. {KEY_ADVICE}\n",
                path.display()
            ));
        }
        Ok((read_recovery_key(path)?, is_new))
    }
}
