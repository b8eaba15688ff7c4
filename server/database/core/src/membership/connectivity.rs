//! Connection history of the peers.

use std::collections::{BTreeMap, BTreeSet};

use crate::types::MemberId;

#[derive(Clone, Copy, Debug)]
struct PeerContact {
    /// Start of the current connection.
    connected_ms: Option<u64>,
    /// Times of the first and last message since the last long gap.
    messages_ms: Option<(u64, u64)>,
}

/// Tracks how long each peer has been connected.
#[derive(Clone, Debug)]
pub struct PeerConnectivity {
    idle_timeout_ms: u64,
    contacts: BTreeMap<MemberId, PeerContact>,
}

const NO_CONTACT: PeerContact = PeerContact {
    connected_ms: None,
    messages_ms: None,
};

impl PeerConnectivity {
    /// Creates a tracker without connected peers. A peer counts as disconnected if it has no connection and has sent
    /// nothing for `idle_timeout_ms`.
    #[must_use]
    pub fn new(idle_timeout_ms: u64) -> Self {
        Self {
            idle_timeout_ms,
            contacts: BTreeMap::new(),
        }
    }

    /// Records a message from a peer.
    pub fn record_message(&mut self, from: MemberId, now_ms: u64) {
        let idle_timeout_ms = self.idle_timeout_ms;
        let contact = self.contacts.entry(from).or_insert(NO_CONTACT);
        let messages = contact.messages_ms;
        let first = messages.filter(|(_, last)| now_ms.saturating_sub(*last) <= idle_timeout_ms);
        contact.messages_ms = Some((first.map_or(now_ms, |(first, _)| first), now_ms));
    }

    /// Records that a connection to a peer was established.
    pub fn record_connected(&mut self, to: MemberId, now_ms: u64) {
        let contact = self.contacts.entry(to).or_insert(NO_CONTACT);
        contact.connected_ms.get_or_insert(now_ms);
    }

    /// Records that the connection to a peer was lost.
    pub fn record_disconnected(&mut self, from: MemberId) {
        self.contacts.remove(&from);
    }

    fn connected_since(&self, contact: &PeerContact, now_ms: u64) -> Option<u64> {
        let messages = contact.messages_ms;
        let recent =
            messages.filter(|(_, last)| now_ms.saturating_sub(*last) <= self.idle_timeout_ms);
        let messages = recent.map(|(first, _)| first);
        contact.connected_ms.into_iter().chain(messages).min()
    }

    /// Returns the peers that have been connected without interruption for at least `min_duration_ms`.
    #[must_use]
    pub fn connected_for(&self, now_ms: u64, min_duration_ms: u64) -> BTreeSet<MemberId> {
        let connected = |(id, contact): (&MemberId, &PeerContact)| {
            let since = self.connected_since(contact, now_ms)?;
            (now_ms.saturating_sub(since) >= min_duration_ms).then_some(*id)
        };
        self.contacts.iter().filter_map(connected).collect()
    }
}
