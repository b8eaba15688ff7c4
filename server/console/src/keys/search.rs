//! Routes that search keys and outline listings. A search is done in parts of limited time, each of which is a request:
//! a client that has seen enough stops asking.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::response::Response;
use kvorum_core::auth::AuthInfo;

use crate::error::ApiError;
use crate::keys::json_views;
use crate::login::Caller;
use crate::state::ConsoleStateExt;
use crate::store::access::{ListRequest, StoreAccess, StoreError};
use crate::web::query::{KeysQuery, SearchQuery};
use crate::web::response::{json_response, parameters};

/// Prefix of the keys that kube-apiserver owns.
const KUBERNETES: &[u8] = b"/registry/";

pub(crate) async fn search(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<SearchQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let store = &*console.source;
    let by = caller.auth_info();
    let mut request = parameters(query)?.parse()?;
    let mut total = None;
    if request.from.is_empty() {
        let all = ListRequest {
            prefix: request.prefix.clone(),
            revision: request.revision,
            ..ListRequest::default()
        };
        let outline = store.outline(by.clone(), all).await?;
        (total, request.revision) = (Some(outline.entries), outline.revision);
    }

    let page = store.search(by, request).await?;
    Ok(json_response(&json_views::matches(page, total)))
}

pub(crate) async fn outline(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeysQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let store = &*console.source;
    let by = caller.auth_info();
    let request = parameters(query)?.parse()?;
    let prefix = request.prefix.clone();
    let outline = store.outline(by.clone(), request).await?;
    let has_kubernetes = has_kubernetes(store, by, &prefix, outline.revision).await?;
    Ok(json_response(&json_views::outline(outline, has_kubernetes)))
}

/// Returns `true` if there are keys of kube-apiserver under the prefix.
async fn has_kubernetes(
    store: &dyn StoreAccess,
    by: AuthInfo,
    prefix: &[u8],
    revision: i64,
) -> Result<bool, StoreError> {
    if !prefix.starts_with(KUBERNETES) && !KUBERNETES.starts_with(prefix) {
        return Ok(false);
    }

    let request = ListRequest {
        prefix: prefix.max(KUBERNETES).to_vec(),
        delimiter: b"/".to_vec(),
        revision,
        ..ListRequest::default()
    };
    Ok(store.outline(by, request).await?.entries > 0)
}
