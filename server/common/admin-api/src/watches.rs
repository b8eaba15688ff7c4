//! Watches of all clients.

use kvorum_types::MemberId;
use serde::{Deserialize, Serialize};

use crate::{ByteString, ClientOrigin};

/// Watches of one member.
///
/// Clients do not acknowledge events, so a member knows only which ones it has passed to a connection. The buffers of that
/// connection can hold megabytes for a client that has stopped reading. Every lag here is therefore a lower bound, and a
/// watch that is not lagging may still have a frozen client.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WatchReport {
    /// Number of watches of all clients.
    pub total: u64,
    /// Number of lagging watches: those with events that have waited on the member for more than half a second.
    pub lagging: u64,
    /// Up to 100 clients that have watches or have opened some within the last minute, those furthest behind first.
    pub clients: Vec<WatchClient>,
    /// Up to 300 groups of watches: the lagging ones, then the busiest. The rest are only counted in `total`.
    pub watches: Vec<WatchSummary>,
}

/// All watches of one client on one member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WatchClient {
    /// The client. Its address omits the port, which differs per connection.
    pub client: ClientOrigin,
    /// Number of streams with watches.
    pub streams: u64,
    /// Number of watches.
    pub watches: u64,
    /// Number of watches with events that have waited on the member for more than half a second.
    pub lagging: u64,
    /// Largest number of revisions that the member has yet to send to one of the watches.
    pub behind_revisions: u64,
    /// Size of the responses queued for the client, in bytes, without those in the connection's buffers.
    pub buffered_bytes: u64,
    /// Number of watches opened within the last minute, including closed ones.
    pub opened_last_minute: u64,
}

/// Watches of one client on the same range, or on single keys of the same folder.
///
/// `id`, `port`, `start_revision` and `age_ms` describe the watch that is furthest behind, or else the oldest.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WatchSummary {
    /// ID on its member, for canceling it. Never reused.
    pub id: String,
    /// The client. If a range has many, those of one user are combined, and the address is that of one of them.
    pub client: ClientOrigin,
    /// Number of client addresses.
    pub addresses: u64,
    /// Port of the client's connection; 0 if it is unknown.
    pub port: u16,
    /// The key, the start of the range, or the folder of the single keys.
    pub key: ByteString,
    /// End of the range, exclusive; `None` for single keys. One zero byte stands for all keys from `key` on.
    pub range_end: Option<ByteString>,
    /// True if `key` or `range_end` was truncated.
    pub is_range_truncated: bool,
    /// Number of different keys if `key` is the folder of single keys; otherwise 0.
    pub single_keys: u64,
    /// Number of watches.
    pub watches: u64,
    /// Number of watches with events that have waited on the member for more than half a second.
    pub lagging: u64,
    /// First revision that the watch receives.
    pub start_revision: i64,
    /// Largest number of revisions that the member has yet to send, including those without an event for the watch.
    pub behind_revisions: u64,
    /// Size of the responses queued for the client, in bytes, without those in the connection's buffers.
    pub buffered_bytes: u64,
    /// Number of changes to the watched keys so far. A change that several watches receive counts once.
    pub changes: u64,
    /// Time since the watch was opened, in milliseconds.
    pub age_ms: u64,
}

/// Request to cancel a watch. Its client is notified that an administrator canceled it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct CancelWatchRequest {
    /// Member that serves the watch.
    pub member_id: MemberId,
    /// ID of the watch.
    pub id: String,
}
