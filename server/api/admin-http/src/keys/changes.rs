//! Routes that list who changed what under a prefix. Each requires read access to the whole prefix.

use kvorum_admin_api::changes::{ChangeCheck, ChangeDetail, ChangeList};
use kvorum_admin_api::queries::{ChangeCheckQuery, ChangeQuery, ChangesQuery};
use kvorum_keys::store::key_range::KeyInterval;
use kvorum_keys::values::masking::key_mask;
use kvorum_keys::values::views;
use kvorum_member::AdminError;

use crate::call::Call;
use crate::web::query::Validate as _;

pub(crate) async fn list(
    Call {
        console, caller, ..
    }: Call,
    query: ChangesQuery,
) -> Result<ChangeList, AdminError> {
    let request = query.validate()?;
    let range = KeyInterval::prefix(&request.prefix);

    let mask = key_mask(&console.member);

    let list = console
        .store
        .inspect(caller.auth_info(), &range, move |inspector| {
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
    let (prefix, revision) = query.validate()?;
    views::change(&console.store, caller.auth_info(), prefix, revision).await
}

pub(crate) async fn check(
    Call {
        console, caller, ..
    }: Call,
    query: ChangeCheckQuery,
) -> Result<ChangeCheck, AdminError> {
    let is_shallow = query.shallow;
    let (prefix, after) = query.validate()?;
    let range = KeyInterval::prefix(&prefix);

    let check = console
        .store
        .inspect(caller.auth_info(), &range, move |inspector| {
            inspector.check_changes(&prefix, after, is_shallow)
        });
    check.await
}
