//! Whether the client of a connection reads the watch events that were passed to it.
//!
//! A few events fit into the buffers of the sockets, so the member's own queue stays empty although the client is frozen.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Shared by a connection, which obtains the client's confirmation, and its watch streams.
#[derive(Debug, Default)]
pub struct ReadReceipt {
    /// Main revision of the first event since the last confirmation; 0 if there is none.
    first_revision: AtomicI64,
    is_overdue: AtomicBool,
}

impl ReadReceipt {
    /// Returns `true` if events were passed to the connection since the last confirmation.
    #[must_use]
    pub fn is_expected(&self) -> bool {
        self.first_revision.load(Ordering::Relaxed) != 0
    }

    /// Records that the client has read from the connection.
    pub fn confirm(&self) {
        self.is_overdue.store(false, Ordering::Relaxed);
        self.first_revision.store(0, Ordering::Relaxed);
    }

    /// Records that the client has not confirmed in time. Its watches lag until it does.
    pub fn set_overdue(&self) {
        self.is_overdue.store(true, Ordering::Relaxed);
    }

    pub(crate) fn expect_from(&self, revision: i64) {
        self.first_revision.store(revision, Ordering::Relaxed);
    }

    /// Returns the main revision from which the client has not read its events, if its confirmation is overdue.
    pub(crate) fn unread_from(&self) -> Option<i64> {
        let revision = self.first_revision.load(Ordering::Relaxed);
        (revision != 0 && self.is_overdue.load(Ordering::Relaxed)).then_some(revision)
    }
}
