//! Watches page: the cluster's watches and their grouping.

pub mod cluster;
pub mod delivery;
pub mod groups;
