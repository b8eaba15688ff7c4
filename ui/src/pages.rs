//! One module per page. Larger pages keep their parts in a folder of the same name.
//!
//! `leases` is a typical table-based page and a good place to start reading.

mod about;
mod disk;
mod keys;
mod latency;
mod leases;
mod login;
mod maintenance;
mod members;
mod not_found;
mod overview;
mod security;
mod settings;
mod setup;
mod users;
mod watches;

pub(crate) use about::AboutPage;
pub(crate) use disk::DiskPage;
pub(crate) use keys::KeysPage;
pub(crate) use latency::LatencyPage;
pub(crate) use leases::LeasesPage;
pub(crate) use login::LoginPage;
pub(crate) use maintenance::MaintenancePage;
pub(crate) use members::MembersPage;
pub(crate) use not_found::NotFoundPage;
pub(crate) use overview::OverviewPage;
pub(crate) use security::SecurityPage;
pub(crate) use settings::SettingsPage;
pub(crate) use setup::SetupPage;
pub(crate) use users::UsersPage;
pub(crate) use watches::WatchesPage;
