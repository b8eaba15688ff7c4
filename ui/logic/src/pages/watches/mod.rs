//! Watches page: the cluster's watches, their grouping, and the live tail.

pub mod cluster;
pub mod groups;
pub mod tail_lines;
pub mod url;
