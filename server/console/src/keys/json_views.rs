//! Converts store results to API types. Large values are truncated.

use kvorum_console_api::{
    ByteString, ChangeKind, CommonPrefix, KeyDetail, KeyHistory, KeyListing, KeyOutline,
    KeySearchPage, KeySummary, KeyVersion, base64,
};
use kvorum_core::mvcc::listing_outline::ListingOutline;
use kvorum_member::key_search::KeySearchResult;
use kvorum_member::prefix_listing::{self, KeyListingEntry};
use kvorum_proto::mvccpb::KeyValue;

use crate::keys::value_text;
use crate::store::keys::{KeyAt, KeyRevisions, PREVIEW_BYTES};

/// Value size limit in the detail view of a key, in bytes.
const VALUE_BYTES: usize = 256 * 1024;
/// Value size limit in a key's history, in bytes. Enough to compare two versions.
const HISTORY_BYTES: usize = 1024;

pub(crate) fn listing(prefix: &[u8], page: prefix_listing::KeyListing) -> KeyListing {
    let mut listing = KeyListing {
        prefix: ByteString::new(prefix),
        revision: page.revision,
        current_revision: page.current_revision,
        count: page.count,
        count_capped: page.count_capped,
        next_cursor: page.next.as_deref().map(base64::encode_url),
        ..KeyListing::default()
    };

    for entry in page.entries {
        match entry {
            KeyListingEntry::CommonPrefix {
                prefix,
                count,
                count_capped,
            } => {
                listing.folders.push(CommonPrefix {
                    prefix: ByteString::new(&prefix),
                    count,
                    count_capped,
                });
            }
            KeyListingEntry::Key { pair, value_bytes } => {
                listing
                    .keys
                    .push(summary(&pair, value_bytes, PREVIEW_BYTES))
            }
        }
    }

    listing
}

/// Returns the view of a key, or `None` if it does not exist at that revision.
pub(crate) fn view(at: KeyAt) -> Option<KeyDetail> {
    let kv = at.found?;
    Some(KeyDetail {
        revision: at.revision,
        current_revision: at.current_revision,
        row: summary(&kv, kv.value.len(), PREVIEW_BYTES),
        value: ByteString::new(truncate_utf8(&kv.value, VALUE_BYTES)),
        is_value_truncated: kv.value.len() > VALUE_BYTES,
        yaml: value_text::to_yaml(&kv.value),
    })
}

pub(crate) fn history(key: &[u8], revisions: KeyRevisions) -> KeyHistory {
    let version = |((revision, found), unix_s): ((i64, Option<KeyValue>), _)| KeyVersion {
        revision,
        unix_s,
        change: match found {
            Some(kv) => ChangeKind::Put {
                row: summary(&kv, kv.value.len(), HISTORY_BYTES),
            },
            None => ChangeKind::Delete,
        },
    };
    KeyHistory {
        key: ByteString::new(key),
        versions: revisions
            .changes
            .into_iter()
            .zip(revisions.times)
            .map(version)
            .collect(),
        compact_revision: revisions.compact_revision,
        current_revision: revisions.current_revision,
        is_truncated: revisions.is_truncated,
    }
}

pub(crate) fn matches(page: KeySearchResult, total: Option<u64>) -> KeySearchPage {
    let rows = page
        .matches
        .iter()
        .map(|found| summary(&found.pair, found.value_bytes, PREVIEW_BYTES));
    KeySearchPage {
        revision: page.revision,
        matches: rows.collect(),
        searched: page.searched,
        total,
        next_cursor: page.next.as_deref().map(base64::encode_url),
    }
}

pub(crate) fn outline(outline: ListingOutline, has_kubernetes: bool) -> KeyOutline {
    let line = |key: Option<Vec<u8>>| key.as_deref().map(ByteString::new);
    let marks = outline.marks.iter().map(|key| base64::encode_url(key));
    KeyOutline {
        revision: outline.revision,
        lines: outline.entries,
        leased: outline.leased,
        marks: marks.collect(),
        distance: outline.distance,
        first: line(outline.first),
        last: line(outline.last),
        has_kubernetes,
    }
}

/// Summarizes a key. `value_bytes` is the full size of the value, which `kv` may hold only part of.
fn summary(kv: &KeyValue, value_bytes: usize, preview_bytes: usize) -> KeySummary {
    KeySummary {
        key: ByteString::new(&kv.key),
        preview: ByteString::new(truncate_utf8(&kv.value, preview_bytes)),
        value_bytes: value_bytes as u64,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: if kv.lease == 0 {
            String::new()
        } else {
            format!("{:016x}", kv.lease)
        },
    }
}

/// Returns at most the first `limit` bytes, without splitting a UTF-8 character.
pub(crate) fn truncate_utf8(bytes: &[u8], limit: usize) -> &[u8] {
    let Some(head) = bytes.get(..limit) else {
        return bytes;
    };
    match std::str::from_utf8(head) {
        // An error without a length means that the input ends inside a character.
        Err(error) if error.error_len().is_none() => &head[..error.valid_up_to()],
        _ => head,
    }
}

/// Maximum length of a key in the audit log, in characters.
const RECORDED_CHARS: usize = 200;

/// Quotes and escapes a key or name for the audit log.
pub(crate) fn quote(key: &[u8]) -> String {
    let escaped = match std::str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => key.escape_ascii().to_string(),
    };
    escaped.chars().take(RECORDED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::truncate_utf8;

    #[test]
    fn truncates_at_character_boundary() {
        let text = "aé".as_bytes();
        assert_eq!(truncate_utf8(text, 2), b"a");
        assert_eq!(truncate_utf8(text, 3), text);
        assert_eq!(truncate_utf8(text, 99), text);
    }

    #[test]
    fn truncates_binary_data_at_limit() {
        assert_eq!(truncate_utf8(&[0xff, 0xfe, 0xfd], 2), [0xff, 0xfe]);
    }
}
