//! How far the changes of watched keys have been delivered.
//!
//! Clients do not acknowledge events, so *delivered* means that the member has passed an event to the connection. Its buffers
//! can hold megabytes for a client that has stopped reading, or whose host is off.

use serde::{Deserialize, Serialize};

use crate::{ByteString, ChangeAuthor};

/// Time for which an ended watch is reported, in milliseconds. The table of instances lists one that has disconnected as long.
pub const GONE_RETENTION_MS: u64 = 24 * 3_600_000;

/// The watched keys and ranges of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Deliveries {
    /// The ranges, sorted by key. Those with a key of more than 256 bytes are omitted.
    pub ranges: Vec<WatchedRange>,
    /// False if a member has not responded, or has more watches than it reports.
    pub is_complete: bool,
    /// Shortest uptime of a member, in milliseconds. It knows no watch that has ended before.
    pub known_ms: u64,
}

/// A key or range, with the instances that watch it or did so within the last day.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WatchedRange {
    /// The key, or the start of the range.
    pub key: ByteString,
    /// End of the range, exclusive; `None` for a single key. One zero byte stands for all keys from `key` on.
    pub range_end: Option<ByteString>,
    /// Its latest change; `None` if it has none, is neither a key nor a prefix, or has too many keys to search.
    pub latest: Option<LatestChange>,
    /// The instances, sorted by user and address.
    pub instances: Vec<WatchingInstance>,
}

/// The latest change of a range.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct LatestChange {
    /// Its revision.
    pub revision: i64,
    /// Who made it; `None` if that is unknown.
    pub author: Option<ChangeAuthor>,
    /// Its time in Unix milliseconds; `None` if that is unknown.
    pub unix_ms: Option<u64>,
}

/// An address with a user. Of several watches on one range, this describes the open one that is furthest behind, or else the
/// one that ended last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct WatchingInstance {
    /// Name of the user or application; empty without authentication.
    pub user: String,
    /// IP address. All hosts behind a NAT have the same one.
    pub address: String,
    /// Name of the member that serves or served the watch.
    pub member_name: String,
    /// Number of its open watches on the range.
    pub watches: u64,
    /// First revision that the watch receives.
    pub start_revision: i64,
    /// Revision up to which all events were delivered.
    pub delivered_revision: i64,
    /// True if events have waited on the member for more than half a second.
    pub is_lagging: bool,
    /// Size of the responses that wait on the member, in bytes.
    pub buffered_bytes: u64,
    /// Time since its watch has ended, in milliseconds; `None` while it watches. A member forgets this when it restarts.
    pub gone_ms: Option<u64>,
}
