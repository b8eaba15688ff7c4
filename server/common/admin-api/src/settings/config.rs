//! Messages of the cluster settings.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::member_report::MemberReport;

/// New values by setting name; `None` unsets a setting. Debug output shows only the names.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(transparent)]
pub struct SettingChanges(pub BTreeMap<String, Option<String>>);

impl SettingChanges {
    /// Adds a new value.
    #[must_use]
    pub fn set(mut self, name: &str, value: impl Into<String>) -> Self {
        self.0.insert(name.to_owned(), Some(value.into()));
        self
    }

    /// Adds the removal of a value.
    #[must_use]
    pub fn unset(mut self, name: &str) -> Self {
        self.0.insert(name.to_owned(), None);
        self
    }
}

impl fmt::Debug for SettingChanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

/// Body of `UpdateConfig`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct UpdateConfigRequest {
    /// Changes, which are applied together or not at all.
    pub changes: SettingChanges,
}

/// Response of `GetConfig`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterConfig {
    /// All cluster settings, set or not.
    pub settings: Vec<ClusterSetting>,
    /// Deviations of each member from the cluster settings.
    pub members: Vec<MemberReport<MemberConfig>>,
    /// False if the cluster has no key to seal secrets with.
    pub can_store_secrets: bool,
}

impl ClusterConfig {
    /// Returns a setting by name.
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&ClusterSetting> {
        self.settings.iter().find(|setting| setting.name == name)
    }

    /// Returns the names of the members that override a setting, each with its local value.
    #[must_use]
    pub fn overrides(&self, name: &str) -> Vec<(&str, &LocalSetting)> {
        let members = self.reports();
        members
            .filter_map(|(member, config)| Some((member, config.local.get(name)?)))
            .collect()
    }

    /// Returns `true` if all members that responded override a setting, so that its cluster value has no effect.
    #[must_use]
    pub fn is_locked(&self, name: &str) -> bool {
        let overrides = self.overrides(name).len();
        overrides > 0 && overrides == self.reports().count()
    }

    /// Returns the names of the members that failed to apply a setting, each with its error.
    #[must_use]
    pub fn failures(&self, name: &str) -> Vec<(&str, &str)> {
        let failures = self.reports().filter_map(|(member, config)| {
            let failure = config
                .failures
                .iter()
                .find(|failure| failure.name == name)?;
            Some((member, failure.error.as_str()))
        });
        failures.collect()
    }

    fn reports(&self) -> impl Iterator<Item = (&str, &MemberConfig)> {
        let members = self.members.iter();
        members.filter_map(|member| match &member.response {
            crate::member_report::MemberResponse::Report(config) => {
                Some((member.member_name.as_str(), config))
            }
            crate::member_report::MemberResponse::Missing(_) => None,
        })
    }
}

/// Replicated value of a setting.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ClusterSetting {
    /// Name of the setting.
    pub name: String,
    /// Value; `None` if the setting is unset or secret.
    pub value: Option<String>,
    /// Value while the setting is unset.
    pub default: Option<String>,
    /// True if the setting has a value.
    pub is_set: bool,
    /// True if the value is never returned.
    pub is_secret: bool,
    /// User who set the value.
    pub changed_by: Option<String>,
    /// Time at which the value was set, in Unix milliseconds.
    pub changed_unix_ms: Option<i64>,
}

/// Deviations of one member from the cluster settings.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct MemberConfig {
    /// Settings that the member's own configuration overrides, by name.
    pub local: BTreeMap<String, LocalSetting>,
    /// Settings that the member failed to apply.
    pub failures: Vec<SettingFailure>,
}

/// Value from a member's flags, environment or configuration file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LocalSetting {
    /// Value; empty in responses if the setting is secret.
    pub value: String,
    /// Origin of the value, such as `flag --log-level`.
    pub source: String,
}

/// Setting that a member failed to apply. The member keeps its previous value.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SettingFailure {
    /// Name of the setting.
    pub name: String,
    /// Cause of the failure.
    pub error: String,
}
