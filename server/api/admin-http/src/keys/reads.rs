//! Routes that read keys.

use std::slice;

use axum::http::header;
use axum::response::{IntoResponse, Response};
use kvorum_admin_api::queries::{KeyQuery, KeysQuery, ValueQuery};
use kvorum_admin_api::{ErrorCode, KeyDetail, KeyHistory, KeyListing};
use kvorum_keys::text::quote;
use kvorum_keys::values::masking::{key_mask, record_disclosure};
use kvorum_keys::views;
use kvorum_member::{AdminError, ConnectionInfo};
use kvorum_proto::AuditOperation;
use kvorum_proto::mvccpb::KeyValue;

use crate::backups::access::with_backups;
use crate::call::{Call, store_for};
use crate::login::ConsoleCaller;
use crate::state::ConsoleState;
use crate::web::query::Validate as _;

pub(crate) async fn keys(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: KeysQuery,
) -> Result<KeyListing, AdminError> {
    let only_readable = query.only_readable;
    let request = query.validate()?;
    let store = store_for(&console, &caller, &request.prefix, only_readable)?;
    let store = with_backups(&store, &console, &caller, &peer);
    let store = store.at(&request.prefix, true, request.revision).await?;

    let page = store.list(caller.auth_info(), request.clone()).await?;
    let mut listing = views::listing(&request.prefix, page, &key_mask(&console.member));
    views::add_stamps(&store, &mut listing.keys).await?;
    Ok(listing)
}

pub(crate) async fn key(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ValueQuery,
) -> Result<Option<KeyDetail>, AdminError> {
    let (key, revision, reveal) = query.validate()?;
    let store = with_backups(&console.store, &console, &caller, &peer);
    let store = store.at(&key, false, revision).await?;
    let at = store.get(caller.auth_info(), key, revision).await?;

    let mask = key_mask(&console.member);
    let found = at.found.as_ref();
    let revealed = found.filter(|kv| reveal && mask.is_masked(&kv.key));
    let is_revealed = revealed.is_some();
    if let Some(kv) = revealed {
        record_reveal(&console, &caller, &peer, kv).await?;
    }

    let mut view = views::render(move || views::view(at, &mask, is_revealed)).await?;
    if let Some(view) = &mut view {
        views::add_stamps(&store, slice::from_mut(&mut view.summary)).await?;
    }

    Ok(view)
}

async fn record_reveal(
    console: &ConsoleState,
    caller: &ConsoleCaller,
    peer: &ConnectionInfo,
    kv: &KeyValue,
) -> Result<(), AdminError> {
    let detail = format!("{} at revision {}", quote(&kv.key), kv.mod_revision);
    record_disclosure(
        &console.member,
        &caller.reader(peer),
        AuditOperation::ValueRevealed,
        detail,
    )
    .await
}

/// Returns the full value of a key as a download. Browsers take the file name from the link.
pub(crate) async fn value(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ValueQuery,
) -> Result<Response, AdminError> {
    let (key, revision, reveal) = query.validate()?;
    let store = with_backups(&console.store, &console, &caller, &peer);
    let store = store.at(&key, false, revision).await?;
    let at = store.get(caller.auth_info(), key, revision).await?;
    let missing = || AdminError::new(ErrorCode::NotFound, "the key does not exist");
    let kv = at.found.ok_or_else(missing)?;

    if key_mask(&console.member).is_masked(&kv.key) {
        if !reveal {
            let message =
                "the value is masked; add reveal=true, which is recorded in the audit log";
            return Err(AdminError::new(ErrorCode::Forbidden, message));
        }
        record_reveal(&console, &caller, &peer, &kv).await?;
    }

    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (header::CONTENT_DISPOSITION, "attachment"),
        (header::CACHE_CONTROL, "no-store"),
    ];
    Ok((headers, kv.value).into_response())
}

pub(crate) async fn history(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: KeyQuery,
) -> Result<KeyHistory, AdminError> {
    let before = query.before;
    let (key, limit) = query.validate()?;
    let store = with_backups(&console.store, &console, &caller, &peer);

    // Open pages repeat the request for the first page whenever the key changes, so that reads no backups.
    let (user, name) = (caller.auth_info(), key.clone());
    let revisions = match before {
        Some(before) => store.past_history(user, name, before, limit).await?,
        None => store.history(user, name, i64::MAX, limit).await?,
    };

    let mask = key_mask(&console.member);
    views::render(move || views::history(&key, &revisions, &mask)).await
}
