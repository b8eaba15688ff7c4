//! The ways in which a site can be broken, or merely busy.
//!
//! A scenario injects its faults, records them, and repairs them. It makes only the checks that the judge cannot derive
//! from the ledger.

mod advice;
mod automation;
mod backups;
mod members;
mod resources;
mod routine;

use super::rules::Condition::{
    ApplicationLacksFiles, BackupsFail, BackupsNotPruned, DataSetAside, DiskFull, Down, NoQuorum,
    NotVoting, QuotaNearlyFull, SlowDisk, WatcherFrozen,
};
use super::rules::Seconds;
use super::site::{ScenarioCluster, Step};

#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    pub(super) name: &'static str,
    /// Expected duration, for the schedule.
    pub(super) seconds: Seconds,
    pub(super) perform: fn(&mut ScenarioCluster) -> Step,
}

const fn scenario(
    name: &'static str,
    seconds: Seconds,
    perform: fn(&mut ScenarioCluster) -> Step,
) -> Scenario {
    Scenario {
        name,
        seconds,
        perform,
    }
}

#[rustfmt::skip]
pub(super) const SCENARIOS: &[Scenario] = &[
    // Routine work, which must raise no warning.
    scenario("start",               35.0,                                     routine::start),
    scenario("join",                65.0,                                     routine::join),
    scenario("rolling-restart",     60.0,                                     routine::rolling_restart),
    scenario("rotation",            50.0,                                     routine::rotation),
    scenario("probes",              60.0,                                     routine::probes),
    scenario("load",                60.0,                                     routine::load),
    scenario("twin-sites",          25.0,                                     routine::twin_sites),
    // Members.
    scenario("blackout",            110.0,                                    members::blackout),
    scenario("blackout-single",     60.0,                                     members::blackout_single),
    scenario("lost-quorum",         65.0 + NoQuorum.hold_time(),              members::lost_quorum),
    scenario("hung-host",           45.0 + Down(0).hold_time(),               members::hung_host),
    scenario("swapped-host",        115.0 + Down(0).hold_time(),              members::swapped_host),
    scenario("stuck-join",          60.0 + NotVoting(0).hold_time(),          members::stuck_join),
    scenario("missing-host",        40.0 + NotVoting(0).hold_time(),          members::missing_host),
    scenario("wrong-secret",        55.0 + Down(0).hold_time(),               members::wrong_secret),
    scenario("foreign-spare",       70.0 + Down(0).hold_time(),               members::foreign_spare),
    scenario("leader-clock",        30.0,                                     members::leader_clock),
    // Automation, which must do no harm.
    scenario("empty-cluster",       75.0 + DataSetAside(0).hold_time(),       automation::empty_cluster),
    scenario("wrong-dns",           85.0,                                     automation::wrong_dns),
    scenario("no-space-to-rejoin",  70.0,                                     automation::no_space_to_rejoin),
    scenario("clients-during-swap", 40.0,                                     automation::clients_during_swap),
    // Backups.
    scenario("backups-fail",        90.0 + BackupsFail.hold_time(),           backups::share_lost),
    scenario("backup-disk-missing", 45.0 + BackupsFail.hold_time(),           backups::disk_missing),
    scenario("backup-disk-swapped", 45.0 + BackupsFail.hold_time(),           backups::disk_swapped),
    scenario("deletes-denied",      65.0 + BackupsNotPruned.hold_time(),      backups::deletes_denied),
    // Disks and clients.
    scenario("disk-full",           90.0 + DiskFull(0).hold_time(),           resources::disk_full),
    scenario("slow-disk",           75.0 + SlowDisk(0).hold_time(),           resources::slow_disk),
    scenario("slow-writes",         50.0,                                     resources::slow_writes),
    scenario("quota",               40.0 + QuotaNearlyFull.hold_time(),       resources::quota),
    scenario("frozen-watcher",      50.0 + WatcherFrozen.hold_time(),         resources::frozen_watcher),
    scenario("application-files",   45.0 + ApplicationLacksFiles.hold_time(), resources::application_files),
];
