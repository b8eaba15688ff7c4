//! Backup requests.

use std::cell::RefCell;
use std::time::Duration;

use kvorum_admin_api::Endpoint as _;
use kvorum_admin_api::backups::{
    BackupListing, BackupTestRequest, BackupTestResult, BackupViewRef, NewRecoveryKey,
    OpenBackupRequest,
};
use kvorum_admin_api::queries::{BackupFileQuery, BackupKeysQuery, BackupViewQuery};
use kvorum_admin_api::settings::SettingChanges;
use kvorum_admin_api::{Empty, base64, endpoints};
use kvorum_ui_logic::api::ApiError;
use leptos::prelude::set_timeout;
use leptos::task::spawn_local;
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

/// Backup that is open on the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OpenBackup {
    pub(crate) view: String,
    pub(crate) revision: i64,
}

thread_local! {
    /// The point that was opened last, and its view.
    static OPENED: RefCell<Option<(OpenBackupRequest, String)>> = const { RefCell::new(None) };
}

/// Opens the backups at a point, and waits until they can be read. That can take minutes, so the view is used again
/// until another point is opened, or the member closes it for being idle.
pub(crate) async fn open(point: &OpenBackupRequest) -> Result<OpenBackup, ApiError> {
    let opened = OPENED.with_borrow(Clone::clone);
    if let Some((_, view)) = opened.filter(|(opened, _)| opened == point)
        && let Ok(backup) = wait_until_open(view).await
    {
        return Ok(backup);
    }

    close();
    let view = call(endpoints::OpenBackup, point).await?.view;
    OPENED.set(Some((point.clone(), view.clone())));
    wait_until_open(view).await
}

/// Closes the backup that was opened last.
pub(crate) fn close() {
    if let Some((_, view)) = OPENED.take() {
        // If this fails, the member closes it once it is idle.
        spawn_local(async { drop(call(endpoints::CloseBackup, &BackupViewRef { view }).await) });
    }
}

async fn wait_until_open(view: String) -> Result<OpenBackup, ApiError> {
    loop {
        let query = BackupViewQuery { view: view.clone() };
        let status = call(endpoints::GetBackupView, &query).await?;
        match (status.revision, status.error) {
            (Some(revision), _) => return Ok(OpenBackup { view, revision }),
            (None, None) => next_poll().await,
            (None, Some(error)) => {
                return Err(ApiError::unprocessable(format!(
                    "failed to open the backup: {error}"
                )));
            }
        }
    }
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
