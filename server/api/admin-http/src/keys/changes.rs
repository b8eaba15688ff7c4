//! Routes that list who changed what under a prefix. Each requires read access to the whole prefix.

use kvorum_admin::keys::key_range::KeyInterval;
use kvorum_admin::keys::store::blocking;
use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::changes::{ChangeCheck, ChangeDetail, ChangeList};
use kvorum_admin_api::queries::{ChangeCheckQuery, ChangeQuery, ChangesQuery};

use crate::call::Call;
use crate::error::ApiError;
use crate::keys::json_views;
use crate::keys::masking::key_mask;
use crate::web::query::Validate as _;

/// Number of keys of an entry whose values are sent, and the size limit of each value in bytes.
const DIFFS_MAX: usize = 50;
const VALUE_BYTES_MAX: usize = 16 * 1024;

pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: ChangesQuery,
) -> Result<ChangeList, ApiError> {
    let request = query.validate()?;
    let range = KeyInterval::prefix(&request.prefix);

    let list = console
        .store
        .inspect(caller.auth_info(), &range, move |inspector| {
            inspector.list_changes(&request)
        });
    Ok(list.await?)
}

pub(crate) async fn entry(
    Call {
        console, caller, ..
    }: Call,
    query: ChangeQuery,
) -> Result<ChangeDetail, ApiError> {
    let (prefix, revision) = query.validate()?;
    let store = &console.store;
    let range = KeyInterval::prefix(&prefix);

    let found = store.inspect(caller.auth_info(), &range, move |inspector| {
        inspector.change_entry(&prefix, revision)
    });
    let (entry, keys) = found.await?.ok_or_else(|| {
        let message = format!("no entry of these changes ends at revision {revision}");
        ApiError::new(ErrorCode::NotFound, message)
    })?;

    let mask = key_mask(&console.member);
    let mut diffs = Vec::new();
    for (key, span) in keys.into_iter().take(DIFFS_MAX) {
        let read = |revision| store.get(caller.auth_info(), key.clone(), revision);
        let versions = [
            read(span.first - 1).await?.found,
            read(span.last).await?.found,
        ];

        let is_masked = mask.is_masked(&key);
        let diff = blocking(move || {
            let values = versions
                .each_ref()
                .map(|kv| kv.as_ref().map(|kv| &kv.value[..]));
            Ok(json_views::diff(&key, values, is_masked, VALUE_BYTES_MAX))
        });
        diffs.push(diff.await?);
    }
    Ok(ChangeDetail { entry, diffs })
}

pub(crate) async fn check(
    Call {
        console, caller, ..
    }: Call,
    query: ChangeCheckQuery,
) -> Result<ChangeCheck, ApiError> {
    let is_shallow = query.shallow;
    let (prefix, after) = query.validate()?;
    let range = KeyInterval::prefix(&prefix);

    let check = console
        .store
        .inspect(caller.auth_info(), &range, move |inspector| {
            inspector.check_changes(&prefix, after, is_shallow)
        });
    Ok(check.await?)
}
