//! Unattended operation: wrong clocks, long downtimes, new addresses, a full store and a corrupt disk.
//!
//! Start with `site`, which gives each member its own network namespace and clock.

mod addresses;
mod alerts;
mod certificates;
mod clocks;
mod dns;
pub(crate) mod notifications;
mod outages;
mod single_member;
mod site;
mod space;
mod statements;
