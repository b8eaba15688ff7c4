//! Storage page: alarms and usage by prefix.

pub mod prefixes;
pub mod tables;
