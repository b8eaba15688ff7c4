//! Number of watches that each client opened within the last minute. Closed watches count too, because a client that
//! opens watches in a loop may have few open at any time.

use std::collections::BTreeMap;
use std::sync::Arc;

use kvorum_telemetry::ClientOrigin;

/// Slot length, and number of slots in the window.
const SLOT_MS: u64 = 10_000;
const SLOTS: usize = 6;
/// Maximum number of tracked clients. Further clients are not counted.
const CLIENTS_MAX: usize = 1024;

/// Recently opened watches by client, ignoring the port.
#[derive(Debug, Default)]
pub(crate) struct RecentWatches {
    clients: BTreeMap<Arc<ClientOrigin>, SlotCounts>,
}

/// Counts per slot, newest first.
#[derive(Debug, Default)]
struct SlotCounts {
    counts: [u64; SLOTS],
    newest_slot: u64,
}

impl SlotCounts {
    /// Advances the window to `now_ms`.
    fn advance(&mut self, now_ms: u64) {
        let slot = now_ms / SLOT_MS;
        let elapsed = slot.saturating_sub(self.newest_slot);
        let elapsed = usize::try_from(elapsed).map_or(SLOTS, |elapsed| elapsed.min(SLOTS));
        self.counts.rotate_right(elapsed);
        self.counts.iter_mut().take(elapsed).for_each(|n| *n = 0);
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

    /// Returns the number of watches that each client opened within the last minute.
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

    fn total(recent: &mut RecentWatches, origin: &ClientOrigin, now_ms: u64) -> u64 {
        let mut totals = recent.totals(now_ms);
        totals
            .find(|(client, _)| client.as_ref() == origin)
            .map_or(0, |entry| entry.1)
    }

    #[test]
    fn counts_watches_for_one_minute() {
        let mut recent = RecentWatches::default();
        let looping = client(1);
        for now_ms in (5_000..65_000).step_by(1_000) {
            recent.record(&looping, now_ms);
        }

        assert_eq!(
            total(&mut recent, &looping, 65_000),
            55,
            "without the first slot"
        );
        assert_eq!(total(&mut recent, &looping, 100_000), 15);
        assert_eq!(total(&mut recent, &looping, 125_000), 0);
        assert!(recent.clients.is_empty());
    }

    #[test]
    fn does_not_evict_active_clients() {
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
