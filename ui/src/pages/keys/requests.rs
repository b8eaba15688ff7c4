//! Requests of the Keys page for many keys: search, outline, deletion, restoration and import.

use kvorum_console_api::{
    BulkChange, BulkChangeRequest, ByteString, KeyOutline, KeySearchPage, PrefixDeletion,
    StopBulkChangeRequest, base64,
};
use web_sys::File;

use crate::api::{self, ApiError};
use crate::keys_url::{DELIMITER, KeysUrl, escape};

/// Returns the next part of a search: the first one, or the one that begins at a cursor.
pub(super) async fn search(
    at: &KeysUrl,
    next: Option<(String, i64)>,
) -> Result<KeySearchPage, ApiError> {
    let text = at.find.as_deref().unwrap_or_default();
    let (cursor, revision) = next.unwrap_or((String::new(), at.revision.unwrap_or_default()));
    api::get(&format!(
        "/admin/v1/keys/search?text={}&values={}&prefix64={}&cursor={cursor}&revision={revision}",
        escape(text),
        at.in_values,
        base64::encode_url(&at.prefix),
    ))
    .await
}

/// Returns the outline of a listing, or of all keys under its prefix if it is flat.
pub(super) async fn outline(at: &KeysUrl) -> Result<KeyOutline, ApiError> {
    let delimiter = if at.flat {
        String::new()
    } else {
        char::from(DELIMITER).to_string()
    };
    api::get(&format!(
        "/admin/v1/keys/outline?delimiter={delimiter}&prefix64={}&revision={}",
        base64::encode_url(&at.prefix),
        at.revision.unwrap_or_default()
    ))
    .await
}

/// Returns the address of a file with all keys under a prefix.
pub(super) fn export_href(prefix: &[u8], revision: i64) -> String {
    let prefix = base64::encode_url(prefix);
    format!("/admin/v1/keys/export?prefix64={prefix}&revision={revision}")
}

/// Returns the newest change of many keys.
pub(super) async fn bulk_change() -> Result<Option<BulkChange>, ApiError> {
    api::get("/admin/v1/keys/bulk").await
}

/// Stops a change if it is still running, and returns the newest one.
pub(super) async fn stop(number: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post(
        "/admin/v1/keys/bulk/stop",
        &StopBulkChangeRequest { number },
    )
    .await
}

/// Begins to delete the keys under a prefix that have not changed since a revision.
pub(super) async fn delete(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post("/admin/v1/keys/delete", &request(prefix, revision)).await
}

/// Begins to create the keys under a prefix that existed at a revision and do not exist now.
pub(super) async fn restore(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post("/admin/v1/keys/restore", &request(prefix, revision)).await
}

/// Returns the deletions of prefixes that can be undone, newest first.
pub(super) async fn deletions() -> Result<Vec<PrefixDeletion>, ApiError> {
    api::get("/admin/v1/keys/deletions").await
}

fn request(prefix: &[u8], revision: i64) -> BulkChangeRequest {
    BulkChangeRequest {
        prefix: ByteString::new(prefix),
        revision,
    }
}

/// Compares a file with the store, or writes it if the comparison at revision `seen` was looked at.
/// All keys of the file must have the prefix.
pub(super) async fn import(
    file: File,
    prefix: &[u8],
    seen: Option<i64>,
) -> Result<Option<BulkChange>, ApiError> {
    let seen = seen.map_or(String::new(), |seen| format!("&seen_revision={seen}"));
    let prefix = base64::encode_url(prefix);
    let target = format!("/admin/v1/keys/import?prefix64={prefix}{seen}");
    api::post_body(&target, file.into()).await
}
