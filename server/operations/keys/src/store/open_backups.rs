//! The backups that are open on this member.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::{Duration, Instant};

use kvorum_admin_api::ErrorCode;
use kvorum_admin_api::backups::BackupViewStatus;
use kvorum_backup::BackupView;
use kvorum_key_files::line::LINE_BYTES_MAX;
use kvorum_member::{AdminError, request_memory};

/// Maximum number of open backups. Opening another one closes the least recently used.
const VIEWS_MAX: usize = 2;
/// Time without requests after which a backup is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// A backup that is being opened or is open.
#[derive(Debug, Default)]
pub struct OpenView {
    pub read_bytes: AtomicU64,
    pub is_closed: AtomicBool,
    pub result: OnceLock<Result<BackupView, String>>,
}

impl OpenView {
    pub fn status(&self) -> BackupViewStatus {
        let result = self.result.get().map(Result::as_ref);
        BackupViewStatus {
            read_bytes: self.read_bytes.load(Ordering::Relaxed),
            revision: result.and_then(Result::ok).map(BackupView::revision),
            error: result.and_then(Result::err).cloned(),
        }
    }

    /// Runs `read` on the blocking pool.
    pub async fn read<T: Send + 'static>(
        self: &Arc<Self>,
        read: impl FnOnce(&BackupView) -> std::io::Result<T> + Send + 'static,
    ) -> Result<T, AdminError> {
        let failed = |error: std::io::Error| {
            let message = format!("failed to read the open backup: {error}");
            AdminError::unavailable(message)
        };

        // A page can end with a key or a value of any size that an import accepts.
        request_memory::reserve_ahead(LINE_BYTES_MAX / 4 * 3).await?;
        let open = Arc::clone(self);
        let result = request_memory::spawn_blocking(move || match open.result.get() {
            Some(Ok(view)) => read(view).map_err(failed),
            Some(Err(error)) => Err(AdminError::conflict(error.clone())),
            None => Err(AdminError::conflict("the backup is still being opened")),
        });
        result.await?
    }
}

impl Drop for OpenView {
    /// Closing the files of a view can block, so it is moved off the main thread.
    fn drop(&mut self) {
        if let Some(Ok(view)) = self.result.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn_blocking(move || drop(view));
        }
    }
}

#[derive(Debug)]
struct Slot {
    id: String,
    /// Only this user may read the view, as others may lack the private key.
    owner: String,
    last_used: Instant,
    view: Arc<OpenView>,
}

impl Drop for Slot {
    fn drop(&mut self) {
        self.view.is_closed.store(true, Ordering::Relaxed);
    }
}

/// Open backups. A restore that is in progress keeps its view even if that is closed here.
#[derive(Debug, Default)]
pub struct OpenBackups(Arc<Mutex<Vec<Slot>>>);

fn lock(slots: &Mutex<Vec<Slot>>) -> MutexGuard<'_, Vec<Slot>> {
    slots.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OpenBackups {
    /// Registers a backup that `owner` starts to open.
    pub fn add(&self, id: &str, owner: &str) -> Arc<OpenView> {
        let view = Arc::new(OpenView::default());
        let mut slots = lock(&self.0);
        slots.sort_by_key(|slot| std::cmp::Reverse(slot.last_used));
        slots.truncate(VIEWS_MAX - 1);

        slots.push(Slot {
            id: id.to_owned(),
            owner: owner.to_owned(),
            last_used: Instant::now(),
            view: Arc::clone(&view),
        });
        tokio::spawn(close_when_idle(Arc::downgrade(&self.0), id.to_owned()));
        view
    }

    /// Returns a backup that this user has opened.
    pub fn get(&self, id: &str, user: Option<&str>) -> Result<Arc<OpenView>, AdminError> {
        let mut slots = lock(&self.0);
        let slot = slots
            .iter_mut()
            .find(|slot| slot.id == id && Some(&*slot.owner) == user);
        let closed = || {
            AdminError::new(
                ErrorCode::NotFound,
                "the backup has been closed: open it again".to_owned(),
            )
        };

        let slot = slot.ok_or_else(closed)?;
        slot.last_used = Instant::now();
        Ok(Arc::clone(&slot.view))
    }

    pub fn close(&self, id: &str) {
        lock(&self.0).retain(|slot| slot.id != id);
    }
}

async fn close_when_idle(slots: Weak<Mutex<Vec<Slot>>>, id: String) {
    loop {
        tokio::time::sleep(IDLE_CHECK_INTERVAL).await;
        let Some(slots) = slots.upgrade() else { return };

        let mut slots = lock(&slots);
        slots.retain(|slot| slot.last_used.elapsed() < IDLE_TIMEOUT);
        if slots.iter().all(|slot| slot.id != id) {
            return;
        }
    }
}
