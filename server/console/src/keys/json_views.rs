//! Conversion of the store's records to JSON. The size is limited: only the start of a large value is included.

use kvorum_console_api::{
    ByteString, ChangeKind, CommonPrefix, KeyDetail, KeyHistory, KeyListing, KeyOutline,
    KeySearchPage, KeySummary, KeyVersion, base64,
};
use kvorum_core::mvcc::listing_outline::ListingOutline;

use crate::keys::value_text;
use crate::store::access::{
    KeyAt, KeyRevisions, KeyValue, ListRequest, ListingEntry, ListingPage, SearchPage,
};

/// Bytes of a value in an entry of a listing or history.
pub(crate) const PREVIEW_BYTES: usize = 120;
/// Bytes of a value in the view of one key.
const VALUE_BYTES: usize = 256 * 1024;
/// Bytes of a value in a history, enough to compare two versions.
const HISTORY_BYTES: usize = 1024;

pub(crate) fn listing(request: &ListRequest, page: ListingPage) -> KeyListing {
    let mut listing = KeyListing {
        prefix: ByteString::new(&request.prefix),
        revision: page.revision,
        current_revision: page.current_revision,
        count: page.count,
        count_capped: page.count_capped,
        next_cursor: page.next.as_deref().map(base64::encode_url),
        ..KeyListing::default()
    };

    for entry in page.entries {
        match entry {
            ListingEntry::Folder {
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
            ListingEntry::Key(kv) => listing.keys.push(row(&kv, PREVIEW_BYTES)),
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
        row: row(&kv, PREVIEW_BYTES),
        value: ByteString::new(beginning(&kv.value, VALUE_BYTES)),
        value_cut: kv.value.len() > VALUE_BYTES,
        yaml: value_text::readable(&kv.value),
    })
}

pub(crate) fn history(key: &[u8], past: KeyRevisions) -> KeyHistory {
    let version = |((revision, found), unix_s): ((i64, Option<KeyValue>), _)| KeyVersion {
        revision,
        unix_s,
        change: match found {
            Some(kv) => ChangeKind::Put {
                row: row(&kv, HISTORY_BYTES),
            },
            None => ChangeKind::Delete,
        },
    };
    KeyHistory {
        key: ByteString::new(key),
        versions: past
            .changes
            .into_iter()
            .zip(past.times)
            .map(version)
            .collect(),
        compact_revision: past.compact_revision,
        current_revision: past.current_revision,
        cut: past.cut,
    }
}

pub(crate) fn matches(page: SearchPage, total: Option<u64>) -> KeySearchPage {
    let rows = page.matches.iter().map(|kv| row(kv, PREVIEW_BYTES));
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

fn row(kv: &KeyValue, preview_bytes: usize) -> KeySummary {
    KeySummary {
        key: ByteString::new(&kv.key),
        preview: ByteString::new(beginning(&kv.value, preview_bytes)),
        value_bytes: kv.value_bytes,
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
pub(crate) fn beginning(bytes: &[u8], limit: usize) -> &[u8] {
    let Some(cut) = bytes.get(..limit) else {
        return bytes;
    };
    match std::str::from_utf8(cut) {
        // An error without a length means that a character was cut at the end.
        Err(error) if error.error_len().is_none() => &cut[..error.valid_up_to()],
        _ => cut,
    }
}

/// Characters of a key in the audit log.
const RECORDED_CHARS: usize = 200;

/// Formats a key for the audit log; different keys look different.
pub(crate) fn readable(key: &[u8]) -> String {
    let whole = match std::str::from_utf8(key) {
        Ok(text) => format!("{text:?}"),
        Err(_) => key.escape_ascii().to_string(),
    };
    whole.chars().take(RECORDED_CHARS).collect()
}

#[cfg(test)]
mod tests {
    use super::beginning;

    #[test]
    fn a_cut_never_splits_a_character() {
        let text = "aé".as_bytes();
        assert_eq!(beginning(text, 2), b"a");
        assert_eq!(beginning(text, 3), text);
        assert_eq!(beginning(text, 99), text);
    }

    #[test]
    fn bytes_that_are_no_text_are_cut_anywhere() {
        assert_eq!(beginning(&[0xff, 0xfe, 0xfd], 2), [0xff, 0xfe]);
    }
}
