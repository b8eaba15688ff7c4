//! Recent log lines of the members.

use serde::{Deserialize, Serialize};

/// Log level, least severe first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum LogLevel {
    /// Details for debugging.
    #[default]
    Debug,
    /// Normal events.
    Info,
    /// Problems that the member can handle.
    Warn,
    /// Problems that require an administrator.
    Error,
}

impl LogLevel {
    /// Returns the name used in the log.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Debug => "debug",
            Self::Info => "info",
            Self::Warn => "warn",
            Self::Error => "error",
        }
    }
}

/// Request for the latest lines of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogRequest {
    /// Minimum level.
    pub level: LogLevel,
    /// Component that logged the lines, such as `member`; empty for all.
    pub component: String,
    /// Case-insensitive text filter; empty for all lines.
    pub text: String,
    /// Returns only lines after this sequence number; 0 for all buffered lines.
    pub after: u64,
    /// Returns only lines from this second on, in Unix time.
    pub from: Option<u32>,
    /// Returns only lines up to this second, in Unix time.
    pub to: Option<u32>,
}

/// Latest lines of a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogPage {
    /// Lines as requested, oldest first.
    pub lines: Vec<LogLine>,
    /// Sequence number of the member's latest line. Pass it as `LogRequest::after` to get newer lines.
    pub last: u64,
    /// True if lines after the requested number are missing, because there were too many or the member restarted.
    pub is_truncated: bool,
}

/// Line of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LogLine {
    /// Time in UTC, such as `2026-01-31T08:00:00.000000Z`. Sorts chronologically as a string.
    pub time: String,
    /// Level.
    pub level: LogLevel,
    /// Component that logged the line.
    pub component: String,
    /// Message with its fields, truncated if long.
    pub text: String,
}
