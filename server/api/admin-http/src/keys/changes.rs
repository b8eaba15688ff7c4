//! Routes that list who changed what under a prefix.

use kvorum_admin_api::changes::{ChangeCheck, ChangeDetail, ChangeList};
use kvorum_admin_api::queries::{ChangeCheckQuery, ChangeQuery, ChangesQuery};
use kvorum_keys::store::key_range::KeyInterval;
use kvorum_keys::values::masking::key_mask;
use kvorum_keys::values::views;
use kvorum_member::AdminError;

use crate::call::{Call, store_for};
use crate::web::query::Validate as _;

pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: ChangesQuery,
) -> Result<ChangeList, AdminError> {
    let only_readable = query.only_readable;
    let request = query.validate()?;
    let store = store_for(&console, &caller, &request.prefix, only_readable)?;
    let range = KeyInterval::prefix(&request.prefix);

    let mask = key_mask(&console.member);

    let list = store.inspect(caller.auth_info(), &range, move |inspector| {
        inspector.list_changes(&request, &mask)
    });
    list.await
}

pub(crate) async fn entry(
    Call {
        console, caller, ..
    }: Call,
    query: ChangeQuery,
) -> Result<ChangeDetail, AdminError> {
    let only_readable = query.only_readable;
    let (prefix, revision) = query.validate()?;
    let store = store_for(&console, &caller, &prefix, only_readable)?;
    views::change(&store, caller.auth_info(), prefix, revision).await
}

pub(crate) async fn check(
    Call {
        console, caller, ..
    }: Call,
    query: ChangeCheckQuery,
) -> Result<ChangeCheck, AdminError> {
    let is_shallow = query.shallow;
    let only_readable = query.only_readable;
    let (prefix, after) = query.validate()?;
    let store = store_for(&console, &caller, &prefix, only_readable)?;
    let range = KeyInterval::prefix(&prefix);

    let check = store.inspect(caller.auth_info(), &range, move |inspector| {
        inspector.check_changes(&prefix, after, is_shallow)
    });
    check.await
}
