//! Health checks: one list for the console, `kvorum status`, `/metrics` and notifications.
//!
//! Every member evaluates the checks that need its local state (`member_checks`), fetches the results of the others,
//! and adds the checks of the cluster (`cluster_checks`). A `tracker` supplies the start times and the last known
//! values. Start reading at [`monitor()`].

mod application_metrics;
mod applications;
mod availability;
mod backups;
mod cluster_checks;
mod cluster_input;
mod cluster_metrics;
mod declared_hosts;
mod error_rate;
pub mod forced_recovery;
mod formation;
mod growth;
mod lost_files;
mod member_checks;
mod membership;
mod memory;
mod monitor;
mod space;
pub mod stuck_watchers;
#[cfg(test)]
mod tests;
mod tracker;

pub use monitor::monitor;
