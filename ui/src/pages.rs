//! One module per page. Larger pages keep their parts in a folder of the same name.
//!
//! `leases` is a typical table-based page and a good place to start reading.

mod about;
mod audit;
mod backups;
mod clients;
mod connect;
mod disk;
mod keys;
mod latency;
mod leases;
mod login;
mod logs;
mod maintenance;
mod members;
mod metrics;
mod not_found;
mod notifications;
mod overview;
mod recovery;
mod security;
mod settings;
mod setup;
mod upgrade;
mod users;
mod watches;

pub(crate) use about::AboutPage;
pub(crate) use audit::AuditPage;
pub(crate) use backups::BackupsPage;
pub(crate) use clients::ClientsPage;
pub(crate) use connect::ConnectPage;
pub(crate) use disk::DiskPage;
pub(crate) use keys::KeysPage;
pub(crate) use latency::LatencyPage;
pub(crate) use leases::LeasesPage;
pub(crate) use login::LoginPage;
pub(crate) use logs::LogsPage;
pub(crate) use maintenance::MaintenancePage;
pub(crate) use members::MembersPage;
pub(crate) use metrics::MetricsPage;
pub(crate) use not_found::NotFoundPage;
pub(crate) use notifications::NotificationsPage;
pub(crate) use overview::OverviewPage;
pub(crate) use recovery::RecoveryPage;
pub(crate) use security::SecurityPage;
pub(crate) use settings::SettingsPage;
pub(crate) use setup::SetupPage;
pub(crate) use upgrade::UpgradePage;
pub(crate) use users::UsersPage;
pub(crate) use watches::WatchesPage;
