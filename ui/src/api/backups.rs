//! Backup requests.

use std::time::Duration;

use kvorum_admin_api::backups::{
    BackupListing, BackupOverview, BackupTestRequest, BackupTestResult, BackupViewRef,
    BackupViewStatus, NewRecoveryKey, OpenBackupRequest, RestoreKeysRequest, RestorePreview,
};
use kvorum_admin_api::settings::{SettingChanges, UpdateConfigRequest};
use kvorum_admin_api::{BulkChange, Empty, StopBulkChangeRequest, base64};
use leptos::prelude::set_timeout;
use serde::de::IgnoredAny;
use wasm_bindgen::JsValue;
use wasm_bindgen_futures::JsFuture;

use super::{ApiError, get, post};
use crate::keys_url::escape;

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

/// Returns the settings and the state of the backups.
pub(crate) async fn overview() -> Result<BackupOverview, ApiError> {
    get("/admin/v1/backups/overview").await
}

/// Tests the target that would be effective after `changes`.
pub(crate) async fn test(changes: SettingChanges) -> Result<Vec<BackupTestResult>, ApiError> {
    post("/admin/v1/backups/test", &BackupTestRequest { changes }).await
}

/// Changes backup settings.
pub(crate) async fn configure(changes: SettingChanges) -> Result<(), ApiError> {
    let IgnoredAny = post("/admin/v1/config", &UpdateConfigRequest { changes }).await?;
    Ok(())
}

/// Generates a recovery key, which has no effect yet.
pub(crate) async fn recovery_key() -> Result<NewRecoveryKey, ApiError> {
    post("/admin/v1/backups/recovery-key", &Empty {}).await
}

/// Requests a snapshot, which is saved in the background.
pub(crate) async fn request_snapshot() -> Result<Empty, ApiError> {
    post("/admin/v1/backups/snapshot", &Empty {}).await
}

/// Returns the download URL of a snapshot.
pub(crate) fn download_href(name: &str) -> String {
    format!("/admin/v1/backups/download?name={}", escape(name))
}

/// Starts opening a backup.
pub(crate) async fn open(request: &OpenBackupRequest) -> Result<BackupViewRef, ApiError> {
    post("/admin/v1/backups/view", request).await
}

/// Returns the progress of opening a backup.
pub(crate) async fn view_status(view: &str) -> Result<BackupViewStatus, ApiError> {
    get(&format!("/admin/v1/backups/view?view={view}")).await
}

/// Closes an open backup.
pub(crate) async fn close(view: &BackupViewRef) -> Result<Empty, ApiError> {
    post("/admin/v1/backups/view/close", view).await
}

/// Returns one page of the folders and keys in an open backup.
pub(crate) async fn keys(
    view: &str,
    prefix: &[u8],
    cursor: &str,
) -> Result<BackupListing, ApiError> {
    let (prefix, cursor) = (base64::encode_url(prefix), escape(cursor));
    get(&format!(
        "/admin/v1/backups/keys?view={view}&prefix64={prefix}&cursor={cursor}"
    ))
    .await
}

/// Returns what a restore would do.
pub(crate) async fn preview(request: &RestoreKeysRequest) -> Result<RestorePreview, ApiError> {
    post("/admin/v1/backups/restore/preview", request).await
}

/// Starts a restore.
pub(crate) async fn restore(request: &RestoreKeysRequest) -> Result<Option<BulkChange>, ApiError> {
    post("/admin/v1/backups/restore", request).await
}

/// Returns the member's latest bulk operation, which includes restores.
pub(crate) async fn restore_status() -> Result<Option<BulkChange>, ApiError> {
    get("/admin/v1/keys/bulk").await
}

/// Stops a restore.
pub(crate) async fn stop_restore(number: i64) -> Result<Option<BulkChange>, ApiError> {
    post(
        "/admin/v1/keys/bulk/stop",
        &StopBulkChangeRequest { number },
    )
    .await
}
