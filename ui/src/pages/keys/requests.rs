//! Keys page requests that span many keys: search, outline, delete and changes.

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::changes::ChangeList;
use kvorum_admin_api::queries::BulkChangeQuery;
use kvorum_admin_api::queries::{ChangesQuery, ExportQuery, RevisionQuery, SearchQuery};
use kvorum_admin_api::{
    BulkChange, BulkChangeRequest, ByteString, KeyOutline, KeySearchPage, RevisionTime,
    StopBulkChangeRequest, base64, endpoints,
};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::changes_url::ChangesUrl;
use kvorum_ui_logic::keys_url::KeysUrl;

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
        only_readable: true,
        cursor,
        revision: revision.or(page.revision),
    };
    api::call(endpoints::SearchKeys, &query).await
}

/// Returns the outline of a listing, or of all keys under its prefix if it is flat.
pub(super) async fn outline(page: &KeysUrl) -> Result<KeyOutline, ApiError> {
    api::call(endpoints::GetKeyOutline, &api::listing_query(page)).await
}

/// Returns a revision with its time, if it is readable.
pub(super) async fn revision(revision: i64) -> Result<RevisionTime, ApiError> {
    let query = RevisionQuery {
        revision: Some(revision),
        unix_s: None,
    };
    api::call(endpoints::FindRevision, &query).await
}

/// Returns the download URL for exporting the keys under a prefix, at a revision or at the time of the download.
pub(super) fn export_href(prefix: &[u8], revision: Option<i64>) -> String {
    endpoints::ExportKeys.url(&ExportQuery {
        prefix64: Some(base64::encode_url(prefix)),
        only_readable: true,
        revision,
        ..ExportQuery::default()
    })
}

/// Returns the bulk operation with this number, or the latest.
pub(super) async fn bulk_change(number: Option<i64>) -> Result<Option<BulkChange>, ApiError> {
    api::call(endpoints::GetBulkChange, &BulkChangeQuery { number }).await
}

/// Stops a bulk operation if it is still running, and returns the latest operation.
pub(super) async fn stop(number: i64) -> Result<Option<BulkChange>, ApiError> {
    api::call(endpoints::StopBulkChange, &StopBulkChangeRequest { number }).await
}

/// Starts deleting the keys under a prefix that have not been modified since `revision`.
pub(super) async fn delete(prefix: &[u8], revision: i64) -> Result<Option<BulkChange>, ApiError> {
    let prefix = ByteString::new(prefix);
    api::call(
        endpoints::DeletePrefix,
        &BulkChangeRequest { prefix, revision },
    )
    .await
}

/// Returns the first page of the changes that a URL selects, or the one before a revision.
pub(crate) async fn changes(url: &ChangesUrl, before: Option<i64>) -> Result<ChangeList, ApiError> {
    let query = ChangesQuery {
        prefix64: Some(base64::encode_url(&url.prefix)),
        author: url.author.clone(),
        only_readable: true,
        before,
        until_unix_ms: url.until_unix_ms.filter(|_| before.is_none()),
        ..ChangesQuery::default()
    };
    api::call(endpoints::ListChanges, &query).await
}
