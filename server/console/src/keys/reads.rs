//! Routes that read keys.

use axum::Extension;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_console_api::ErrorCode;

use crate::error::ApiError;
use crate::keys::json_views;
use crate::login::Caller;
use crate::state::ConsoleStateExt;
use crate::web::query::{KeyQuery, KeysQuery};
use crate::web::response::{json_response, parameters};

/// Maximum number of changes in the history of a key.
const HISTORY_LIMIT: usize = 500;

pub(crate) async fn keys(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeysQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let request = parameters(query)?.parse()?;
    let page = console
        .store
        .list(caller.auth_info(), request.clone())
        .await?;
    Ok(json_response(&json_views::listing(&request.prefix, page)))
}

pub(crate) async fn key(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeyQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let (key, revision) = parameters(query)?.parse()?;
    let at = console.store.get(caller.auth_info(), key, revision).await?;
    Ok(json_response(&json_views::view(at)))
}

/// Returns the full value of a key as a download. Browsers take the file name from the link.
pub(crate) async fn value(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeyQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let (key, revision) = parameters(query)?.parse()?;
    let at = console.store.get(caller.auth_info(), key, revision).await?;
    let missing = || ApiError::new(ErrorCode::NotFound, "the key does not exist");
    let value = at.found.ok_or_else(missing)?.value;

    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, value).into_response())
}

pub(crate) async fn history(
    State(console): ConsoleStateExt,
    Extension(caller): Extension<Caller>,
    query: Result<Query<KeyQuery>, QueryRejection>,
) -> Result<Response, ApiError> {
    let (key, _) = parameters(query)?.parse()?;
    let revisions = console
        .store
        .history(caller.auth_info(), key.clone(), HISTORY_LIMIT)
        .await?;
    Ok(json_response(&json_views::history(&key, revisions)))
}
