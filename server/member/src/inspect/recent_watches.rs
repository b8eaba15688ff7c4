//! Number of watches that each client has opened within the last minute. Watches that are closed again count too: a
//! client that opens watches in a loop may have few at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::net::client_origin::ClientOrigin;

/// Length of a slot, and number of slots that are counted.
const SLOT_MS: u64 = 10_000;
const SLOTS: usize = 6;
/// Maximum number of clients. While so many open watches, further ones are not counted.
const CLIENTS_MAX: usize = 1024;

/// Watches opened lately, by client without port.
#[derive(Debug, Default)]
pub(crate) struct RecentWatches {
    clients: BTreeMap<Arc<ClientOrigin>, SlotCounts>,
}

/// Numbers of the last slots, newest first.
#[derive(Debug, Default)]
struct SlotCounts {
    counts: [u64; SLOTS],
    newest_slot: u64,
}

impl SlotCounts {
    /// Makes the slot of `now_ms` the newest one.
    fn advance(&mut self, now_ms: u64) {
        let slot = now_ms / SLOT_MS;
        let passed = slot.saturating_sub(self.newest_slot);
        let passed = usize::try_from(passed).map_or(SLOTS, |passed| passed.min(SLOTS));
        self.counts.rotate_right(passed);
        self.counts.iter_mut().take(passed).for_each(|n| *n = 0);
        self.newest_slot = self.newest_slot.max(slot);
    }

    fn total(&self) -> u64 {
        self.counts.iter().sum()
    }
}

impl RecentWatches {
    /// Counts one watch.
    pub(crate) fn record(&mut self, client: &Arc<ClientOrigin>, now_ms: u64) {
        if !self.clients.contains_key(client) && self.clients.len() >= CLIENTS_MAX {
            self.purge(now_ms);
            if self.clients.len() >= CLIENTS_MAX {
                return;
            }
        }

        let slots = self.clients.entry(Arc::clone(client)).or_default();
        slots.advance(now_ms);
        if let Some(newest) = slots.counts.first_mut() {
            *newest += 1;
        }
    }

    /// Returns the clients that have opened watches within the last minute, with the number of these.
    pub(crate) fn totals(
        &mut self,
        now_ms: u64,
    ) -> impl Iterator<Item = (&Arc<ClientOrigin>, u64)> {
        self.purge(now_ms);
        let clients = self.clients.iter();
        clients.map(|(client, slots)| (client, slots.total()))
    }

    fn purge(&mut self, now_ms: u64) {
        self.clients.retain(|_, slots| {
            slots.advance(now_ms);
            slots.total() > 0
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(number: usize) -> Arc<ClientOrigin> {
        Arc::new(ClientOrigin {
            user: format!("{number}"),
            ..ClientOrigin::default()
        })
    }

    fn total(recent: &mut RecentWatches, of: &ClientOrigin, now_ms: u64) -> u64 {
        let mut totals = recent.totals(now_ms);
        totals
            .find(|(client, _)| client.as_ref() == of)
            .map_or(0, |it| it.1)
    }

    #[test]
    fn a_watch_counts_for_a_minute() {
        let mut recent = RecentWatches::default();
        let loops = client(1);
        for now_ms in (5_000..65_000).step_by(1_000) {
            recent.record(&loops, now_ms);
        }

        assert_eq!(
            total(&mut recent, &loops, 65_000),
            55,
            "without the first slot"
        );
        assert_eq!(total(&mut recent, &loops, 100_000), 15);
        assert_eq!(total(&mut recent, &loops, 125_000), 0);
        assert!(recent.clients.is_empty());
    }

    #[test]
    fn no_client_takes_the_place_of_another() {
        let mut recent = RecentWatches::default();
        for number in 0..2 * CLIENTS_MAX {
            recent.record(&client(number), 1_000);
        }
        assert_eq!(recent.clients.len(), CLIENTS_MAX);
        assert_eq!(total(&mut recent, &client(0), 1_000), 1);
        recent.record(&client(CLIENTS_MAX), 90_000);
        assert_eq!(recent.clients.len(), 1, "the others have stopped");
    }
}
