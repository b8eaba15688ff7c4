//! Validation of the query parameters of the key routes. Errors name the invalid parameter.

use std::ops::RangeInclusive;

use kvorum_admin_api::queries::{
    AccessQuery, ChangeCheckQuery, ChangeQuery, ChangesQuery, ExportQuery, FileFormat, ImportQuery,
    KeyQuery, KeysQuery, PrefixQuery, SearchQuery, ValueQuery,
};
use kvorum_admin_api::{KeyMask, base64};
use kvorum_core::mvcc::prefix_listing::PrefixListingRequest;
use kvorum_keys::inspect::changes::ChangesRequest;
use kvorum_keys::inspect::key_search::KeySearchRequest;
use kvorum_keys::plan::ImportRequest;
use kvorum_keys::store::input::not_empty;
use kvorum_keys::store::input::positive_revision;
use kvorum_keys::store::key_range::KeyInterval;
use kvorum_keys::values::{HEAD_BYTES, PREVIEW_BYTES};
use kvorum_member::AdminError;

/// Maximum number of entries per page.
pub(crate) const LIMIT_MAX: usize = 1000;
const LIMIT_DEFAULT: usize = 100;
const ENTRIES_DEFAULT: usize = 50;
/// Maximum number of changes in the history of a key.
const CHANGES_MAX: usize = 500;
/// Maximum number of matches per search page.
const MATCHES_MAX: usize = 100;
/// Maximum length of a search text, in characters.
const TEXT_CHARS_MAX: usize = 1024;
/// Maximum number of entries to skip before a page. Larger than the distance between two marks in the outline of a
/// million entries.
const SKIP_MAX: usize = 1_000_000;

/// Query whose parameters depend on each other, or have a range.
pub(crate) trait Validate {
    /// The decoded parameters.
    type Valid;

    fn validate(self) -> Result<Self::Valid, AdminError>;
}

impl Validate for ExportQuery {
    type Valid = (PrefixListingRequest, FileFormat);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let keys = KeysQuery {
            prefix: self.prefix,
            prefix64: self.prefix64,
            revision: self.revision,
            ..KeysQuery::default()
        };
        Ok((keys.validate()?, self.format.unwrap_or_default()))
    }
}

impl Validate for KeysQuery {
    type Valid = PrefixListingRequest;

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let prefix = prefix(self.prefix, self.prefix64)?;
        Ok(PrefixListingRequest {
            delimiter: self.delimiter.unwrap_or_default().into_bytes(),
            from: cursor(self.cursor, &prefix)?,
            prefix,
            skip: number("skip", self.skip, 0, 0..=SKIP_MAX)?,
            limit: number("limit", self.limit, LIMIT_DEFAULT, 1..=LIMIT_MAX)?,
            revision: revision(self.revision)?,
        })
    }
}

impl Validate for KeyQuery {
    /// The key, and the maximum number of changes.
    type Valid = (Vec<u8>, usize);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let limit = number("limit", self.limit, CHANGES_MAX, 1..=CHANGES_MAX)?;
        Ok((required_key(self.key, self.key64)?, limit))
    }
}

impl Validate for ValueQuery {
    /// The key, the revision, and whether to reveal a masked value.
    type Valid = (Vec<u8>, i64, bool);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let key = required_key(self.key, self.key64)?;
        Ok((key, revision(self.revision)?, self.reveal))
    }
}

impl Validate for ChangesQuery {
    type Valid = ChangesRequest;

    fn validate(self) -> Result<Self::Valid, AdminError> {
        Ok(ChangesRequest {
            prefix: prefix(self.prefix, self.prefix64)?,
            author: self.author,
            before: positive_revision("before", self.before.unwrap_or(i64::MAX))?,
            limit: number("limit", self.limit, ENTRIES_DEFAULT, 1..=LIMIT_MAX)?,
        })
    }
}

impl Validate for ChangeQuery {
    /// The prefix, and the last revision of the entry.
    type Valid = (Vec<u8>, i64);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let revision = positive_revision("revision", self.revision)?;
        Ok((prefix(self.prefix, self.prefix64)?, revision))
    }
}

impl Validate for ChangeCheckQuery {
    /// The prefix, and the revision that the client has seen.
    type Valid = (Vec<u8>, i64);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let after = positive_revision("after", self.after)?;
        Ok((prefix(self.prefix, self.prefix64)?, after))
    }
}

impl Validate for AccessQuery {
    /// The name of the user and the keys.
    type Valid = (String, KeyInterval);

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let key = text_or_base64("key", self.key, self.key64)?;
        let keys = match (key, self.prefix.is_some() || self.prefix64.is_some()) {
            (Some(_), true) => {
                return Err(AdminError::unprocessable(
                    "key and prefix are mutually exclusive",
                ));
            }
            (Some(key), false) => KeyInterval::key(not_empty(key)?),
            (None, _) => KeyInterval::prefix(&prefix(self.prefix, self.prefix64)?),
        };
        Ok((self.user, keys))
    }
}

impl Validate for PrefixQuery {
    type Valid = Vec<u8>;

    fn validate(self) -> Result<Self::Valid, AdminError> {
        prefix(self.prefix, self.prefix64)
    }
}

impl Validate for SearchQuery {
    type Valid = KeySearchRequest;

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let length = self.text.chars().count();
        if !(1..=TEXT_CHARS_MAX).contains(&length) {
            return Err(AdminError::invalid(format!(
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
            // The handler sets the effective one.
            mask: KeyMask::default(),
            revision: revision(self.revision)?,
        })
    }
}

impl Validate for ImportQuery {
    type Valid = ImportRequest;

    fn validate(self) -> Result<Self::Valid, AdminError> {
        let keys = |name: &str, list: Option<String>| {
            let keys = list.iter().flat_map(|list| list.split(','));
            keys.map(base64::decode)
                .collect::<Option<_>>()
                .ok_or_else(|| {
                    AdminError::unprocessable(format!(
                        "{name} must be keys as base64, separated by commas"
                    ))
                })
        };

        Ok(ImportRequest {
            prefix: prefix(self.prefix, self.prefix64)?,
            expected_revision: self.expected_revision,
            prune: self.prune,
            keep_hidden: self.keep_hidden,
            is_unattended: self.unattended,
            except: keys("except64", self.except64)?,
            deselected: keys("exclude64", self.exclude64)?,
        })
    }
}

fn required_key(text: Option<String>, encoded: Option<String>) -> Result<Vec<u8>, AdminError> {
    let key = text_or_base64("key", text, encoded)?
        .ok_or_else(|| AdminError::unprocessable("key is missing"))?;
    not_empty(key)
}

/// Returns the prefix; empty if it is missing.
fn prefix(text: Option<String>, encoded: Option<String>) -> Result<Vec<u8>, AdminError> {
    Ok(text_or_base64("prefix", text, encoded)?.unwrap_or_default())
}

/// Decodes a parameter that is given either as text (`name`) or as base64 (`name64`).
fn text_or_base64(
    name: &str,
    text: Option<String>,
    encoded: Option<String>,
) -> Result<Option<Vec<u8>>, AdminError> {
    match (text, encoded) {
        (Some(_), Some(_)) => Err(AdminError::unprocessable(format!(
            "{name} and {name}64 are mutually exclusive"
        ))),
        (Some(text), None) => Ok(Some(text.into_bytes())),
        (None, Some(encoded)) => bytes(&format!("{name}64"), &encoded).map(Some),
        (None, None) => Ok(None),
    }
}

/// Returns the start of a page; empty for the first one.
fn cursor(encoded: Option<String>, prefix: &[u8]) -> Result<Vec<u8>, AdminError> {
    let from = encoded.map_or(Ok(Vec::new()), |encoded| bytes("cursor", &encoded))?;
    if from.is_empty() || from.starts_with(prefix) {
        Ok(from)
    } else {
        Err(AdminError::unprocessable(
            "cursor belongs to another prefix; start at the first page",
        ))
    }
}

fn bytes(name: &str, encoded: &str) -> Result<Vec<u8>, AdminError> {
    base64::decode(encoded)
        .ok_or_else(|| AdminError::invalid(format!("{name} is not base64: {encoded:?}")))
}

fn number(
    name: &str,
    given: Option<i64>,
    default: usize,
    allowed: RangeInclusive<usize>,
) -> Result<usize, AdminError> {
    let Some(given) = given else {
        return Ok(default);
    };
    let number = usize::try_from(given)
        .ok()
        .filter(|number| allowed.contains(number));
    number.ok_or_else(|| {
        let (min, max) = allowed.into_inner();
        AdminError::invalid(format!(
            "invalid {name} {given}: must be a number from {min} to {max}"
        ))
    })
}

fn revision(given: Option<i64>) -> Result<i64, AdminError> {
    match given.unwrap_or_default() {
        revision @ 0.. => Ok(revision),
        revision => Err(AdminError::invalid(format!(
            "invalid revision {revision}: must be a positive number, or 0 for the latest"
        ))),
    }
}
