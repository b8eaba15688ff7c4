//! Routes that list who changed what under a prefix.

use kvorum_admin_api::changes::{ChangeCheck, ChangeDetail, ChangeList, RevisionRange};
use kvorum_admin_api::queries::{ChangeCheckQuery, ChangeQuery, ChangesQuery};
use kvorum_keys::store::key_range::KeyInterval;
use kvorum_keys::views;
use kvorum_member::AdminError;
use kvorum_types::Timestamp;

use crate::backups::access::with_backups;
use crate::call::{Call, store_for};
use crate::web::query::Validate as _;

/// The latest time that a request can name, in Unix milliseconds.
const UNTIL_MAX_MS: i64 = 4_294_967_295_000;

pub(crate) async fn list(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ChangesQuery,
) -> Result<ChangeList, AdminError> {
    let only_readable = query.only_readable;
    let until = query.until_unix_ms;
    let mut request = query.validate()?;
    let store = store_for(&console, &caller, &request.prefix, only_readable)?;
    let store = with_backups(&store, &console, &caller, &peer);

    if let Some(unix_ms) = until {
        if !(0..=UNTIL_MAX_MS).contains(&unix_ms) {
            let message = format!(
                "invalid until_unix_ms {unix_ms}: must be a number from 0 to {UNTIL_MAX_MS}"
            );
            return Err(AdminError::invalid(message));
        }

        let time = Timestamp::from_unix_ms(unix_ms);
        let last = store.last_revision_until(time, caller.is_root()).await?;
        request.before = request.before.min(last + 1);
    }
    store.changes(caller.auth_info(), request).await
}

pub(crate) async fn entry(
    Call {
        console,
        caller,
        peer,
        ..
    }: Call,
    query: ChangeQuery,
) -> Result<ChangeDetail, AdminError> {
    let only_readable = query.only_readable;
    let listed = query.revisions.as_deref().map(RevisionRange::parse_list);
    let (prefix, revision) = query.validate()?;
    let store = store_for(&console, &caller, &prefix, only_readable)?;
    let store = with_backups(&store, &console, &caller, &peer);

    let revisions = match listed {
        None => {
            let row = store.revisions_of_row(caller.auth_info(), &prefix, revision);
            row.await?
        }
        Some(Ok(listed)) if listed.last().is_some_and(|range| range.last == revision) => listed,
        Some(Ok(_)) => return Err(AdminError::unprocessable("revisions must end at revision")),
        Some(Err(problem)) => {
            return Err(AdminError::unprocessable(format!(
                "invalid revisions: {problem}"
            )));
        }
    };
    views::change(&store, caller.auth_info(), prefix, revisions).await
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
