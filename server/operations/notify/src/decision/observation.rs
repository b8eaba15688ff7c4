//! Input of the decisions: what a member sees at one moment.

use kvorum_admin_api::health::HealthCheck;
use kvorum_types::Timestamp;

/// Responsibility of a member for notifications.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Leader that has applied all earlier changes of the record. It reports everything.
    Leader,
    /// Any other member of a cluster with a leader.
    Follower,
    /// The member has no leader, or reaches no majority.
    NoQuorum {
        /// True for the one member, among those that reach each other, that reports the outage.
        is_sender: bool,
    },
}

impl Role {
    /// Returns `true` if the member has a leader.
    #[must_use]
    pub const fn has_quorum(self) -> bool {
        matches!(self, Self::Leader | Self::Follower)
    }
}

/// What a member sees at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// Monotonic time, in milliseconds. All hold times and retries use it.
    pub now_ms: u64,
    /// Wall-clock time.
    pub time: Timestamp,
    /// Name of the member.
    pub member: &'a str,
    /// Responsibility of the member.
    pub role: Role,
    /// Election timeout, in milliseconds.
    pub election_timeout_ms: u64,
    /// Health checks that do not pass.
    pub checks: &'a [HealthCheck],
    /// Names of the channels.
    pub channels: &'a [String],
}

/// Returns `text` on one line, cut to about `bytes_max`.
pub(crate) fn shorten(text: &str, bytes_max: usize) -> String {
    let kept = &text[..text.floor_char_boundary(bytes_max)];
    let ellipsis = if kept.len() < text.len() { "…" } else { "" };
    kept.replace(char::is_control, " ") + ellipsis
}
