//! Unattended operation: wrong clocks, long downtimes, new addresses, a full store and a corrupt disk.
//!
//! Start with `site`, which gives each member its own network namespace and clock.

mod addresses;
mod alerts;
mod auto_restore;
mod certificates;
mod clocks;
mod dns;
pub(crate) mod notifications;
mod site;
mod space;
