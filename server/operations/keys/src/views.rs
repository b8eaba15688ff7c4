//! Converts store results to API types. Masked values are withheld, and large ones truncated.

use kvorum_admin_api::backups::{BackupEntry, BackupListing};
use kvorum_admin_api::changes::{ChangeDetail, RevisionRange};
use kvorum_admin_api::display;
use kvorum_admin_api::{
    ByteString, ChangeKind, CommonPrefix, KeyDetail, KeyHistory, KeyListing, KeyMask, KeyOutline,
    KeySearchPage, KeySummary, KeyVersion, LeaseId, base64,
};
use kvorum_core::mvcc::listing_summary::ListingSummary;
use kvorum_member::{AdminError, AuthInfo, request_memory};
use kvorum_proto::mvccpb::KeyValue;
use tokio::sync::Semaphore;

use crate::inspect::changes::EntryKeys;
use crate::inspect::changes::EntryRevisions;
use crate::inspect::deleted_keys::Folder;
use crate::inspect::key_search::KeySearchResult;
use crate::inspect::prefix_listing::KeyListingEntry;
use crate::inspect::{prefix_listing, stamps};
use crate::store::key_range::KeyInterval;
use crate::store::past::BackupPoint;
use crate::store::{KeyAt, KeyRevisions, KeyStore};
use crate::text::{named_count, shortened, truncate_utf8};
use crate::values::difference::key_diff;
use crate::values::masking::key_mask;
use crate::values::{HEAD_BYTES, PREVIEW_BYTES, structured};

/// Value size limit in the detail view of a key, in bytes.
const VALUE_BYTES: usize = 256 * 1024;
/// Value size limit in a key's history, in bytes.
const HISTORY_BYTES: usize = 1024;
/// Number of keys of an entry whose values are sent, and the size limit of each value in bytes.
const DIFFS_MAX: usize = 50;
const VALUE_BYTES_MAX: usize = 16 * 1024;

/// Number of folders and keys in a page of a view of the backups.
const BACKUP_PAGE_ENTRIES: usize = 100;

/// Decodes or compares values on the blocking pool.
///
/// The tree of a value can take many times its size, and is gone before the request can be charged for it. So the process
/// builds one at a time, which its reserve covers.
pub async fn render<T: Send + 'static>(
    build: impl FnOnce() -> T + Send + 'static,
) -> Result<T, AdminError> {
    static TURN: Semaphore = Semaphore::const_new(1);

    let turn = TURN.acquire().await;
    let view = request_memory::spawn_blocking(move || {
        let _turn = turn;
        build()
    });
    Ok(view.await?)
}

pub fn listing(prefix: &[u8], page: prefix_listing::KeyListing, mask: &KeyMask) -> KeyListing {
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

/// Returns one page of a folder in the backups, from the key `from` on, with its deleted keys.
pub async fn backup_listing(
    store: &KeyStore,
    auth_info: AuthInfo,
    point: &BackupPoint,
    prefix: Vec<u8>,
    from: Vec<u8>,
) -> Result<BackupListing, AdminError> {
    let (store, oldest_revision) = store.with_deleted_keys(point, &prefix).await?;
    let range = KeyInterval::prefix(&prefix);
    let folder = Folder {
        prefix,
        revision: point.revision,
        oldest_revision,
    };

    let listed = store.inspect(auth_info, &range, move |inspector| {
        let page = inspector.list_with_deleted(&folder, &from, BACKUP_PAGE_ENTRIES, HEAD_BYTES)?;
        let before_deletion = from.is_empty().then(|| inspector.before_deletion(&folder));
        Ok((page, before_deletion.transpose()?.flatten()))
    });
    let ((rows, next), before_deletion) = listed.await?;

    let mask = key_mask(&store.member);
    let mut keys: Vec<KeySummary> = rows
        .iter()
        .filter_map(|row| Some(summary(row.pair.as_ref()?, row.bytes as usize, &mask)))
        .collect();
    add_stamps(&store, &mut keys).await?;

    let mut keys = keys.into_iter();
    let entries = rows.into_iter().map(|row| {
        let summary = row.pair.and_then(|_| keys.next());
        BackupEntry {
            key: ByteString::new(&row.key),
            is_folder: row.is_folder,
            keys: row.keys,
            deleted_keys: row.deleted_keys,
            bytes: row.bytes,
            value: summary.as_ref().and_then(value_text),
            summary,
        }
    });
    Ok(BackupListing {
        entries: entries.collect(),
        next_cursor: next.as_deref().map(base64::encode_url),
        before_deletion,
    })
}

/// Returns the value in a row as unambiguous text, unless it is masked.
fn value_text(row: &KeySummary) -> Option<String> {
    let start = row.preview.bytes();
    let ellipsis = if row.value_bytes > start.len() as u64 {
        "…"
    } else {
        ""
    };
    let text = || display::escaped(&start) + ellipsis;
    (!row.is_masked).then(|| row.decoded.clone().unwrap_or_else(text))
}

/// Returns the view of a key, or `None` if it does not exist at that revision. Set `is_revealed` only after
/// [`record_disclosure`](crate::values::masking::record_disclosure).
pub fn view(at: KeyAt, mask: &KeyMask, is_revealed: bool) -> Option<KeyDetail> {
    let kv = at.found?;
    let is_masked = mask.is_masked(&kv.key) && !is_revealed;
    let value: &[u8] = if is_masked { &[] } else { &kv.value };

    Some(KeyDetail {
        revision: at.revision,
        current_revision: at.current_revision,
        summary: row(&kv, kv.value.len(), PREVIEW_BYTES, is_masked, || {
            structured::describe(value)
        }),
        value: ByteString::new(truncate_utf8(value, VALUE_BYTES)),
        is_value_truncated: value.len() > VALUE_BYTES,
        yaml: structured::to_yaml(value),
        is_revealed,
    })
}

/// Returns the history of a key. Decodes and compares Kubernetes objects, which can take long.
pub fn history(key: &[u8], revisions: &KeyRevisions, mask: &KeyMask) -> KeyHistory {
    let is_masked = mask.is_masked(key);
    let change = |index: usize, kv: &KeyValue| {
        let older = revisions.changes.get(index + 1);
        let before = older.and_then(|older| Some(&*older.kv.as_ref()?.value));
        let row = row(kv, kv.value.len(), HISTORY_BYTES, is_masked, || {
            structured::describe_change(before, &kv.value)
        });
        ChangeKind::Put { summary: row }
    };

    let versions = revisions
        .changes
        .iter()
        .enumerate()
        .map(|(index, version)| {
            let stamp = version.stamp.as_ref();
            let before = revisions
                .changes
                .get(index + 1)
                .and_then(|older| older.kv.as_ref());
            let update = before.zip(version.kv.as_ref()).filter(|_| !is_masked);

            KeyVersion {
                difference: update
                    .map(|(before, after)| display::difference(&before.value, &after.value, "→")),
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
        next: revisions.next,
        past: revisions.past.clone(),
    }
}

/// Adds the time and the user of their last change to keys that the user has read.
pub async fn add_stamps(store: &KeyStore, keys: &mut [KeySummary]) -> Result<(), AdminError> {
    let revisions = keys.iter().map(|key| key.mod_revision).collect();
    for (key, stamp) in keys.iter_mut().zip(store.stamps(revisions).await?) {
        key.unix_ms = stamps::unix_ms(stamp.as_ref());
        key.author = stamp.map(|stamp| stamps::author(Some(&stamp)));
    }

    Ok(())
}

/// Returns the entry of the changes under `prefix` that has these ascending revisions, with the differences of its first keys.
pub async fn change(
    store: &KeyStore,
    auth_info: AuthInfo,
    prefix: Vec<u8>,
    only: Vec<RevisionRange>,
) -> Result<ChangeDetail, AdminError> {
    let ends = only.first().zip(only.last());
    let (first, last) = ends
        .map(|(first, last)| (first.first, last.last))
        .ok_or_else(|| AdminError::invalid("no revision is selected"))?;
    let store = &store.during(&prefix, first, last).await?;

    let mask = key_mask(&store.member);
    let revisions = EntryRevisions { first, last, only };
    let found = store.entry(auth_info.clone(), prefix, mask.clone(), revisions);
    let EntryKeys { mut detail, keys } = found.await?;

    let count = named_count(keys.iter().take(DIFFS_MAX).map(|(key, _)| key.len()));
    for (key, span) in keys.into_iter().take(count) {
        let read = |revision| store.get(auth_info.clone(), key.clone(), revision);
        let versions = [
            read(span.first - 1).await?.found,
            read(span.last).await?.found,
        ];

        let is_masked = mask.is_masked(&key);
        let diff = render(move || {
            let values = versions
                .each_ref()
                .map(|kv| kv.as_ref().map(|kv| &kv.value[..]));
            key_diff(&key, values, is_masked, VALUE_BYTES_MAX)
        });
        detail.diffs.push(diff.await?);
    }
    Ok(detail)
}

pub fn matches(page: KeySearchResult, total: Option<u64>, mask: &KeyMask) -> KeySearchPage {
    let rows = page.matches.iter().map(|found| {
        row(
            &found.pair,
            found.value_bytes,
            PREVIEW_BYTES,
            mask.is_masked(&found.pair.key),
            || structured::describe(&found.head),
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

pub fn outline(summary: ListingSummary, has_kubernetes: bool) -> KeyOutline {
    let line = |key: Option<Vec<u8>>| key.as_deref().map(shortened);
    let cursors = summary.marks.iter().map(|key| base64::encode_url(key));
    KeyOutline {
        revision: summary.revision,
        lines: summary.entries,
        leased: summary.leased,
        cursors: cursors.collect(),
        lines_per_cursor: summary.distance,
        first: line(summary.first),
        last: line(summary.last),
        has_kubernetes,
    }
}

/// Summarizes a key for a listing. `value_bytes` is the full size of the value, of which `kv` may hold only the start.
pub fn summary(kv: &KeyValue, value_bytes: usize, mask: &KeyMask) -> KeySummary {
    row(
        kv,
        value_bytes,
        PREVIEW_BYTES,
        mask.is_masked(&kv.key),
        || structured::describe(&kv.value),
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
