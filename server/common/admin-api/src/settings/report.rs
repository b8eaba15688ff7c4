//! Effective settings of a member.

use serde::{Deserialize, Serialize};

/// One setting of a running member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SettingReport {
    /// Name, which is also the flag's name.
    pub name: String,
    /// One-sentence description.
    pub help: String,
    /// Effective value, if any.
    pub value: Option<String>,
    /// Default value; `None` if there is none or it depends on the host.
    pub default: Option<String>,
    /// Origin of the value, such as `flag --name` or `default`.
    pub source: String,
    /// True if set explicitly, false for a default.
    pub is_set: bool,
    /// True if the value is expected to differ between members, like names and addresses.
    pub is_per_member: bool,
}
