//! The keys of a member: the index in memory, the state store on disk, and the cache between them.

pub(crate) mod compactions;
pub(crate) mod history;
mod history_start;
mod read_cache;
pub(crate) mod recovery;

use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::Index;
use kvorum_core::backend::{BackendError, RecordReader, RecoveredState};
use kvorum_core::mvcc::MvccStore;
use kvorum_core::replica::StoreAccess;
use kvorum_host::rw_lock::RwLock;
use kvorum_storage::StateStore;
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use tokio::sync::watch;

use compactions::Compactions;
use history::StoreHistory;
use history_start::HistoryStart;
use read_cache::ReadCache;

/// The store, as all threads share it.
#[derive(Debug)]
pub(crate) struct SharedStore {
    index: RwLock<MvccStore>,
    file: Arc<StateStore>,
    cache: Arc<ReadCache>,
    compactions: Compactions,
    history_start: Mutex<HistoryStart>,
    /// Last entry whose changes are all in the file.
    flushed: watch::Sender<u64>,
    /// Time at which a snapshot last replaced the state.
    replaced_at: Mutex<Option<Instant>>,
}

impl SharedStore {
    /// Combines an index with the file from which it was built.
    pub(crate) fn new(index: MvccStore, file: Arc<StateStore>, restored: &RecoveredState) -> Self {
        Self {
            cache: ReadCache::new(file.clone(), 0),
            index: RwLock::new(index),
            file,
            compactions: Compactions::new(restored),
            history_start: Mutex::default(),
            flushed: watch::Sender::new(restored.applied.0),
            replaced_at: Mutex::default(),
        }
    }

    /// Locks the index for reading. The replica cannot apply meanwhile, so never hold it during disk access.
    #[track_caller]
    pub(crate) fn read(&self) -> impl Deref<Target = MvccStore> {
        self.index.read()
    }

    /// Locks the index for writing. Only the replica thread and the store thread do.
    #[track_caller]
    pub(crate) fn write(&self) -> impl DerefMut<Target = MvccStore> {
        self.index.write()
    }

    pub(crate) const fn file(&self) -> &Arc<StateStore> {
        &self.file
    }

    /// Returns the records of the file through the cache, for range requests.
    pub(crate) fn cached_records(&self) -> Arc<dyn RecordReader> {
        self.cache.clone()
    }

    /// Returns a function that sets the size of the cache in bytes, for the memory pool.
    pub(crate) fn cache_resizer(&self) -> impl Fn(usize) + Send + Sync + use<> {
        let cache = Arc::clone(&self.cache);
        move |bytes| cache.resize(bytes)
    }

    /// Empties the cache until the memory pool resizes it.
    pub(crate) fn clear_cache(&self) {
        self.cache.resize(0);
    }

    pub(crate) const fn compactions(&self) -> &Compactions {
        &self.compactions
    }

    /// Returns the time back to which the history reaches, as of the last [`Self::refresh_history_start`].
    pub(crate) fn history_start(&self) -> Option<Timestamp> {
        self.history_start.lock().time
    }

    /// Finds the start of the history again if it may have changed. Blocks on the disk.
    pub(crate) fn refresh_history_start(&self) -> Result<(), BackendError> {
        let known = *self.history_start.lock();
        let start = known.refresh(StoreHistory(self))?;
        *self.history_start.lock() = start;
        Ok(())
    }

    pub(crate) fn set_flushed(&self, index: Index) {
        self.flushed.send_replace(index.0);
    }

    pub(crate) fn watch_flushed(&self) -> watch::Receiver<u64> {
        self.flushed.subscribe()
    }

    /// Records that a snapshot is replacing the state.
    pub(crate) fn mark_replaced(&self) {
        *self.replaced_at.lock() = Some(Instant::now());
    }

    /// Returns `true` if a read in progress may have started before a snapshot replaced the state.
    pub(crate) fn was_recently_replaced(&self) -> bool {
        /// Longer than any read takes.
        const WINDOW: Duration = Duration::from_secs(60);

        self.replaced_at
            .lock()
            .is_some_and(|at| at.elapsed() < WINDOW)
    }
}

impl StoreAccess for SharedStore {
    fn with<R>(&self, change: impl FnOnce(&mut MvccStore) -> R) -> R {
        change(&mut self.index.write())
    }
}
