//! Keys page requests that span many keys: search, outline, delete, restore and import.

use kvorum_admin_api::{
    BulkChange, BulkChangeRequest, ByteString, KeyOutline, KeySearchPage, PrefixDeletion,
    RevisionTime, StopBulkChangeRequest, base64,
};
use web_sys::File;

use crate::api::{self, ApiError};
use crate::keys_url::{DELIMITER, KeysUrl, escape};

/// Returns the first page of search results, or the page at the cursor and revision in `next`.
pub(super) async fn search(
    page: &KeysUrl,
    next: Option<(String, i64)>,
) -> Result<KeySearchPage, ApiError> {
    let text = page.find.as_deref().unwrap_or_default();
    let (cursor, revision) = next.unwrap_or((String::new(), page.revision.unwrap_or_default()));
    api::get(&format!(
        "/admin/v1/keys/search?text={}&values={}&prefix64={}&cursor={cursor}&revision={revision}",
        escape(text),
        page.in_values,
        base64::encode_url(&page.prefix),
    ))
    .await
}

/// Returns the outline of a listing, or of all keys under its prefix if it is flat.
pub(super) async fn outline(page: &KeysUrl) -> Result<KeyOutline, ApiError> {
    let delimiter = if page.flat {
        String::new()
    } else {
        char::from(DELIMITER).to_string()
    };
    api::get(&format!(
        "/admin/v1/keys/outline?delimiter={delimiter}&prefix64={}&revision={}",
        base64::encode_url(&page.prefix),
        page.revision.unwrap_or_default()
    ))
    .await
}

/// Returns a readable revision and its time, given `revision=N` or `unix_s=N`.
pub(super) async fn revision(query: &str) -> Result<RevisionTime, ApiError> {
    api::get(&format!("/admin/v1/keys/revision?{query}")).await
}

/// Returns the download URL for exporting all keys under a prefix.
pub(super) fn export_href(prefix: &[u8], revision: i64) -> String {
    let prefix = base64::encode_url(prefix);
    format!("/admin/v1/keys/export?prefix64={prefix}&revision={revision}")
}

/// Returns the latest bulk operation.
pub(super) async fn bulk_change() -> Result<Option<BulkChange>, ApiError> {
    api::get("/admin/v1/keys/bulk").await
}

/// Stops a bulk operation if it is still running, and returns the latest operation.
pub(super) async fn stop(number: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post(
        "/admin/v1/keys/bulk/stop",
        &StopBulkChangeRequest { number },
    )
    .await
}

/// Starts deleting the keys under a prefix that have not been modified since `revision`.
pub(super) async fn delete(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post("/admin/v1/keys/delete", &request(prefix, revision)).await
}

/// Starts restoring the keys under a prefix that existed at `revision` and have since been deleted.
pub(super) async fn restore(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::post("/admin/v1/keys/restore", &request(prefix, revision)).await
}

/// Returns the prefix deletions that can be undone, newest first.
pub(super) async fn deletions() -> Result<Vec<PrefixDeletion>, ApiError> {
    api::get("/admin/v1/keys/deletions").await
}

fn request(prefix: &[u8], revision: i64) -> BulkChangeRequest {
    BulkChangeRequest {
        prefix: ByteString::new(prefix),
        revision,
    }
}

/// Previews an import or, given the revision `seen` of a preview, performs it. All keys in the file must start with
/// `prefix`.
pub(super) async fn import(
    file: File,
    prefix: &[u8],
    seen: Option<i64>,
) -> Result<Option<BulkChange>, ApiError> {
    let seen = seen.map_or(String::new(), |seen| format!("&expected_revision={seen}"));
    let prefix = base64::encode_url(prefix);
    let target = format!("/admin/v1/keys/import?prefix64={prefix}{seen}");
    api::post_body(&target, file.into()).await
}
