//! Replicated cluster settings, and the effective settings of each member. Start reading at [`CATALOG`].

mod catalog;
mod config;
mod report;

pub use catalog::*;
pub use config::{
    ClusterConfig, ClusterSetting, LocalSetting, MemberConfig, SettingChanges, SettingFailure,
    UpdateConfigRequest,
};
pub use report::SettingReport;
