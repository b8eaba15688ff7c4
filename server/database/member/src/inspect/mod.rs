//! Reports and tables for the console and `kvorum status`. No client request depends on their results.
//!
//! Start reading at [`inspector`]; most other files add methods to its `Inspector`.

pub(crate) mod compaction_plans;
pub mod console_changes;
pub(crate) mod console_queries;
pub(crate) mod console_query;
pub(crate) mod deletions;
pub(crate) mod disk_report;
pub(crate) mod inspector;
pub mod key_search;
pub(crate) mod lease_report;
pub(crate) mod lock_report;
pub mod prefix_listing;
pub(crate) mod prefix_usage;
pub(crate) mod revision_times;
pub(crate) mod stamps;
pub(crate) mod watch_list;
