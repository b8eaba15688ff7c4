//! Routes for a view of the backups: a revision of any timeline. Its ID names both, so the member keeps nothing for it.

use kvorum_admin_api::backups::{
    BackupListing, BackupViewRef, BackupViewStatus, OpenBackupRequest,
};
use kvorum_admin_api::base64;
use kvorum_admin_api::queries::{BackupKeysQuery, BackupViewQuery};
use kvorum_keys::store::KeyStore;
use kvorum_keys::store::past::BackupPoint;
use kvorum_keys::views;
use kvorum_member::AdminError;

use super::access::with_backups;
use crate::call::Call;

fn store_of(call: &Call) -> KeyStore {
    with_backups(&call.console.store, &call.console, &call.caller, &call.peer)
}

/// Finds a point in the backups. Audited, because they reveal deleted keys.
pub(crate) async fn open(
    call: Call,
    request: OpenBackupRequest,
) -> Result<BackupViewRef, AdminError> {
    if request.unix_ms.is_some() && request.revision.is_some() {
        return Err(AdminError::unprocessable(
            "specify a time or a revision, not both",
        ));
    }

    let point = store_of(&call).find_in_backups(request).await?;
    Ok(BackupViewRef { view: point.view() })
}

pub(crate) async fn status(
    _: Call,
    query: BackupViewQuery,
) -> Result<BackupViewStatus, AdminError> {
    Ok(BackupViewStatus {
        revision: Some(BackupPoint::from_view(&query.view)?.revision),
        ..BackupViewStatus::default()
    })
}

pub(crate) async fn close(call: Call, request: BackupViewRef) -> Result<(), AdminError> {
    if let Ok(point) = BackupPoint::from_view(&request.view) {
        call.console.store.close_backup(&point);
    }
    Ok(())
}

/// Returns one page of the folders and keys in a view.
pub(crate) async fn list(call: Call, query: BackupKeysQuery) -> Result<BackupListing, AdminError> {
    let point = BackupPoint::from_view(&query.view)?;
    let (Some(prefix), Some(from)) = (
        base64::decode(&query.prefix64),
        base64::decode(&query.cursor),
    ) else {
        return Err(AdminError::invalid("prefix64 and cursor must be base64"));
    };

    let (store, auth_info) = (store_of(&call), call.caller.auth_info());
    views::backup_listing(&store, auth_info, &point, prefix, from).await
}
