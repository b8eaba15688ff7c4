//! The action of a dialog that deletes single keys.

use kvorum_admin_api::{ChangeKind, ErrorCode, KeySummary};
use kvorum_ui_logic::api::ApiError;
use kvorum_ui_logic::components::dialogs::confirm::ChangeFuture;
use kvorum_ui_logic::components::form::sentence;
use kvorum_ui_logic::pages::keys::deletion::Deletion;
use leptos::prelude::*;

use crate::api;

/// Returns an action that deletes these keys, and after a failure those that remain.
pub(super) fn delete_keys(rows: &[KeySummary]) -> impl Fn() -> ChangeFuture + Send + Sync + use<> {
    let state = ArcRwSignal::new(Deletion::new(rows));
    move || -> ChangeFuture {
        let state = state.clone();
        Box::pin(async move {
            let mut deletion = state.get_untracked();
            let result = deletion.run(delete_unchanged).await;
            state.set(deletion);
            result
        })
    }
}

/// Deletes a key whose modification revision is `seen`. If it exists with another one, returns that.
async fn delete_unchanged(key: Vec<u8>, seen: i64) -> Result<Option<i64>, ApiError> {
    match api::delete(&key, seen).await {
        Ok(_) => return Ok(None),
        Err(error) if error.code == Some(ErrorCode::Conflict) => {}
        Err(error) => {
            let message = sentence(&error.message);
            return Err(ApiError { message, ..error });
        }
    }

    let history = api::history(&key, None, 1).await?;
    let latest = history.versions.first();
    Ok(latest
        .filter(|latest| latest.change != ChangeKind::Delete)
        .map(|latest| latest.revision))
}
