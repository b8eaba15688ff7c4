//! Snapshot of the auth store, shared by all threads of a member and replaced on every change.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use kvorum_core::auth::AuthStore;
use kvorum_host::rw_lock::RwLock;
use tokio::sync::watch;

/// Current auth store, shared by all threads.
pub(crate) struct SharedAuthStore {
    /// Checked by every request without taking a lock.
    enabled: AtomicBool,
    store: RwLock<Arc<AuthStore>>,
    generation: AtomicU64,
    changed: watch::Sender<u64>,
}

impl fmt::Debug for SharedAuthStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Omits the store, which contains password hashes.
        f.debug_struct("SharedAuthStore")
            .field("enabled", &self.enabled)
            .field("generation", &self.generation)
            .finish_non_exhaustive()
    }
}

impl SharedAuthStore {
    pub(crate) fn new(store: Arc<AuthStore>) -> Self {
        Self {
            enabled: AtomicBool::new(store.is_enabled()),
            store: RwLock::new(store),
            generation: AtomicU64::new(0),
            changed: watch::channel(0).0,
        }
    }

    /// Replaces the store. Called while the state store is locked, so that no read combines data written under the
    /// new permissions with the old permissions.
    pub(crate) fn publish(&self, store: Arc<AuthStore>) {
        let enabled = store.is_enabled();
        *self.store.write() = store;
        self.enabled.store(enabled, Ordering::SeqCst);
        let generation = self.generation.fetch_add(1, Ordering::SeqCst) + 1;
        self.changed.send_replace(generation);
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.enabled.load(Ordering::SeqCst)
    }

    pub(crate) fn current(&self) -> Arc<AuthStore> {
        self.store.read().clone()
    }

    /// Returns a counter that increases with every change.
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::SeqCst)
    }

    /// Returns a receiver for the generation counter.
    pub(crate) fn subscribe(&self) -> watch::Receiver<u64> {
        self.changed.subscribe()
    }
}
