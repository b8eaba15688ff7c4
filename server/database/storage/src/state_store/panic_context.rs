//! Attribution of panics to a corrupt state file.
//!
//! redb trusts the structure of its pages and panics on some corruption. If panics abort, this cannot become an error,
//! but the panic hook can report the corrupt file instead of a bug.

use std::cell::Cell;
use std::ops::{Deref, DerefMut};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use redb::Database;

use crate::error::StorageError;

static FILE: Mutex<Option<PathBuf>> = Mutex::new(None);

thread_local! {
    static DEPTH: Cell<u32> = const { Cell::new(0) };
}

/// Records the path of the opened file.
pub(super) fn set_file(path: &Path) {
    *FILE.lock().unwrap_or_else(PoisonError::into_inner) = Some(path.to_path_buf());
}

/// Guard that marks the current thread as inside redb.
#[derive(Debug)]
pub(super) struct RedbCallGuard(());

impl RedbCallGuard {
    pub(super) fn enter() -> Self {
        DEPTH.with(|depth| depth.set(depth.get().saturating_add(1)));
        Self(())
    }
}

impl Drop for RedbCallGuard {
    fn drop(&mut self) {
        DEPTH.with(|depth| depth.set(depth.get().saturating_sub(1)));
    }
}

/// Database that is also dropped under a `RedbCallGuard`.
#[derive(Debug)]
pub(super) struct GuardedDatabase {
    db: Option<Database>,
    replaced: AtomicBool,
    access_blocked: Arc<AtomicBool>,
}

impl GuardedDatabase {
    /// Creates the wrapper. `access_blocked` is the flag that blocks the backend's access to the file.
    pub(super) fn new(db: Database, access_blocked: Arc<AtomicBool>) -> Self {
        Self {
            db: Some(db),
            replaced: AtomicBool::new(false),
            access_blocked,
        }
    }

    /// Marks the file as replaced. It stays readable for its remaining readers and is then closed without a final
    /// commit.
    pub(super) fn mark_replaced(&self) {
        self.replaced.store(true, Ordering::SeqCst);
    }

    /// Prevents redb's final commit to a replaced file. If the file was replaced because of corruption, that commit
    /// could panic.
    fn block_final_commit(&mut self) {
        self.access_blocked.store(true, Ordering::SeqCst);
        // redb checks for earlier backend errors before it writes, and this call makes it see one.
        if let Some(db) = &mut self.db {
            let _expected_error = db.check_integrity();
        }
    }
}

impl Deref for GuardedDatabase {
    type Target = Database;

    fn deref(&self) -> &Database {
        self.db.as_ref().expect("taken only when it is dropped")
    }
}

impl DerefMut for GuardedDatabase {
    fn deref_mut(&mut self) -> &mut Database {
        self.db.as_mut().expect("taken only when it is dropped")
    }
}

impl Drop for GuardedDatabase {
    fn drop(&mut self) {
        let _guard = RedbCallGuard::enter();
        if self.replaced.load(Ordering::SeqCst) {
            self.block_final_commit();
        }
        drop(self.db.take());
    }
}

/// Converts a panic of the current thread into a corruption error if the thread was inside redb. For panic hooks.
#[must_use]
pub fn panic_as_corruption(panic: &str) -> Option<StorageError> {
    if DEPTH.try_with(Cell::get).unwrap_or(0) == 0 {
        return None;
    }
    // A panic hook must not block: the panicking thread may hold the lock.
    let file = FILE.try_lock().ok()?.clone()?;
    let reason = format!("invalid redb structure ({panic})");
    Some(StorageError::corrupt_file(file, reason))
}
