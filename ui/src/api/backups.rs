//! Backup requests.

use std::time::Duration;

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::backups::{
    BackupListing, BackupTestRequest, BackupTestResult, BackupViewStatus, NewRecoveryKey,
};
use kvorum_admin_api::queries::{BackupFileQuery, BackupKeysQuery, BackupViewQuery};
use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{BulkChange, Empty, StopBulkChangeRequest, base64, endpoints};
use kvorum_ui_logic::api::ApiError;
use leptos::prelude::set_timeout;
use wasm_bindgen::JsValue;
use wasm_bindgen_futures::JsFuture;

use super::call;

/// Interval between requests for the progress of an operation.
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// Waits until the progress of an operation should be requested again.
pub(crate) async fn next_poll() {
    let timer = js_sys::Promise::new(&mut |resolve, _| {
        set_timeout(move || drop(resolve.call0(&JsValue::NULL)), POLL_INTERVAL);
    });
    // The promise is never rejected.
    let _ = JsFuture::from(timer).await;
}

/// Tests the target that would be effective after `changes`.
pub(crate) async fn test(changes: SettingChanges) -> Result<Vec<BackupTestResult>, ApiError> {
    call(endpoints::TestBackupTarget, &BackupTestRequest { changes }).await
}

/// Changes backup settings.
pub(crate) async fn configure(changes: SettingChanges) -> Result<(), ApiError> {
    call(endpoints::UpdateConfig, &UpdateConfigRequest { changes })
        .await
        .map(drop)
}

/// Generates a recovery key, which has no effect yet.
pub(crate) async fn recovery_key() -> Result<NewRecoveryKey, ApiError> {
    call(endpoints::GenerateRecoveryKey, &Empty {}).await
}

/// Requests a snapshot, which is saved in the background.
pub(crate) async fn request_snapshot() -> Result<Empty, ApiError> {
    call(endpoints::RequestBackup, &Empty {}).await
}

/// Returns the download URL of a snapshot.
pub(crate) fn download_href(name: &str) -> String {
    endpoints::DownloadBackup.url(&BackupFileQuery {
        name: name.to_owned(),
    })
}

/// Returns the progress of opening a backup.
pub(crate) async fn view_status(view: &str) -> Result<BackupViewStatus, ApiError> {
    let view = view.to_owned();
    call(endpoints::GetBackupView, &BackupViewQuery { view }).await
}

/// Returns one page of the folders and keys in an open backup.
pub(crate) async fn keys(
    view: &str,
    prefix: &[u8],
    cursor: &str,
) -> Result<BackupListing, ApiError> {
    let query = BackupKeysQuery {
        view: view.to_owned(),
        prefix64: base64::encode_url(prefix),
        cursor: cursor.to_owned(),
    };
    call(endpoints::ListBackupKeys, &query).await
}

/// Stops a restore.
pub(crate) async fn stop_restore(number: i64) -> Result<Option<BulkChange>, ApiError> {
    call(endpoints::StopBulkChange, &StopBulkChangeRequest { number }).await
}
