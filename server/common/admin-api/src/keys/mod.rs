//! Responses of the key browser: listings, single keys and their history.

pub mod changes;
pub mod display;
pub mod kubernetes;
pub(crate) mod mask;
pub mod past;
pub mod plan;

use kvorum_types::LeaseId;
use serde::{Deserialize, Serialize};

use crate::ByteString;
use past::PastSearch;

/// One page of a key listing. All of it was read at the same revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyListing {
    /// Prefix of all listed keys.
    pub prefix: ByteString,
    /// Revision of the listing. Send it with the request for the next page.
    pub revision: i64,
    /// Latest revision of the store at the time of the request.
    pub current_revision: i64,
    /// Number of keys under the prefix at that revision, including those in folders.
    pub count: u64,
    /// Common prefixes (folders) on this page, in key order. Empty without a delimiter.
    pub folders: Vec<CommonPrefix>,
    /// Keys on this page, in key order.
    pub keys: Vec<KeySummary>,
    /// Cursor of the next page; `None` on the last page. URL-safe base64, to be sent back unchanged.
    pub next_cursor: Option<String>,
}

/// Common prefix of several keys, up to and including the next delimiter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct CommonPrefix {
    /// The prefix, with the delimiter.
    pub prefix: ByteString,
    /// Number of keys with this prefix.
    pub count: u64,
}

/// Key in a listing.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeySummary {
    /// The key.
    pub key: ByteString,
    /// Start of the value; empty if it is masked.
    pub preview: ByteString,
    /// True if the value is withheld because the key is masked.
    pub is_masked: bool,
    /// Kind and name of a Kubernetes object. In a history, the fields that changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub decoded: Option<String>,
    /// Size of the value, in bytes.
    pub value_bytes: u64,
    /// Revision at which the key was created.
    pub create_revision: i64,
    /// Revision of the last change.
    pub mod_revision: i64,
    /// Number of changes since the creation, starting at 1.
    pub version: i64,
    /// ID of the attached lease; `None` if there is none.
    pub lease: Option<LeaseId>,
    /// Time of the last change in Unix milliseconds; `None` if it is unknown. A history has it in the version instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unix_ms: Option<u64>,
    /// Who made the last change; `None` if it was imported. A history has it in the version instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<ChangeAuthor>,
}

/// Single key at one revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyDetail {
    /// Revision at which the key was read.
    pub revision: i64,
    /// Latest revision of the store at the time of the request.
    pub current_revision: i64,
    /// Metadata and the start of the value.
    pub summary: KeySummary,
    /// The value, or its start if `is_value_truncated` is true. Empty if `summary.is_masked` is true.
    pub value: ByteString,
    /// True if the value was truncated.
    pub is_value_truncated: bool,
    /// The value as YAML, if it is JSON or an object that Kubernetes has stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub yaml: Option<String>,
    /// True if the key is masked, and its value was revealed on request.
    pub is_revealed: bool,
}

/// One page of search results. All pages are read at the same revision.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeySearchPage {
    /// Revision of the search. Send it with the request for the next page.
    pub revision: i64,
    /// Matches in key order. A preview shows the start of the value, or the part around the match.
    pub matches: Vec<KeySummary>,
    /// Number of keys searched for this page.
    pub searched: u64,
    /// Total number of keys to search; set on the first page only.
    pub total: Option<u64>,
    /// Cursor of the next page; `None` once all keys have been searched.
    pub next_cursor: Option<String>,
}

/// Outline of a listing: its size, and evenly spaced cursors for seeking.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyOutline {
    /// Revision at which the keys were counted.
    pub revision: i64,
    /// Exact number of lines: folders, and keys outside of them. Without a delimiter, the number of keys.
    pub lines: u64,
    /// Number of keys with a lease among the lines.
    pub leased: u64,
    /// First line.
    pub first: Option<ByteString>,
    /// Last line.
    pub last: Option<ByteString>,
    /// Cursors of the lines 0, `lines_per_cursor`, 2 × `lines_per_cursor` and so on.
    pub cursors: Vec<String>,
    /// Number of lines from one cursor to the next.
    pub lines_per_cursor: u64,
    /// True if kube-apiserver owns some of the keys.
    pub has_kubernetes: bool,
}

/// Request to put a key. Rejected if the key was modified since it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct PutKeyRequest {
    /// The key.
    pub key: ByteString,
    /// The new value.
    pub value: ByteString,
    /// Expected modification revision; 0 if the key must not exist yet.
    #[cfg_attr(feature = "openapi", schema(minimum = 0))]
    pub expected_revision: i64,
    /// ID of the lease to attach, or 0 for none. By default, the key keeps its lease.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lease: Option<LeaseId>,
    /// Must be true to replace a masked value, so that a client cannot write back the empty value that it has read.
    #[serde(default)]
    pub replace_masked: bool,
}

/// Request to delete a key. Rejected if the key was modified since it was read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(deny_unknown_fields)]
pub struct DeleteKeyRequest {
    /// The key.
    pub key: ByteString,
    /// Expected modification revision.
    #[cfg_attr(feature = "openapi", schema(minimum = 1))]
    pub expected_revision: i64,
}

/// Result of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyChangeResponse {
    /// Revision of the change.
    pub revision: i64,
}

/// Revision with the time of its write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct RevisionTime {
    /// The revision.
    pub revision: i64,
    /// Time of the write in Unix seconds, or `None` if it was not recorded.
    pub unix_s: Option<u64>,
}

/// Retained changes of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyHistory {
    /// The key.
    pub key: ByteString,
    /// Changes, newest first.
    pub versions: Vec<KeyVersion>,
    /// Compact revision, up to which older changes may be missing; −1 if the store was never compacted.
    pub compact_revision: i64,
    /// Latest revision of the store at the time of the request.
    pub current_revision: i64,
    /// True if more retained changes exist than were sent.
    pub is_truncated: bool,
    /// `before` for the next page, which may repeat the last change of this one; `None` if there is none.
    #[serde(default)]
    pub next: Option<i64>,
    /// How far the search has come.
    #[serde(default)]
    pub past: PastSearch,
}

impl KeyHistory {
    /// Appends the next page. It knows more about a change that it repeats, because it also has the one before.
    pub fn append(&mut self, older: Self) {
        if let Some(newest) = older.versions.first() {
            self.versions
                .retain(|version| version.revision > newest.revision);
        }
        self.versions.extend(older.versions);
        self.is_truncated = older.is_truncated;
        self.next = older.next;
        self.past.append(older.past);
    }
}

/// Change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct KeyVersion {
    /// Revision of the change.
    pub revision: i64,
    /// Time of the change in Unix milliseconds, or `None` if it was imported or no member's clock was set.
    pub unix_ms: Option<u64>,
    /// Who made the change.
    pub author: ChangeAuthor,
    /// Type of the change.
    pub change: ChangeKind,
    /// For an update of an unmasked key, its first difference from the previous value, in one line for a person.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub difference: Option<String>,
}

/// Origin of a change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChangeAuthor {
    /// A client wrote or deleted the key.
    Client {
        /// User of the request; `None` without authentication.
        user: Option<String>,
    },
    /// An administrator on a member's host, or the member itself, wrote or deleted the key.
    Local,
    /// A client revoked the key's lease.
    LeaseRevoked {
        /// User of the request; `None` without authentication.
        user: Option<String>,
    },
    /// The key's lease expired.
    LeaseExpired,
    /// The change was imported from etcd, which records no users.
    NotRecorded,
}

impl ChangeAuthor {
    /// Returns the user's name, or what happened instead.
    #[must_use]
    pub fn name(&self) -> &str {
        match self {
            Self::Client { user } | Self::LeaseRevoked { user } => {
                user.as_deref().unwrap_or("anonymous")
            }
            Self::Local => "local",
            Self::LeaseExpired => "lease expired",
            Self::NotRecorded => "imported",
        }
    }
}

impl std::fmt::Display for ChangeAuthor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Client { user: Some(user) } => f.write_str(user),
            Self::Client { user: None } => f.write_str("(anonymous)"),
            Self::LeaseRevoked { user: Some(user) } => write!(f, "{user} (lease revoked)"),
            Self::LeaseRevoked { user: None } => f.write_str("(lease revoked)"),
            Self::Local => f.write_str("(local)"),
            Self::LeaseExpired => f.write_str("(lease expired)"),
            Self::NotRecorded => f.write_str("(imported; not recorded)"),
        }
    }
}

/// Type of a change, with its data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
#[cfg_attr(
    target_pointer_width = "64",
    expect(clippy::large_enum_variant, reason = "nearly all changes are puts")
)]
pub enum ChangeKind {
    /// Put.
    Put {
        /// Metadata and the start of the value.
        summary: KeySummary,
    },
    /// Delete (tombstone).
    Delete,
}
