//! Converts store results to API types. Masked values are withheld, and large ones truncated.

use kvorum_admin::inspect::key_search::KeySearchResult;
use kvorum_admin::inspect::prefix_listing::KeyListingEntry;
use kvorum_admin::inspect::{prefix_listing, stamps};
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::store::{KeyAt, KeyRevisions, KeyStore, PREVIEW_BYTES};
use kvorum_admin::text::truncate_utf8;
use kvorum_admin_api::changes::{KeyDiff, ValuePreview};
use kvorum_admin_api::{
    ByteString, ChangeKind, CommonPrefix, KeyDetail, KeyHistory, KeyListing, KeyMask, KeyOutline,
    KeySearchPage, KeySummary, KeyVersion, LeaseId, base64,
};
use kvorum_core::mvcc::listing_outline::ListingOutline;
use kvorum_proto::mvccpb::KeyValue;

use crate::keys::value_text;

/// Value size limit in the detail view of a key, in bytes.
const VALUE_BYTES: usize = 256 * 1024;
/// Value size limit in a key's history, in bytes. Enough to compare two versions.
const HISTORY_BYTES: usize = 1024;
/// Size of the largest Kubernetes object that a diff has as YAML, in bytes.
const OBJECT_BYTES_MAX: usize = 32 * 1024;

pub(crate) fn listing(
    prefix: &[u8],
    page: prefix_listing::KeyListing,
    mask: &KeyMask,
) -> KeyListing {
    let mut listing = KeyListing {
        prefix: ByteString::new(prefix),
        revision: page.revision,
        current_revision: page.current_revision,
        count: page.count,
        next_cursor: page.next.as_deref().map(base64::encode_url),
        ..KeyListing::default()
    };

    for entry in page.entries {
        match entry {
            KeyListingEntry::CommonPrefix { prefix, count } => {
                listing.folders.push(CommonPrefix {
                    prefix: ByteString::new(&prefix),
                    count,
                });
            }
            KeyListingEntry::Key { pair, value_bytes } => {
                listing.keys.push(summary(&pair, value_bytes, mask))
            }
        }
    }

    listing
}

/// Returns the view of a key, or `None` if it does not exist at that revision. Set `is_revealed` only after
/// [`record_disclosure`](crate::keys::masking::record_disclosure).
pub(crate) fn view(at: KeyAt, mask: &KeyMask, is_revealed: bool) -> Option<KeyDetail> {
    let kv = at.found?;
    let is_masked = mask.is_masked(&kv.key) && !is_revealed;
    let value: &[u8] = if is_masked { &[] } else { &kv.value };

    Some(KeyDetail {
        revision: at.revision,
        current_revision: at.current_revision,
        summary: row(&kv, kv.value.len(), PREVIEW_BYTES, is_masked, || {
            value_text::describe(value)
        }),
        value: ByteString::new(truncate_utf8(value, VALUE_BYTES)),
        is_value_truncated: value.len() > VALUE_BYTES,
        yaml: value_text::to_yaml(value),
        is_revealed,
    })
}

/// Returns the history of a key. Decodes and compares Kubernetes objects, which can take long.
pub(crate) fn history(key: &[u8], revisions: &KeyRevisions, mask: &KeyMask) -> KeyHistory {
    let is_masked = mask.is_masked(key);
    let change = |index: usize, kv: &KeyValue| {
        let older = revisions.changes.get(index + 1);
        let before = older.and_then(|older| Some(&*older.kv.as_ref()?.value));
        let row = row(kv, kv.value.len(), HISTORY_BYTES, is_masked, || {
            value_text::describe_change(before, &kv.value)
        });
        ChangeKind::Put { summary: row }
    };

    let versions = revisions.changes.iter().enumerate();
    let versions = versions.map(|(index, version)| {
        let stamp = version.stamp.as_ref();
        KeyVersion {
            revision: version.revision.main,
            unix_ms: stamps::unix_ms(stamp),
            author: stamps::author(stamp),
            change: version
                .kv
                .as_ref()
                .map_or(ChangeKind::Delete, |kv| change(index, kv)),
        }
    });
    KeyHistory {
        key: ByteString::new(key),
        versions: versions.collect(),
        compact_revision: revisions.compact_revision,
        current_revision: revisions.current_revision,
        is_truncated: revisions.is_truncated,
    }
}

/// Adds the time and the user of their last change to keys that the user has read.
pub(crate) async fn add_stamps(
    store: &KeyStore,
    keys: &mut [KeySummary],
) -> Result<(), StoreError> {
    let revisions = keys.iter().map(|key| key.mod_revision).collect();
    for (key, stamp) in keys.iter_mut().zip(store.stamps(revisions).await?) {
        key.unix_ms = stamps::unix_ms(stamp.as_ref());
        key.author = stamp.map(|stamp| stamps::author(Some(&stamp)));
    }

    Ok(())
}

/// Returns two versions of a key, each cut off after `value_bytes`. Decodes Kubernetes objects, which can take long.
pub(crate) fn diff(
    key: &[u8],
    [before, after]: [Option<&[u8]>; 2],
    is_masked: bool,
    value_bytes: usize,
) -> KeyDiff {
    let preview = |value: &[u8]| {
        let shown = if is_masked { &[] } else { value };
        let is_object = value_text::is_kubernetes_object(shown) && shown.len() <= OBJECT_BYTES_MAX;
        let is_detailed = value_bytes > PREVIEW_BYTES;
        ValuePreview {
            start: ByteString::new(truncate_utf8(shown, value_bytes)),
            bytes: value.len() as u64,
            yaml: (is_object && is_detailed)
                .then(|| value_text::to_yaml(shown))
                .flatten(),
        }
    };
    let decoded = match (before, after) {
        _ if is_masked => None,
        (before, Some(after)) => value_text::describe_change(before, after),
        (before, None) => before.and_then(value_text::describe),
    };

    KeyDiff {
        key: ByteString::new(key),
        before: before.map(preview),
        after: after.map(preview),
        is_masked,
        decoded,
    }
}

pub(crate) fn matches(page: KeySearchResult, total: Option<u64>, mask: &KeyMask) -> KeySearchPage {
    let rows = page.matches.iter().map(|found| {
        row(
            &found.pair,
            found.value_bytes,
            PREVIEW_BYTES,
            mask.is_masked(&found.pair.key),
            || value_text::describe(&found.head),
        )
    });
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
    let cursors = outline.marks.iter().map(|key| base64::encode_url(key));
    KeyOutline {
        revision: outline.revision,
        lines: outline.entries,
        leased: outline.leased,
        cursors: cursors.collect(),
        lines_per_cursor: outline.distance,
        first: line(outline.first),
        last: line(outline.last),
        has_kubernetes,
    }
}

/// Summarizes a key for a listing. `value_bytes` is the full size of the value, of which `kv` may hold only the start.
pub(crate) fn summary(kv: &KeyValue, value_bytes: usize, mask: &KeyMask) -> KeySummary {
    row(
        kv,
        value_bytes,
        PREVIEW_BYTES,
        mask.is_masked(&kv.key),
        || value_text::describe(&kv.value),
    )
}

fn row(
    kv: &KeyValue,
    value_bytes: usize,
    preview_bytes: usize,
    is_masked: bool,
    decode: impl FnOnce() -> Option<String>,
) -> KeySummary {
    let (preview, decoded) = if is_masked {
        (&[][..], None)
    } else {
        (truncate_utf8(&kv.value, preview_bytes), decode())
    };

    KeySummary {
        key: ByteString::new(&kv.key),
        preview: ByteString::new(preview),
        is_masked,
        decoded,
        value_bytes: value_bytes as u64,
        create_revision: kv.create_revision,
        mod_revision: kv.mod_revision,
        version: kv.version,
        lease: (kv.lease != 0).then_some(LeaseId(kv.lease)),
        unix_ms: None,
        author: None,
    }
}
