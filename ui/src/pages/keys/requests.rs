//! Keys page requests that span many keys: search, outline, delete, restore and import.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::queries::{ExportQuery, ImportQuery, SearchQuery};
use kvorum_admin_api::{
    BulkChange, BulkChangeRequest, ByteString, KeyOutline, KeySearchPage, PrefixDeletion,
    RevisionTime, StopBulkChangeRequest, base64, endpoints,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::keys_url::KeysUrl;
use web_sys::File;

use crate::api;

/// Returns the first page of search results, or the page at the cursor and revision in `next`.
pub(super) async fn search(
    page: &KeysUrl,
    next: Option<(String, i64)>,
) -> Result<KeySearchPage, ApiError> {
    let (cursor, revision) = next.unzip();
    let query = SearchQuery {
        text: page.find.clone().unwrap_or_default(),
        values: page.in_values,
        prefix: None,
        prefix64: Some(base64::encode_url(&page.prefix)),
        cursor,
        revision: revision.or(page.revision),
    };
    api::call(endpoints::SearchKeys, &query).await
}

/// Returns the outline of a listing, or of all keys under its prefix if it is flat.
pub(super) async fn outline(page: &KeysUrl) -> Result<KeyOutline, ApiError> {
    api::call(endpoints::GetKeyOutline, &api::listing_query(page)).await
}

/// Returns a readable revision and its time, given `revision=N` or `unix_s=N`.
pub(super) async fn revision(query: &str) -> Result<RevisionTime, ApiError> {
    api::get_filtered(endpoints::FindRevision, query).await
}

/// Returns the download URL for exporting all keys under a prefix.
pub(super) fn export_href(prefix: &[u8], revision: i64) -> String {
    endpoints::ExportKeys.url(&ExportQuery {
        prefix64: Some(base64::encode_url(prefix)),
        revision: Some(revision),
        ..ExportQuery::default()
    })
}

/// Returns the latest bulk operation.
pub(super) async fn bulk_change() -> Result<Option<BulkChange>, ApiError> {
    api::get(endpoints::GetBulkChange).await
}

/// Stops a bulk operation if it is still running, and returns the latest operation.
pub(super) async fn stop(number: i64) -> Result<Option<BulkChange>, ApiError> {
    api::call(endpoints::StopBulkChange, &StopBulkChangeRequest { number }).await
}

/// Starts deleting the keys under a prefix that have not been modified since `revision`.
pub(super) async fn delete(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::call(endpoints::DeletePrefix, &request(prefix, revision)).await
}

/// Starts restoring the keys under a prefix that existed at `revision` and have since been deleted.
pub(super) async fn restore(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    api::call(endpoints::RestorePrefix, &request(prefix, revision)).await
}

/// Returns the prefix deletions that can be undone, newest first.
pub(super) async fn deletions() -> Result<Vec<PrefixDeletion>, ApiError> {
    api::get(endpoints::ListDeletions).await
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
    let query = ImportQuery {
        expected_revision: seen,
        prefix: None,
        prefix64: Some(base64::encode_url(prefix)),
    };
    api::upload(endpoints::ImportKeys, &query, file).await
}
