//! Backups that do not reach their target, or are not pruned.
//!
//! The backup disk is a tmpfs at `usb`. It is plugged in by binding it to `backups`, the target of all hosts.

use super::advice;
use crate::statements::ledger::Invariant;
use crate::statements::rules::Condition;
use crate::statements::site::{ScenarioCluster, Step};

const PLUG_IN: &str = "mount --bind usb backups";
const UNPLUG: &str = "umount --lazy backups";
/// After failures, a member waits for up to five minutes before it tries again by itself.
const BACK_UP: &str = "kvorum backup now";

/// Boots hosts whose configuration declares backups, and waits for a backup.
pub(super) fn form_with_backups(site: &mut ScenarioCluster, count: usize) -> Step {
    for line in [
        "mkdir usb backups && mount -t tmpfs none usb",
        PLUG_IN,
        "kvorum backup setup --recovery-key recovery.key --backup-key-file backup.key",
    ] {
        site.hosts.shell(1, line)?;
    }

    let dir = site.hosts.dir.display().to_string();
    site.settings = format!(
        r#"{}
backup-target = "{dir}/backups"
backup-key-file = "{dir}/backup.key"
backup-allowed-paths = "{dir}""#,
        site.settings
    );
    site.form(count)?;
    site.run(1, BACK_UP)
}

/// The share with the backups is lost. After the warning, the leader reboots.
pub(super) fn share_lost(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 3)?;
    site.observe_all();

    site.begin(Condition::BackupsFail);
    site.run(1, "mount -t tmpfs -o ro none backups")?;
    site.hold(Condition::BackupsFail)?;

    let leader = site.leader()?;
    site.kill(&[leader]);
    site.pause(5.0)?;
    site.start(leader);
    site.wait_votes(leader)?;
    site.pause(30.0)?;
    site.observe_for(3.0)?;

    site.end(Condition::BackupsFail);
    site.run(1, UNPLUG)?;
    site.run(1, BACK_UP)
}

/// The backup disk is not mounted after a reboot, and its empty mount point is writable.
pub(super) fn disk_missing(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 1)?;

    site.kill(&[1]);
    site.begin(Condition::BackupsFail);
    site.run(1, UNPLUG)?;
    site.start(1);
    site.hold(Condition::BackupsFail)?;

    if let Ok(found) = site
        .hosts
        .shell(1, "find backups -name '*.age' | grep -m1 .")
    {
        let detail = format!("backups are saved in the bare mount point: {found}");
        site.check(Invariant::NothingMissing, Err(detail));
    }
    check_test_predicts_backup(site);

    site.end(Condition::BackupsFail);
    site.run(1, PLUG_IN)?;
    site.run(1, BACK_UP)
}

/// The backup disk is swapped for an empty one while the member runs.
pub(super) fn disk_swapped(site: &mut ScenarioCluster) -> Step {
    form_with_backups(site, 1)?;

    site.begin(Condition::BackupsFail);
    site.run(1, "mount -t tmpfs none backups")?;
    site.hold(Condition::BackupsFail)?;
    check_test_predicts_backup(site);

    if !advice::follow(site, 1, Condition::BackupsFail) {
        site.run(1, UNPLUG)?;
    }
    site.run(1, BACK_UP)
}

/// Checks that `kvorum backup test` passes exactly if a backup succeeds.
fn check_test_predicts_backup(site: &ScenarioCluster) {
    let tested = site.hosts.shell(1, "kvorum backup test");
    let saved = site.hosts.shell(1, BACK_UP);

    if tested.is_ok() != saved.is_ok() {
        let detail = format!("`backup test` gives {tested:?}, but `backup now` gives {saved:?}");
        site.check(Invariant::OneVerdict, Err(detail));
    }
}

/// The target accepts new files, but denies the deletion of the expired ones.
pub(super) fn deletes_denied(site: &mut ScenarioCluster) -> Step {
    "backup-interval = \"20s\"\nbackup-retention = \"20s\"".clone_into(&mut site.settings);
    form_with_backups(site, 1)?;
    site.pause(20.0)?;

    // A mount point cannot be deleted. A file may be pruned before its turn, and later files are no mount points.
    site.begin(Condition::BackupsNotPruned);
    site.run(1, "for file in backups/*/*; do mount --bind $file $file; done; grep -q $PWD/backups/ /proc/self/mounts")?;
    site.hold(Condition::BackupsNotPruned)?;

    site.end(Condition::BackupsNotPruned);
    site.run(
        1,
        "for file in backups/*/*; do umount --lazy $file; done; true",
    )?;
    site.run(1, BACK_UP)
}
