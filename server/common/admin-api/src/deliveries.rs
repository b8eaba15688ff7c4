//! How far the changes of watched keys have been delivered.
//!
//! A member knows that it has passed an event to a connection, whose buffers can hold megabytes for a client that has stopped
//! reading. An event is *confirmed* once the client has responded to a later ping. Only a file exporter also reports whether it
//! has *applied* a change.

use serde::{Deserialize, Serialize};

use crate::{ByteString, ChangeAuthor};

/// Time for which an ended watch is reported, in milliseconds. The table of instances lists one that has disconnected as long.
pub const GONE_RETENTION_MS: u64 = 24 * 3_600_000;

/// Interval at which a file exporter repeats its report, in milliseconds.
pub const EXPORT_REPORT_INTERVAL_MS: u64 = 15_000;
/// Maximum number of rejections in the report of a file exporter.
pub const EXPORT_REJECTIONS_MAX: usize = 8;

/// The watched keys and ranges of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Deliveries {
    /// The ranges, sorted by key. Those with a key of more than 256 bytes are omitted.
    pub ranges: Vec<WatchedRange>,
    /// False if a member has not responded, or has more watches than it reports.
    pub is_complete: bool,
    /// Shortest uptime of a member, in milliseconds. Of the watches before that, it knows only those on ranges that it had saved.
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
    /// Revision up to which all events were passed to the connection.
    pub delivered_revision: i64,
    /// Revision up to which the client has confirmed them; `None` over HTTP/1, which has no pings, and on a member of 0.6.0.
    #[serde(default)]
    pub confirmed_revision: Option<i64>,
    /// True if events have waited on the member for more than half a second.
    pub is_lagging: bool,
    /// Size of the responses that wait on the member, in bytes.
    pub buffered_bytes: u64,
    /// Time since its watch has ended, in milliseconds; `None` while it watches.
    pub gone_ms: Option<u64>,
    /// The reports of its file exporters for this prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exports: Vec<ExportReport>,
}

/// What a file exporter has done with the changes of its prefix. It has no output of a command, which may contain secrets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ExportReport {
    /// Distinguishes the exporters of one instance. It stays the same across restarts.
    pub exporter_id: u32,
    /// First revision that the report covers.
    pub first_revision: i64,
    /// Revision up to which each change was applied or rejected.
    pub revision: i64,
    /// The rejected changes from `first_revision` on, oldest first.
    pub rejections: Vec<ExportRejection>,
}

/// Consecutive revisions that a file exporter has not applied.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ExportRejection {
    /// The first of them.
    pub first_revision: i64,
    /// The last of them.
    pub last_revision: i64,
    /// What has failed.
    pub reason: ExportFailure,
}

/// Why a file exporter has not applied a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ExportFailure {
    /// The command of `--check` has failed, so the earlier files stay.
    Check,
    /// The files are written, but the command of `--exec` has failed.
    Exec,
    /// The files could not be written.
    Write,
    /// The prefix has no keys, and the history does not show their deletion, so the earlier files stay.
    NoKeys,
}

impl ExportFailure {
    /// Describes it in a form that can follow a colon.
    #[must_use]
    pub const fn describe(self) -> &'static str {
        match self {
            Self::Check => "the check failed",
            Self::Exec => "the reload failed",
            Self::Write => "writing the files failed",
            Self::NoKeys => "the keys are missing",
        }
    }
}

impl ExportReport {
    /// Returns why the change at `revision` was rejected.
    #[must_use]
    pub fn failure_at(&self, revision: i64) -> Option<ExportFailure> {
        let mut rejections = self.rejections.iter();
        rejections
            .find(|one| (one.first_revision..=one.last_revision).contains(&revision))
            .map(|rejection| rejection.reason)
    }

    /// Returns why the host does not use the latest state that the exporter has considered.
    #[must_use]
    pub fn failure(&self) -> Option<ExportFailure> {
        self.failure_at(self.revision)
    }
}
