//! Validation of the key routes' parameters. An error names the invalid one.

use std::ops::RangeInclusive;

use kvorum_console_api::base64;
use serde::Deserialize;

use crate::error::ApiError;
use crate::store::access::{ListRequest, SearchRequest, WatchedRange};

/// Maximum number of entries per page.
pub(crate) const LIMIT_MAX: usize = 1000;
const LIMIT_DEFAULT: usize = 100;
/// Longest text that is searched, characters.
const TEXT_CHARS_MAX: usize = 1024;
/// Maximum number of lines to leave out before a page; larger than the distance of two marks in an outline of a
/// million lines.
const SKIP_MAX: usize = 1_000_000;

/// Parameters of `/admin/v1/keys`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeysQuery {
    /// Prefix of the keys. Without it, all keys are meant.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
    /// Text that ends the name of a folder, such as `/`. Without it, there are no folders.
    delimiter: Option<String>,
    /// Start of the page: `next_cursor` of the page before, or any key as base64.
    #[param(format = Byte)]
    cursor: Option<String>,
    /// Number of entries to leave out before the page.
    #[param(value_type = Option<i64>, minimum = 0, maximum = 1_000_000)]
    skip: Option<String>,
    /// Maximum number of entries, 100 without it.
    #[param(value_type = Option<i64>, minimum = 1, maximum = 1000)]
    limit: Option<String>,
    /// Revision to read at; 0 for the newest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/watches/tail`: a key or a prefix.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct TailQuery {
    /// The only key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Prefix of the keys. Without it and a key, all keys are meant.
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
    /// The only key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Prefix of the keys. Without it and a key, all keys are meant.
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
    /// Searches values, too.
    #[serde(default)]
    values: bool,
    /// Prefix of the searched keys.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
    /// `next_cursor` of the part before.
    #[param(format = Byte)]
    cursor: Option<String>,
    /// Revision to read at; 0 for the newest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/keys/import`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct ImportQuery {
    /// Revision of the comparison that the author has read; without it, the file is only compared.
    #[param(value_type = Option<i64>, minimum = 0)]
    seen_revision: Option<String>,
    /// Prefix that all keys of the file must have.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

/// Parameters of `/admin/v1/key` and `/admin/v1/key/history`.
#[derive(Debug, Default, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyQuery {
    /// The key.
    key: Option<String>,
    /// `key` as base64.
    #[param(format = Byte)]
    key64: Option<String>,
    /// Revision to read at; 0 for the newest.
    #[param(value_type = Option<i64>, minimum = 0)]
    revision: Option<String>,
}

/// Parameters of `/admin/v1/disk/prefixes`.
#[derive(Debug, Deserialize, utoipa::IntoParams)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
pub(crate) struct PrefixQuery {
    /// Prefix of the keys. Without it, all keys are meant.
    prefix: Option<String>,
    /// `prefix` as base64.
    #[param(format = Byte)]
    prefix64: Option<String>,
}

impl KeysQuery {
    pub(crate) fn parse(self) -> Result<ListRequest, ApiError> {
        let prefix = prefix(self.prefix, self.prefix64)?;
        Ok(ListRequest {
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

impl TailQuery {
    pub(crate) fn parse(self) -> Result<WatchedRange, ApiError> {
        let key = text_or_base64("key", self.key, self.key64)?;
        match (key, self.prefix.is_some() || self.prefix64.is_some()) {
            (Some(_), true) => Err(ApiError::unprocessable(
                "key and prefix exclude each other; send one",
            )),
            (Some(key), false) => Ok(WatchedRange::key(not_empty(key)?)),
            (None, _) => Ok(WatchedRange::prefix(&prefix(self.prefix, self.prefix64)?)),
        }
    }
}

impl AccessQuery {
    /// Returns the name of the user and the keys.
    pub(crate) fn parse(self) -> Result<(String, WatchedRange), ApiError> {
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
    pub(crate) fn parse(self) -> Result<SearchRequest, ApiError> {
        let length = self.text.chars().count();
        if !(1..=TEXT_CHARS_MAX).contains(&length) {
            return Err(ApiError::invalid(format!(
                "text has {length} characters; it must have 1 to {TEXT_CHARS_MAX}"
            )));
        }

        let prefix = prefix(self.prefix, self.prefix64)?;
        Ok(SearchRequest {
            text: self.text.into_bytes(),
            in_values: self.values,
            from: cursor(self.cursor, &prefix)?,
            prefix,
            revision: revision(self.revision.as_deref())?,
        })
    }
}

impl ImportQuery {
    /// Returns the revision of the comparison, if there was one, and the prefix of all keys.
    pub(crate) fn parse(self) -> Result<(Option<i64>, Vec<u8>), ApiError> {
        let seen = self.seen_revision.as_deref();
        let seen = seen.map(|text| revision(Some(text))).transpose()?;
        Ok((seen, prefix(self.prefix, self.prefix64)?))
    }
}

/// Returns the key if it is one.
///
/// # Errors
/// Returns an error if it is empty, which no key is.
pub(crate) fn not_empty(key: Vec<u8>) -> Result<Vec<u8>, ApiError> {
    if key.is_empty() {
        Err(ApiError::unprocessable(
            "key is empty; a key has at least one byte",
        ))
    } else {
        Ok(key)
    }
}

/// Returns the prefix; empty if it is missing.
fn prefix(text: Option<String>, coded: Option<String>) -> Result<Vec<u8>, ApiError> {
    Ok(text_or_base64("prefix", text, coded)?.unwrap_or_default())
}

/// Returns the bytes of a parameter that has a second form for binary data, with `64` after its name.
fn text_or_base64(
    name: &str,
    text: Option<String>,
    coded: Option<String>,
) -> Result<Option<Vec<u8>>, ApiError> {
    match (text, coded) {
        (Some(_), Some(_)) => Err(ApiError::unprocessable(format!(
            "{name} and {name}64 exclude each other; send one"
        ))),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(coded)) => bytes(&format!("{name}64"), &coded).map(Some),
        (None, None) => Ok(None),
    }
}

/// Returns the start of a page; empty for the first one.
fn cursor(coded: Option<String>, prefix: &[u8]) -> Result<Vec<u8>, ApiError> {
    let from = coded.map_or(Ok(Vec::new()), |coded| bytes("cursor", &coded))?;
    if from.is_empty() || from.starts_with(prefix) {
        Ok(from)
    } else {
        Err(ApiError::unprocessable(
            "cursor belongs to another prefix; start at the first page",
        ))
    }
}

fn bytes(name: &str, coded: &str) -> Result<Vec<u8>, ApiError> {
    base64::decode(coded)
        .ok_or_else(|| ApiError::invalid(format!("{name} is not base64: {coded:?}")))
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
        let (least, most) = allowed.into_inner();
        ApiError::invalid(format!(
            "{name} is {text:?}; it must be a number from {least} to {most}"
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
                "revision is {text:?}; it must be a number from 0, 0 meaning newest"
            ))
        })
}
