//! Storage page: alarms and usage by prefix.

pub mod disk_verdict;
mod forecast;
pub mod prefixes;
pub mod tables;
