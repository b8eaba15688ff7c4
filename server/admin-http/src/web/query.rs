//! Query parameters of the key routes, and their validation. Errors name the invalid parameter.

use std::ops::RangeInclusive;

use kvorum_admin_api::{KeyMask, base64};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_member::key_search::KeySearchRequest;
use serde::Deserialize;

use crate::error::ApiError;
use crate::store::key_range::KeyInterval;
use crate::store::keys::{HEAD_BYTES, PREVIEW_BYTES};

/// Maximum number of entries per page.
pub(crate) const LIMIT_MAX: usize = 1000;
const LIMIT_DEFAULT: usize = 100;
/// Maximum number of matches per search page.
const MATCHES_MAX: usize = 100;
/// Maximum length of a search text, in characters.
const TEXT_CHARS_MAX: usize = 1024;
/// Maximum number of entries to skip before a page. Larger than the distance between two marks in the outline of a
/// million entries.
const SKIP_MAX: usize = 1_000_000;

/// Parameters of `/admin/v1/keys`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeysQuery {
    /// Key prefix. Defaults to all keys.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
    /// Delimiter that groups keys into folders, such as `/`. By default, keys are not grouped.
    delimiter: Option<String>,
    /// Start of the page: `next_cursor` from the previous page, or any key as base64.
    #[param(format = Byte)]
    cursor: Option<String>,
    /// Number of entries to skip before the page.
    #[param(value_type = Option<i64>, minimum = 0, maximum = 1_000_000)]
    skip: Option<String>,
    /// Maximum number of entries. Defaults to 100.
    #[param(value_type = Option<i64>, minimum = 1, maximum = 1000)]
    limit: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/keys/export`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ExportQuery {
    /// Key prefix. Defaults to all keys.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
    /// Format of the file. Defaults to `jsonl`.
    #[param(inline)]
    format: Option<FileFormat>,
}

/// Format of an export.
#[derive(Clone, Copy, Debug, Default, Deserialize, utoipa::ToSchema)]
#[serde(rename_all = "snake_case")]
pub(crate) enum FileFormat {
    #[default]
    Jsonl,
    Yaml,
}

impl ExportQuery {
    pub(crate) fn parse(self) -> Result<(PrefixListingRequest, FileFormat), ApiError> {
        let keys = KeysQuery {
            prefix: self.prefix,
            prefix64: self.prefix64,
            revision: self.revision,
            ..KeysQuery::default()
        };
        Ok((keys.parse()?, self.format.unwrap_or_default()))
    }
}

/// Parameters of `/admin/v1/watches/tail`: a key or a prefix.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct TailQuery {
    /// A single key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Key prefix. Without a prefix or a key, all keys are selected.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

/// Parameters of `/admin/v1/users/access`: a user, and a key or a prefix.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct AccessQuery {
    /// Name of the user.
    user: String,
    /// A single key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Key prefix. Without a prefix or a key, all keys are selected.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

/// Parameters of `/admin/v1/keys/search`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct SearchQuery {
    /// Text to find. The case of ASCII letters is ignored.
    #[param(min_length = 1, max_length = 1024)]
    text: String,
    /// Whether to search values as well, except masked ones.
    #[serde(default)]
    values: bool,
    /// Prefix of the searched keys.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
    /// `next_cursor` from the previous page.
    #[param(format = Byte)]
    cursor: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/keys/import`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportQuery {
    /// Revision returned by a previous comparison. If omitted, the file is only compared.
    #[param(value_type = Option<i64>, minimum = 0)]
    expected_revision: Option<String>,
    /// Prefix that all keys of the file must have.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

/// Parameters of `/admin/v1/key` and `/admin/v1/key/value`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ValueQuery {
    /// The key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
    /// Whether to return the value even if it is masked. This is recorded in the audit log.
    #[serde(default)]
    reveal: bool,
}

/// Parameters of `/admin/v1/key/history`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyQuery {
    /// The key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Revision to read at; 0 for the latest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/disk/prefixes`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct PrefixQuery {
    /// Key prefix. Defaults to all keys.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

impl KeysQuery {
    pub(crate) fn parse(self) -> Result<PrefixListingRequest, ApiError> {
        let prefix = prefix(self.prefix, self.prefix64)?;
        Ok(PrefixListingRequest {
            delimiter: self.delimiter.unwrap_or_default().into_bytes(),
            from: cursor(self.cursor, &prefix)?,
            prefix,
            skip: number("skip", self.skip.as_deref(), 0, 0..=SKIP_MAX)?,
            limit: number("limit", self.limit.as_deref(), LIMIT_DEFAULT, 1..=LIMIT_MAX)?,
            revision: revision(self.revision.as_deref())?,
        })
    }
}

impl KeyQuery {
    pub(crate) fn parse(self) -> Result<(Vec<u8>, i64), ApiError> {
        let key = text_or_base64("key", self.key, self.key64)?;
        let key = key.ok_or_else(|| ApiError::unprocessable("key is missing"))?;
        Ok((not_empty(key)?, revision(self.revision.as_deref())?))
    }
}

impl ValueQuery {
    /// Returns the key, the revision, and whether to reveal a masked value.
    pub(crate) fn parse(self) -> Result<(Vec<u8>, i64, bool), ApiError> {
        let query = KeyQuery {
            key: self.key,
            key64: self.key64,
            revision: self.revision,
        };
        let (key, revision) = query.parse()?;
        Ok((key, revision, self.reveal))
    }
}

impl TailQuery {
    pub(crate) fn parse(self) -> Result<KeyInterval, ApiError> {
        let key = text_or_base64("key", self.key, self.key64)?;
        match (key, self.prefix.is_some() || self.prefix64.is_some()) {
            (Some(_), true) => Err(ApiError::unprocessable(
                "key and prefix are mutually exclusive",
            )),
            (Some(key), false) => Ok(KeyInterval::key(not_empty(key)?)),
            (None, _) => Ok(KeyInterval::prefix(&prefix(self.prefix, self.prefix64)?)),
        }
    }
}

impl AccessQuery {
    /// Returns the name of the user and the keys.
    pub(crate) fn parse(self) -> Result<(String, KeyInterval), ApiError> {
        let keys = TailQuery {
            key: self.key,
            key64: self.key64,
            prefix: self.prefix,
            prefix64: self.prefix64,
        };
        Ok((self.user, keys.parse()?))
    }
}

impl PrefixQuery {
    pub(crate) fn parse(self) -> Result<Vec<u8>, ApiError> {
        prefix(self.prefix, self.prefix64)
    }
}

impl SearchQuery {
    pub(crate) fn parse(self, mask: KeyMask) -> Result<KeySearchRequest, ApiError> {
        let length = self.text.chars().count();
        if !(1..=TEXT_CHARS_MAX).contains(&length) {
            return Err(ApiError::invalid(format!(
                "text has {length} characters; it must have 1 to {TEXT_CHARS_MAX}"
            )));
        }

        let prefix = prefix(self.prefix, self.prefix64)?;
        Ok(KeySearchRequest {
            text: self.text.into_bytes(),
            in_values: self.values,
            from: cursor(self.cursor, &prefix)?,
            prefix,
            limit: MATCHES_MAX,
            value_bytes: PREVIEW_BYTES,
            head_bytes: HEAD_BYTES,
            mask,
            revision: revision(self.revision.as_deref())?,
        })
    }
}

impl ImportQuery {
    /// Returns the revision of the comparison, if there was one, and the prefix of all keys.
    pub(crate) fn parse(self) -> Result<(Option<i64>, Vec<u8>), ApiError> {
        let seen = self.expected_revision.as_deref();
        let seen = seen.map(|text| revision(Some(text))).transpose()?;
        Ok((seen, prefix(self.prefix, self.prefix64)?))
    }
}

/// Rejects the empty key.
pub(crate) fn not_empty(key: Vec<u8>) -> Result<Vec<u8>, ApiError> {
    if key.is_empty() {
        Err(ApiError::unprocessable(
            "key is empty; a key must have at least one byte",
        ))
    } else {
        Ok(key)
    }
}

/// Returns the prefix; empty if it is missing.
fn prefix(text: Option<String>, encoded: Option<String>) -> Result<Vec<u8>, ApiError> {
    Ok(text_or_base64("prefix", text, encoded)?.unwrap_or_default())
}

/// Decodes a parameter that is given either as text (`name`) or as base64 (`name64`).
fn text_or_base64(
    name: &str,
    text: Option<String>,
    encoded: Option<String>,
) -> Result<Option<Vec<u8>>, ApiError> {
    match (text, encoded) {
        (Some(_), Some(_)) => Err(ApiError::unprocessable(format!(
            "{name} and {name}64 are mutually exclusive"
        ))),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(encoded)) => bytes(&format!("{name}64"), &encoded).map(Some),
        (None, None) => Ok(None),
    }
}

/// Returns the start of a page; empty for the first one.
fn cursor(encoded: Option<String>, prefix: &[u8]) -> Result<Vec<u8>, ApiError> {
    let from = encoded.map_or(Ok(Vec::new()), |encoded| bytes("cursor", &encoded))?;
    if from.is_empty() || from.starts_with(prefix) {
        Ok(from)
    } else {
        Err(ApiError::unprocessable(
            "cursor belongs to another prefix; start at the first page",
        ))
    }
}

fn bytes(name: &str, encoded: &str) -> Result<Vec<u8>, ApiError> {
    base64::decode(encoded)
        .ok_or_else(|| ApiError::invalid(format!("{name} is not base64: {encoded:?}")))
}

fn number(
    name: &str,
    text: Option<&str>,
    default: usize,
    allowed: RangeInclusive<usize>,
) -> Result<usize, ApiError> {
    let Some(text) = text else { return Ok(default) };
    let number = text.parse().ok().filter(|number| allowed.contains(number));
    number.ok_or_else(|| {
        let (min, max) = allowed.into_inner();
        ApiError::invalid(format!(
            "invalid {name} {text:?}: must be a number from {min} to {max}"
        ))
    })
}

fn revision(text: Option<&str>) -> Result<i64, ApiError> {
    let Some(text) = text else { return Ok(0) };
    text.parse()
        .ok()
        .filter(|revision| *revision >= 0)
        .ok_or_else(|| {
            ApiError::invalid(format!(
                "invalid revision {text:?}: must be a positive number, or 0 for the latest"
            ))
        })
}
