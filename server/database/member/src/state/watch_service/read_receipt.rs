//! Whether the client of a connection reads the watch events that were passed to it.
//!
//! A few events fit into the buffers of the sockets, so the member's own queue stays empty although the client is frozen.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

/// Shared by a connection, which obtains the client's confirmation, and its watch streams.
#[derive(Debug, Default)]
pub struct ReadReceipt {
    /// Main revision of the first event since the last ping; 0 if there is none.
    unpinged_from: AtomicI64,
    /// The same for the events before a ping that has no response yet.
    pinged_from: AtomicI64,
    /// False if the connection has no pings.
    is_obtainable: AtomicBool,
    is_requested: AtomicBool,
    is_overdue: AtomicBool,
}

impl ReadReceipt {
    /// Records that the connection pings its client.
    pub fn set_obtainable(&self) {
        self.is_obtainable.store(true, Ordering::Relaxed);
    }

    /// Returns `true` if events were passed to the connection since the last ping.
    #[must_use]
    pub fn is_expected(&self) -> bool {
        self.unpinged_from.load(Ordering::Relaxed) != 0
    }

    /// Returns `true` if a report waits for the confirmation, so that the ping must not be delayed.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        self.is_requested.load(Ordering::Relaxed)
    }

    /// Records that a ping follows the events so far. The previous one must have been confirmed.
    pub fn set_pinged(&self) {
        // In this order, another thread finds the events in at least one of the two.
        let revision = self.unpinged_from.load(Ordering::SeqCst);
        self.pinged_from.store(revision, Ordering::SeqCst);
        self.unpinged_from.store(0, Ordering::SeqCst);
        self.is_requested.store(false, Ordering::SeqCst);
    }

    /// Records that the client has responded to the ping.
    pub fn confirm(&self) {
        self.is_overdue.store(false, Ordering::Relaxed);
        self.pinged_from.store(0, Ordering::SeqCst);
    }

    /// Records that the client has not confirmed in time. Its watches lag until it does.
    pub fn set_overdue(&self) {
        self.is_overdue.store(true, Ordering::Relaxed);
    }

    /// Records that an event is passed to the connection. Another stream may be catching up, so it can be an earlier one.
    pub(crate) fn expect_from(&self, revision: i64) {
        let known = self.unpinged_from.load(Ordering::Relaxed);
        if known == 0 || revision < known {
            self.unpinged_from.store(revision, Ordering::SeqCst);
        }
    }

    /// Requests a ping for the events that have none. Returns `false` if none is needed or possible.
    pub(crate) fn request(&self) -> bool {
        let is_needed = self.is_expected()
            && self.is_obtainable.load(Ordering::Relaxed)
            && !self.is_overdue.load(Ordering::Relaxed);
        self.is_requested.fetch_or(is_needed, Ordering::SeqCst);
        is_needed
    }

    /// Returns `true` while a confirmation is about to arrive.
    pub(crate) fn is_pending(&self) -> bool {
        let is_due = self.is_requested.load(Ordering::SeqCst)
            || self.pinged_from.load(Ordering::SeqCst) != 0;
        is_due && !self.is_overdue.load(Ordering::Relaxed)
    }

    /// Returns the main revision up to which the client has confirmed the events that were sent up to `sent_revision`, or
    /// `None` if it cannot confirm any.
    pub(crate) fn confirmed_revision(&self, sent_revision: i64) -> Option<i64> {
        let first = self.unconfirmed_from();
        let confirmed = first.map_or(sent_revision, |first| sent_revision.min(first - 1));
        self.is_obtainable
            .load(Ordering::Relaxed)
            .then_some(confirmed)
    }

    /// Returns the main revision from which the client has not read its events, if its confirmation is overdue.
    pub(crate) fn unread_from(&self) -> Option<i64> {
        self.unconfirmed_from()
            .filter(|_| self.is_overdue.load(Ordering::Relaxed))
    }

    fn unconfirmed_from(&self) -> Option<i64> {
        let revisions = [&self.unpinged_from, &self.pinged_from].into_iter();
        let revisions = revisions.map(|revision| revision.load(Ordering::SeqCst));
        revisions.filter(|revision| *revision != 0).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn response_confirms_only_the_events_before_its_ping() {
        let receipt = ReadReceipt::default();
        assert_eq!(receipt.confirmed_revision(9), None);
        receipt.set_obtainable();

        receipt.expect_from(5);
        receipt.set_pinged();
        receipt.expect_from(8);
        assert_eq!(receipt.confirmed_revision(9), Some(4));

        receipt.confirm();
        assert_eq!(receipt.confirmed_revision(9), Some(7));

        assert!(receipt.request() && receipt.is_pending());
        receipt.set_pinged();
        receipt.confirm();
        assert_eq!(receipt.confirmed_revision(9), Some(9));
        assert!(!receipt.request() && !receipt.is_pending());
    }
}
