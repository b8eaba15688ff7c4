//! Search and outline routes. A search is split into time-limited pages, one per request, so it stops as soon as the
//! client stops requesting more.

use kvorum_admin_api::queries::{KeysQuery, SearchQuery};
use kvorum_admin_api::{KUBERNETES_PREFIX, KeyOutline, KeySearchPage};
use kvorum_core::auth::AuthInfo;
use kvorum_keys::store::KeyStore;
use kvorum_keys::values::masking::key_mask;
use kvorum_keys::views;
use kvorum_member::AdminError;

use crate::backups::access::with_backups;
use crate::call::{Call, store_for};
use crate::web::query::Validate as _;

pub(crate) async fn search(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: SearchQuery,
) -> Result<KeySearchPage, AdminError> {
    let only_readable = query.only_readable;
    let mut request = query.validate()?;
    let store = &store_for(&console, &caller, &request.prefix, only_readable)?;
    let store = with_backups(store, &console, &caller, &peer);
    let store = &store.at(&request.prefix, true, request.revision).await?;

    let auth_info = caller.auth_info();
    let mask = key_mask(&console.member);
    request.mask = mask.clone();
    let mut total = None;
    if request.from.is_empty() {
        let summary = store
            .summarize(auth_info.clone(), &request.prefix, b"", request.revision)
            .await?;
        total = Some(summary.entries);
        request.revision = summary.revision;
    }

    let page = store.search(auth_info, request).await?;
    let mut page = views::matches(page, total, &mask);
    views::add_stamps(store, &mut page.matches).await?;
    Ok(page)
}

pub(crate) async fn outline(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: KeysQuery,
) -> Result<KeyOutline, AdminError> {
    let only_readable = query.only_readable;
    let request = query.validate()?;
    let store = &store_for(&console, &caller, &request.prefix, only_readable)?;
    let store = with_backups(store, &console, &caller, &peer);
    let store = &store.at(&request.prefix, true, request.revision).await?;

    let auth_info = caller.auth_info();
    let summary = store
        .summarize(
            auth_info.clone(),
            &request.prefix,
            &request.delimiter,
            request.revision,
        )
        .await?;
    let has_kubernetes =
        has_kubernetes(store, auth_info, &request.prefix, summary.revision).await?;
    Ok(views::outline(summary, has_kubernetes))
}

/// Returns `true` if any key under `prefix` belongs to kube-apiserver.
async fn has_kubernetes(
    store: &KeyStore,
    auth_info: AuthInfo,
    prefix: &[u8],
    revision: i64,
) -> Result<bool, AdminError> {
    if !prefix.starts_with(KUBERNETES_PREFIX) && !KUBERNETES_PREFIX.starts_with(prefix) {
        return Ok(false);
    }

    let summary = store
        .summarize(auth_info, prefix.max(KUBERNETES_PREFIX), b"/", revision)
        .await?;
    Ok(summary.entries > 0)
}
