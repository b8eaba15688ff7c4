//! The answer to a question such as "is the disk fast enough?".

use serde::{Deserialize, Serialize};

/// Good, unknown or bad, least urgent first. The verdict on several things is the maximum of theirs, so it is good only if
/// each of them is known to be.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    /// The data shows that no one needs to act.
    Good,
    /// The data does not decide it.
    #[default]
    Unknown,
    /// Bad: it needs attention.
    Warning,
    /// Bad: requests fail or are blocked.
    Critical,
}

impl Verdict {
    /// Returns the verdict on all of several things; unknown if there is none.
    pub fn of_all(verdicts: impl IntoIterator<Item = Self>) -> Self {
        verdicts.into_iter().max().unwrap_or_default()
    }

    /// Returns `true` for a warning or worse.
    #[must_use]
    pub const fn is_bad(self) -> bool {
        matches!(self, Self::Warning | Self::Critical)
    }

    /// Returns the lowercase name, for `data-level` and as a text alternative to the color.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Good => "good",
            Self::Unknown => "unknown",
            Self::Warning => "warning",
            Self::Critical => "critical",
        }
    }

    /// Adds the reason.
    pub fn because(self, text: impl Into<String>) -> Finding {
        Finding {
            verdict: self,
            text: text.into(),
        }
    }
}

/// A verdict with its reason.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Finding {
    /// Good, unknown or bad.
    pub verdict: Verdict,
    /// The reason, with its numbers.
    pub text: String,
}

impl Finding {
    /// Qualifies a finding that lacks the data of the members with these names. What is bad stays bad.
    #[must_use]
    pub fn without(self, names: &[String]) -> Self {
        if names.is_empty() {
            return self;
        }

        let text = format!("{} Data from {} is missing.", self.text, names.join(", "));
        self.verdict.max(Verdict::Unknown).because(text)
    }
}
