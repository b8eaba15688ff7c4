//! Result of a health check.

use serde::{Deserialize, Serialize};

/// Urgency of a summary.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// No one needs to act.
    Good,
    /// The cluster is serving requests, but something needs attention.
    Warning,
    /// Requests fail or are blocked.
    Critical,
}

impl Severity {
    /// Returns the lowercase name, for `data-level` and as a text alternative to the color.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }
}

/// Result of a health check, as a title and a sentence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct HealthSummary {
    /// Urgency.
    pub severity: Severity,
    /// Title of a few words.
    pub title: String,
    /// Full sentence with the reason and, where there is one, the remedy.
    pub reason: String,
}

impl HealthSummary {
    pub(crate) fn new(severity: Severity, title: &str, reason: String) -> Self {
        Self {
            severity,
            title: title.to_owned(),
            reason,
        }
    }
}
