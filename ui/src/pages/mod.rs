//! One module per page. Larger pages keep their parts in a folder of the same name.
//!
//! `leases` is a typical table-based page and a good place to start reading.

mod account;
mod applications;
mod backups;
mod certificates;
mod clients;
mod events;
mod keys;
mod leases;
mod login;
mod logs;
mod members;
mod metrics;
mod not_found;
mod notifications;
mod overview;
mod recovery;
mod settings;
mod setup;
mod storage;
mod upgrade;
mod users;
mod watches;

pub(crate) use account::AccountPage;
pub(crate) use applications::ApplicationsPage;
pub(crate) use backups::BackupsPage;
pub(crate) use certificates::CertificatesPage;
pub(crate) use clients::ClientsPage;
pub(crate) use events::EventsPage;
pub(crate) use keys::{ChangesPage, KeysPage};
pub(crate) use leases::LeasesPage;
pub(crate) use login::LoginPage;
pub(crate) use logs::LogsPage;
pub(crate) use members::MembersPage;
pub(crate) use metrics::{LatencyPage, MetricsPage};
pub(crate) use not_found::NotFoundPage;
pub(crate) use notifications::NotificationsPage;
pub(crate) use overview::OverviewPage;
pub(crate) use recovery::RecoveryPage;
pub(crate) use settings::SettingsPage;
pub(crate) use setup::SetupPage;
pub(crate) use storage::{DiskPage, StoragePage};
pub(crate) use upgrade::UpgradePage;
pub(crate) use users::UsersPage;
pub(crate) use watches::WatchesPage;
