//! Per-user limit on open live tails.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Maximum number of open tails per user.
const TAILS_MAX: usize = 16;

/// Permits for open tails, by user.
#[derive(Debug, Default)]
pub(crate) struct TailLimit(Mutex<BTreeMap<String, Arc<Semaphore>>>);

impl TailLimit {
    /// Acquires a permit for one tail, or returns `None` if the user has reached the limit.
    pub(crate) fn acquire(&self, user: &str) -> Option<OwnedSemaphorePermit> {
        let mut users = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Drop the entries of users without an open tail.
        users.retain(|_, permits| permits.available_permits() < TAILS_MAX);
        let permits = users
            .entry(user.to_owned())
            .or_insert_with(|| Arc::new(Semaphore::new(TAILS_MAX)));
        Arc::clone(permits).try_acquire_owned().ok()
    }
}
