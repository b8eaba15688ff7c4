//! Member identity, and how a member joins, changes and leaves its cluster.
//!
//! Start reading at [`bootstrap`] for the first start and [`membership`] for changes.

pub(crate) mod address_change;
pub mod arbiter;
pub(crate) mod bootstrap;
pub mod data_loss;
pub mod earlier_files;
pub mod fence;
pub(crate) mod initial_state;
pub(crate) mod known_peers;
pub(crate) mod membership;
pub(crate) mod online;
pub(crate) mod planned_identity;
pub(crate) mod removal;
pub(crate) mod upgrade;
