//! Cluster members: membership changes, settings and logs.
//!
//! Start reading at [`queries`], which collects the reports of all members.

pub(crate) mod handlers;
pub(crate) mod host_info;
pub(crate) mod process_info;
pub(crate) mod process_reports;
pub(crate) mod queries;
pub(crate) mod recovery_report;
