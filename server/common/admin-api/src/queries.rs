//! Query parameters of the [endpoints](crate::endpoints). The server checks their ranges.
//!
//! A key or prefix is given either as text, or as base64 in the parameter whose name ends in `64`.

use kvorum_types::{LeaseId, MemberId};
use serde::{Deserialize, Serialize};

use crate::history::events::EventKind;
use crate::log::LogLevel;
use crate::{ByteString, base64};

/// Parameters of [`ExportAuditEvents`](crate::endpoints::ExportAuditEvents).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct AuditQuery {
    /// Words that must all occur in the user, source, event, details or result. Case is ignored.
    pub text: Option<String>,
}

/// Parameters of [`GetBackupView`](crate::endpoints::GetBackupView).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct BackupViewQuery {
    /// ID of the view.
    pub view: String,
}

/// Parameters of [`ListBackupKeys`](crate::endpoints::ListBackupKeys).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct BackupKeysQuery {
    /// ID of the view.
    pub view: String,
    /// Prefix of the keys, as URL-safe base64.
    #[serde(default)]
    pub prefix64: String,
    /// `next_cursor` of the previous page.
    #[serde(default)]
    pub cursor: String,
}

/// Parameters of [`DownloadBackup`](crate::endpoints::DownloadBackup).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct BackupFileQuery {
    /// File name of the snapshot.
    pub name: String,
}

/// Parameters of [`GetSession`](crate::endpoints::GetSession).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct SessionQuery {
    /// True if the request does not count as session activity.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub passive: bool,
}

/// Parameters of [`GetRevocationList`](crate::endpoints::GetRevocationList).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct CrlQuery {
    /// Time until the next list is due, in seconds. The default is a week.
    #[serde(default)]
    pub ttl_s: i64,
}

/// Parameters of [`FindRevision`](crate::endpoints::FindRevision): a revision or a time.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct RevisionQuery {
    /// Revision whose time is requested.
    #[cfg_attr(feature = "openapi", param(minimum = 1))]
    pub revision: Option<i64>,
    /// Unix time in seconds whose revision is requested.
    #[cfg_attr(feature = "openapi", param(minimum = 0, maximum = 4_294_967_295i64))]
    pub unix_s: Option<u32>,
}

impl RevisionQuery {
    /// Requests the revision at a time, in Unix milliseconds.
    #[must_use]
    pub fn at_time(unix_ms: i64) -> Self {
        Self {
            revision: None,
            unix_s: Some(u32::try_from(unix_ms.max(0) / 1000).unwrap_or(u32::MAX)),
        }
    }
}

/// Parameters of [`ListLeases`](crate::endpoints::ListLeases).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct LeasesQuery {
    /// Returns only the lease with this ID.
    pub id: Option<LeaseId>,
}

/// Parameters of [`PlanCompactions`](crate::endpoints::PlanCompactions).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct CompactionQuery {
    /// Number of revisions that one of the proposed compactions keeps.
    pub keep: i64,
}

/// Parameters of [`ReviewLockout`](crate::endpoints::ReviewLockout).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ReviewQuery {
    /// Name or ID of the compromised member. It may have been removed earlier.
    pub member: String,
    /// Changes from this time on are marked, in Unix milliseconds.
    pub since_unix_ms: i64,
}

/// Parameters of [`GetMetricsHistory`](crate::endpoints::GetMetricsHistory).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct HistoryQuery {
    /// End of the span, in Unix seconds. The default is now.
    pub end_unix_s: Option<u64>,
    /// Length of the span, in seconds.
    #[cfg_attr(feature = "openapi", param(minimum = 1, maximum = 1_209_600))]
    pub span_s: u64,
    /// Omits earlier points, which the client already has. In Unix seconds.
    #[serde(default)]
    pub since_unix_s: u64,
    /// Groups of values to send, separated by commas: `requests`, `commit`, `commit-details`, `read`, `disk`, `space`,
    /// `watches`, `process` and `network`. The default is all of them.
    #[cfg_attr(
        feature = "openapi",
        param(
            pattern = "^(requests|commit|commit-details|read|disk|space|watches|process|network)(,(requests|commit|commit-details|read|disk|space|watches|process|network))*$"
        )
    )]
    pub series: Option<String>,
}

/// Parameters of [`ListEvents`](crate::endpoints::ListEvents).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct EventsQuery {
    /// Selects one category.
    #[cfg_attr(feature = "openapi", param(inline))]
    pub kind: Option<EventKind>,
    /// Omits one category.
    #[cfg_attr(feature = "openapi", param(inline))]
    pub except: Option<EventKind>,
    /// Words that must all occur in the event. Case is ignored.
    pub text: String,
    /// Selects only failed operations and deliveries.
    pub failed: bool,
    /// First second, in Unix time.
    #[cfg_attr(feature = "openapi", param(maximum = 4_294_967_295_u32))]
    pub from: Option<u32>,
    /// Last second, in Unix time.
    #[cfg_attr(feature = "openapi", param(maximum = 4_294_967_295_u32))]
    pub to: Option<u32>,
    /// Maximum number of events. By default, all are returned.
    #[cfg_attr(feature = "openapi", param(maximum = 65_535))]
    pub limit: Option<u16>,
}

/// Parameters of [`GetTraffic`](crate::endpoints::GetTraffic).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct TrafficQuery {
    /// Length of the span, in seconds.
    #[cfg_attr(feature = "openapi", param(minimum = 10, maximum = 3600))]
    pub span_s: u64,
    /// Last second of the span, in Unix time. The default is now. Members keep one hour.
    #[cfg_attr(feature = "openapi", param(maximum = 4_294_967_295_u32))]
    pub to: Option<u32>,
}

/// Parameters of [`ListLogLines`](crate::endpoints::ListLogLines).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields, default)]
pub struct LogQuery {
    /// Minimum level.
    pub level: LogLevel,
    /// Component; empty for all.
    pub component: String,
    /// Text that the lines contain; empty for all.
    pub text: String,
    /// ID of the only member to query; all members by default.
    pub member: Option<MemberId>,
    /// `LogPage::last` from each member's previous response, as `ID:NUMBER,…`.
    #[cfg_attr(
        feature = "openapi",
        param(pattern = "^(0*[0-9a-fA-F]{1,16}:[0-9]{1,18}(,0*[0-9a-fA-F]{1,16}:[0-9]{1,18})*)?$")
    )]
    pub after: String,
    /// First second, in Unix time.
    #[cfg_attr(feature = "openapi", param(maximum = 4_294_967_295_u32))]
    pub from: Option<u32>,
    /// Last second, in Unix time.
    #[cfg_attr(feature = "openapi", param(maximum = 4_294_967_295_u32))]
    pub to: Option<u32>,
}

/// Parameters of [`ListKeys`](crate::endpoints::ListKeys) and [`GetKeyOutline`](crate::endpoints::GetKeyOutline).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct KeysQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// Delimiter that groups keys into folders, such as `/`. By default, keys are not grouped.
    pub delimiter: Option<String>,
    /// Start of the page: `next_cursor` from the previous page, or any key as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub cursor: Option<String>,
    /// Number of entries to skip before the page.
    #[cfg_attr(feature = "openapi", param(minimum = 0, maximum = 1_000_000))]
    pub skip: Option<i64>,
    /// Maximum number of entries. Defaults to 100.
    #[cfg_attr(feature = "openapi", param(minimum = 1, maximum = 1000))]
    pub limit: Option<i64>,
    /// Revision to read at; 0 for the latest.
    #[cfg_attr(feature = "openapi", param(minimum = 0))]
    pub revision: Option<i64>,
}

/// Parameters of [`ExportKeys`](crate::endpoints::ExportKeys).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ExportQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// Revision to read at; 0 for the latest.
    #[cfg_attr(feature = "openapi", param(minimum = 0))]
    pub revision: Option<i64>,
    /// Format of the file. Defaults to `jsonl`.
    #[cfg_attr(feature = "openapi", param(inline))]
    pub format: Option<FileFormat>,
    /// Write YAML with block scalars. `kvorum keys import` and the console read those, but `/keys/import` does not.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub multiline: bool,
}

/// Parameters of [`AuditExport`](crate::endpoints::AuditExport).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ExportAuditQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// Only the keys that were written after this revision were read. Defaults to all keys.
    pub after_revision: Option<i64>,
    /// An `ExportReport` as JSON. The request then records what the exporter has done with the keys, and audits no read.
    pub report: Option<String>,
}

/// Parameters of [`GetBulkChange`](crate::endpoints::GetBulkChange).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct BulkChangeQuery {
    /// Number of a recent operation. Defaults to the latest.
    pub number: Option<i64>,
}

/// Format of an export.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum FileFormat {
    /// JSON Lines, with base64.
    #[default]
    Jsonl,
    /// One `'key': 'value'` per line.
    Yaml,
}

/// Parameters of [`ListChanges`](crate::endpoints::ListChanges).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ChangesQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// Selects the changes of one user, or `local`, `anonymous`, `lease expired` or `imported`.
    pub author: Option<String>,
    /// Selects the changes before this revision: `next` from the previous page.
    #[cfg_attr(feature = "openapi", param(minimum = 1))]
    pub before: Option<i64>,
    /// Selects the changes up to this time, in Unix milliseconds. The next page needs only `before`.
    #[cfg_attr(
        feature = "openapi",
        param(minimum = 0, maximum = 4_294_967_295_000i64)
    )]
    pub until_unix_ms: Option<i64>,
    /// Maximum number of entries. Defaults to 50.
    #[cfg_attr(feature = "openapi", param(minimum = 1, maximum = 1000))]
    pub limit: Option<i64>,
}

/// Parameters of [`GetChange`](crate::endpoints::GetChange).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ChangeQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// `last_revision` of the entry.
    #[cfg_attr(feature = "openapi", param(minimum = 1))]
    pub revision: i64,
    /// All revisions of the entry, such as `12-15` or `12,15-16`. By default, the entry is looked up in the list of changes.
    #[cfg_attr(
        feature = "openapi",
        param(pattern = "^[0-9]+(-[0-9]+)?(,[0-9]+(-[0-9]+)?)*$")
    )]
    pub revisions: Option<String>,
}

/// Parameters of [`CheckChanges`](crate::endpoints::CheckChanges).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ChangeCheckQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// Revision that the client has seen.
    #[cfg_attr(feature = "openapi", param(minimum = 1))]
    pub after: i64,
    /// Ignores new values of existing keys in subfolders, which a listing with the delimiter `/` does not show.
    #[serde(default)]
    pub shallow: bool,
}

/// Parameters of [`ExplainAccess`](crate::endpoints::ExplainAccess): a user, and a key or a prefix.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct AccessQuery {
    /// Name of the user.
    pub user: String,
    /// A single key.
    pub key: Option<String>,
    /// `key` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub key64: Option<String>,
    /// Key prefix. Without a prefix or a key, all keys are selected.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
}

/// Parameters of [`SearchKeys`](crate::endpoints::SearchKeys).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct SearchQuery {
    /// Text to find. Case is ignored.
    #[cfg_attr(feature = "openapi", param(min_length = 1, max_length = 1024))]
    pub text: String,
    /// Whether to search values as well, except masked ones.
    #[serde(default)]
    pub values: bool,
    /// Prefix of the searched keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Leaves out the keys that the user may not read. By default, the whole prefix must be readable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub only_readable: bool,
    /// `next_cursor` from the previous page.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub cursor: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[cfg_attr(feature = "openapi", param(minimum = 0))]
    pub revision: Option<i64>,
}

/// Parameters of [`ImportKeys`](crate::endpoints::ImportKeys).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ImportQuery {
    /// Revision returned by a previous comparison. If omitted, the file is only compared.
    #[cfg_attr(feature = "openapi", param(minimum = 1))]
    pub expected_revision: Option<i64>,
    /// Also deletes the keys with the prefix that the file lacks. Requires a prefix.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub prune: bool,
    /// Keys to leave out of the import, as base64 and separated by commas.
    pub exclude64: Option<String>,
    /// Prefix that all keys of the file must have.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
    /// Keys and folders to leave out of the comparison and the import, in the same form as `exclude64`. A name that ends with
    /// a slash covers that folder. While a name matches no key, it is an error to prune a whole folder.
    pub except64: Option<String>,
    /// Do not prune keys in which a name below the prefix starts with a dot, as the import of a directory skips those.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub keep_hidden: bool,
    /// Compare with the keys as they are when the import gets its turn, instead of those at `expected_revision`. Imports into
    /// one folder then replace each other instead of conflicting.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unattended: bool,
}

impl ImportQuery {
    /// Returns the query that applies a plan, given its revision and the keys of it to leave out.
    #[must_use]
    pub fn applying(self, expected_revision: i64, excluded: &[ByteString]) -> Self {
        Self {
            expected_revision: Some(expected_revision),
            exclude64: Self::list(excluded),
            ..self
        }
    }

    /// Encodes keys for `exclude64` or `except64`.
    #[must_use]
    pub fn list(keys: &[ByteString]) -> Option<String> {
        let keys = keys.iter().map(|key| base64::encode_url(&key.bytes()));
        keys.reduce(|list, key| format!("{list},{key}"))
    }
}

/// Parameters of [`GetKey`](crate::endpoints::GetKey) and [`DownloadValue`](crate::endpoints::DownloadValue).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct ValueQuery {
    /// The key.
    pub key: Option<String>,
    /// `key` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub key64: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[cfg_attr(feature = "openapi", param(minimum = 0))]
    pub revision: Option<i64>,
    /// Whether to return the value even if it is masked. This is recorded in the audit log.
    #[serde(default)]
    pub reveal: bool,
}

/// Parameters of [`GetKeyHistory`](crate::endpoints::GetKeyHistory).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct KeyQuery {
    /// The key.
    pub key: Option<String>,
    /// `key` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub key64: Option<String>,
    /// Maximum number of changes. The default is 500.
    #[cfg_attr(feature = "openapi", param(minimum = 1, maximum = 500))]
    pub limit: Option<i64>,
    /// Lists only the changes before this revision: `next` from the previous page. For root, they continue in the backups.
    pub before: Option<i64>,
}

/// Parameters of [`GetStorageUsage`](crate::endpoints::GetStorageUsage).
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::IntoParams), into_params(parameter_in = Query))]
#[serde(deny_unknown_fields)]
pub struct PrefixQuery {
    /// Key prefix. Defaults to all keys.
    pub prefix: Option<String>,
    /// `prefix` as base64.
    #[cfg_attr(feature = "openapi", param(format = Byte))]
    pub prefix64: Option<String>,
}
