//! The table of all settings. Start reading at `table.rs`.
//!
//! A host setting is a flag, a `KVORUM_…` environment variable and a key of the configuration file. A cluster setting
//! is replicated. If a setting is both, the host's value overrides the cluster's on that member.

mod definition;
mod table;
mod validators;

pub use definition::{
    Reload, Scope, SettingDefinition, SettingKind, SettingTopic, VARIABLE_PREFIX, Validator,
};
pub use table::*;

/// Maximum length of the value of a cluster setting, in bytes.
pub const VALUE_BYTES_MAX: usize = 32 * 1024;

/// Returns the settings that flags, variables and the configuration file can set, in documentation order.
pub fn host_settings() -> impl Iterator<Item = &'static SettingDefinition> {
    SETTINGS.iter().filter(|row| row.scope != Scope::Cluster)
}

/// Returns the [`host_settings`] that the documentation lists.
pub fn listed_host_settings() -> impl Iterator<Item = &'static SettingDefinition> {
    host_settings().filter(|row| !row.is_hidden)
}

/// Returns the settings that the cluster can store, in display order.
pub fn cluster_settings() -> impl Iterator<Item = &'static SettingDefinition> {
    SETTINGS.iter().filter(|row| row.scope != Scope::Host)
}

/// Looks up one of the [`host_settings`].
#[must_use]
pub fn host_setting(name: &str) -> Option<&'static SettingDefinition> {
    host_settings().find(|row| row.name == name)
}

/// Looks up one of the [`cluster_settings`].
#[must_use]
pub fn cluster_setting(name: &str) -> Option<&'static SettingDefinition> {
    cluster_settings().find(|row| row.name == name)
}
