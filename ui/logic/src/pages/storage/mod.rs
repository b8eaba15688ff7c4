//! Storage page: alarms and usage by prefix.

pub mod disk_verdict;
pub mod prefixes;
pub mod tables;
