//! Logs page: the merged log lines.

pub mod lines;
