//! Replicated cluster settings, and the effective settings of each member.

mod config;
mod report;

pub use config::{
    ClusterConfig, ClusterSetting, LocalSetting, MemberConfig, SettingChanges, SettingFailure,
    UpdateConfigRequest,
};
pub use report::SettingReport;
