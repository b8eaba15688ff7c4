//! The list of a member's background work on the main thread. The cluster CA and the backups have threads of their own.

use kvorum_admin::applications::{DeclaredApplications, DismissalExpiry};
use kvorum_admin::availability::OutageRecorder;
use kvorum_admin::declared_users::DeclaredUsers;
use kvorum_admin::health::forced_recovery::RecoveryCompletion;
use kvorum_admin::history_exchange::HistoryExchange;
use kvorum_admin::notifications::HealthPings;
use kvorum_admin::queries::deliveries::WatchSaver;
use kvorum_admin::rejected_writes::RejectionRecorder;
use kvorum_admin::sections::Sections;
use kvorum_admin::{Admin, health, notifications, queries, unsaved_changes};
use kvorum_member::auto_compaction::{CompactionForDisk, ScheduledCompaction};
use kvorum_member::duty::{self, Duty};
use kvorum_member::{
    AddressUpdates, DiskQuota, FullDiskWithdrawal, MemberHandle, NospaceRecovery, PeerLimits,
};
use kvorum_trust::replacement;
use tokio::sync::watch;

use crate::config::HostSettings;
use crate::endpoints_file::EndpointsFile;
use crate::host::allocator;
use crate::host::systemd::StatusReport;
use crate::listeners::AdvertisedUrls;
use crate::notices::HostNotices;

/// Starts the work on the current runtime. Returns a flag that is set after the first attempt to set up the declared applications.
pub(crate) fn start(
    member: &MemberHandle,
    admin: &Admin,
    settings: &HostSettings,
    urls: &AdvertisedUrls,
) -> watch::Receiver<bool> {
    // The store's space. etcd leaves the quota and the alarm to the administrator.
    if settings.etcd.is_none() {
        spawn(member, DiskQuota::default());
        spawn(member, NospaceRecovery::default());
    }
    spawn(member, ScheduledCompaction::default());
    spawn(member, CompactionForDisk::new(member));
    spawn(member, PeerLimits);
    spawn(member, FullDiskWithdrawal);

    // The cluster.
    spawn(member, AddressUpdates::default());
    spawn(member, RecoveryCompletion);
    tokio::spawn(replacement::serve(member.clone()));
    tokio::spawn(queries::serve(admin.queries.clone()));
    tokio::spawn(unsaved_changes::serve(admin.clone()));

    // The configuration file.
    let (attempted, applications_attempted) = watch::channel(false);
    let (has_reported, reported) = watch::channel(false);
    spawn(member, Sections::new(admin.clone(), has_reported));
    spawn(
        member,
        DeclaredApplications::new(admin, reported, attempted),
    );
    spawn(member, DeclaredUsers::new(admin.clone()));

    // Health and history.
    spawn(member, OutageRecorder::new(admin.clone()));
    spawn(member, RejectionRecorder);
    spawn(member, WatchSaver::default());
    spawn(member, HistoryExchange::new(admin.clone()));
    spawn(member, DismissalExpiry::new(admin.clone()));
    if let Some(heartbeat) = settings.health_ping.clone() {
        spawn(member, HealthPings::new(admin.clone(), heartbeat));
    }
    tokio::spawn(health::monitor(admin.clone()));
    tokio::spawn(notifications::run(admin.clone(), settings.data_dir.clone()));

    // This host.
    spawn(member, HostNotices(settings.clone()));
    if let Some(endpoints) = EndpointsFile::new(settings, urls) {
        spawn(member, endpoints);
    }
    if let Some(status) = StatusReport::new(admin.process.health.subscribe()) {
        spawn(member, status);
    }
    tokio::spawn(allocator::release_unused_memory());

    applications_attempted
}

fn spawn(member: &MemberHandle, duty: impl Duty) {
    tokio::spawn(duty::run(member.clone(), duty));
}
