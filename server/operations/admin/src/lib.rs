//! Control plane of a member: health checks, notifications, and the operations that administer a cluster.
//!
//! Nothing here knows HTTP. The `admin-http` crate exposes it as `/admin/v1`, and checks the caller's permissions first.
//!
//! Start reading at [`Admin`]. Each operation is a function of its feature's module that takes the `Admin`, and an
//! [`Actor`] if it changes something and is therefore audited. Data from other members comes from [`queries`].

pub mod access_list;
pub mod applications;
pub mod audit;
pub mod availability;
pub mod ca;
mod context;
pub mod declared_users;
pub mod events;
pub mod health;
pub mod history_exchange;
pub mod lockout;
pub mod members;
pub mod notifications;
mod overview;
pub mod password;
mod process;
pub mod queries;
pub mod recovery;
pub mod rejected_writes;
mod rejection;
mod removal;
pub mod sections;
pub mod session_epoch;
pub mod settings;
pub mod setup_links;
pub mod status;
pub mod support_bundle;
pub mod unsaved_changes;
pub mod upgrade;
pub mod user_changes;
pub mod users;

pub use context::Admin;
pub use kvorum_member::Actor;
pub use process::executable::{BuildInfo, CHECK_SETTINGS_VARIABLE, Executable};
pub use process::health_results::HealthResults;
pub use process::host::{ClientTls, HostInfo, Launch, Supervisor};
pub use process::notifications::Notifications;
pub use process::{
    DeclaredApplication, DeclaredChannels, DeclaredUser, KeyGroup, OTHER_FILES, ProcessInfo,
};
