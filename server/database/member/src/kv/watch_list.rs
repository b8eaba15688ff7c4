//! Watches of all clients of this member, for administrators.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use kvorum_core::watch::{WatcherKey, WatcherLag, WatcherStatus};
use kvorum_telemetry::ClientOrigin;

use crate::handle::MemberHandle;
use crate::state::watch_service::ended_watches::EndedWatch;

/// Maximum number of clients in a list.
const CLIENTS_MAX: usize = 1000;
/// Reason in the last response of a watch that an administrator has canceled.
const CANCEL_REASON: &str = "kvorum: an administrator has canceled this watch";
/// Time for which a report waits for the responses to its pings, and the interval at which it looks for them.
const CONFIRMATION_TIMEOUT: Duration = Duration::from_millis(250);
const CONFIRMATION_POLL: Duration = Duration::from_millis(10);

/// ID of a watch on its member. Never reused, even across restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchRef {
    run_id: u64,
    hub: usize,
    key: WatcherKey,
}

impl fmt::Display for WatchRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}-{:x}-{:x}", self.run_id, self.hub, self.key.0)
    }
}

/// Error from parsing a [`WatchRef`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid watch ID")]
pub struct WatchRefError;

impl FromStr for WatchRef {
    type Err = WatchRefError;

    fn from_str(text: &str) -> Result<Self, WatchRefError> {
        let parts: Vec<&str> = text.split('-').collect();
        let [run_id, hub, key] = parts[..] else {
            return Err(WatchRefError);
        };

        let number = |digits: &str| u64::from_str_radix(digits, 16).map_err(|_| WatchRefError);
        Ok(Self {
            run_id: number(run_id)?,
            hub: usize::try_from(number(hub)?).map_err(|_| WatchRefError)?,
            key: WatcherKey(number(key)?),
        })
    }
}

/// Watch of a client.
#[derive(Clone, Debug)]
pub struct ClientWatch {
    /// ID for canceling it.
    pub id: WatchRef,
    /// Client that opened it.
    pub client: Arc<ClientOrigin>,
    /// Interval, position and counters.
    pub status: WatcherStatus,
    /// Main revision up to which the client has confirmed its events; `None` if it cannot confirm any.
    pub confirmed_revision: Option<i64>,
    /// Time since its creation, in milliseconds.
    pub age_ms: u64,
}

/// All watches of one client.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchClient {
    /// The client, without the port, which differs per connection.
    pub client: ClientOrigin,
    /// Number of streams with watches.
    pub streams: u64,
    /// Number of watches.
    pub watches: u64,
    /// Number of watches whose events the client has not read for more than half a second.
    pub lagging: u64,
    /// Largest lag in revisions, and total size of the responses queued for the client.
    pub lag: WatcherLag,
    /// Number of watches opened within the last minute, including closed ones.
    pub opened: u64,
}

/// Watches of one member.
#[derive(Clone, Debug, Default)]
pub struct WatchList {
    /// Up to 1,000 clients that have or recently opened watches, those furthest behind first.
    pub clients: Vec<WatchClient>,
    /// Number of watches of all clients.
    pub total: u64,
    /// Number of lagging watches of all clients.
    pub lagging: u64,
    /// The watches that are furthest behind.
    pub watches: Vec<ClientWatch>,
}

impl MemberHandle {
    /// Pings the clients that have unconfirmed events, and waits briefly for their responses. A connection otherwise pings so
    /// rarely that the latest change of a busy prefix would never be confirmed.
    pub async fn confirm_deliveries(&self) {
        let mut pending = Vec::new();
        for service in self.shared.io_threads.watch_services().iter() {
            pending.extend(service.lock().request_receipts());
        }

        let deadline = Instant::now() + CONFIRMATION_TIMEOUT;
        while !pending.is_empty() && Instant::now() < deadline {
            tokio::time::sleep(CONFIRMATION_POLL).await;
            pending.retain(|receipt| receipt.is_pending());
        }
    }

    /// Returns the watching clients, and the `limit` watches that are furthest behind.
    #[must_use]
    pub fn watches(&self, limit: usize) -> WatchList {
        let now_ms = self.shared.clock.now_ms();
        let hubs = self.shared.io_threads.watch_services();
        let mut list = WatchList::default();
        let mut clients: BTreeMap<Arc<ClientOrigin>, WatchClient> = BTreeMap::new();
        for (hub, service) in hubs.iter().enumerate() {
            let mut streams = service.lock();
            streams.update_unread();
            let status = streams.hub.status(limit);
            for stream in &status.streams {
                let origin = streams.counted_client(stream.id);
                let client = clients.entry(origin).or_default();
                client.streams += 1;
                client.watches += stream.watchers;
                client.lagging += stream.lagging;
                client.lag.revisions = client.lag.revisions.max(stream.lag.revisions);
                client.lag.bytes += stream.lag.bytes;
                list.total += stream.watchers;
                list.lagging += stream.lagging;
            }

            list.watches
                .extend(status.watchers.into_iter().map(|status| ClientWatch {
                    id: self.watch_ref(hub, status.key),
                    client: streams.client(status.stream),
                    confirmed_revision: streams.confirmed_revision(&status),
                    age_ms: now_ms.saturating_sub(status.created_ms),
                    status,
                }));
            for (origin, opened) in streams.recent.totals(now_ms) {
                clients.entry(origin.clone()).or_default().opened += opened;
            }
        }

        list.watches.sort_by_key(|watch| Reverse(watch.status.lag));
        list.watches.truncate(limit);
        let clients = clients.into_iter();
        list.clients = clients
            .map(|(client, totals)| WatchClient {
                client: ClientOrigin::clone(&client),
                ..totals
            })
            .collect();

        let rank = |client: &WatchClient| {
            (
                client.lagging > 0,
                client.lag,
                client.opened,
                client.watches,
            )
        };
        list.clients.sort_by_key(|client| Reverse(rank(client)));
        list.clients.truncate(CLIENTS_MAX);
        list
    }

    /// Returns the watches that have ended within the last day.
    #[must_use]
    pub fn ended_watches(&self) -> Vec<EndedWatch> {
        let mut watches = Vec::new();
        for service in self.shared.io_threads.watch_services().iter() {
            watches.extend(service.lock().ended.recent(Instant::now()).cloned());
        }
        watches
    }

    /// Cancels a watch and notifies its client. Returns the watch's last state, or `None` if it no longer exists.
    #[must_use]
    pub fn cancel_watch(&self, id: WatchRef) -> Option<ClientWatch> {
        if id.run_id != self.shared.run_id {
            return None;
        }

        let service = self.shared.io_threads.watch_services().get(id.hub)?.clone();
        let current = self.shared.store.read().current();
        let mut streams = service.lock();
        let status = streams.hub.cancel_watcher(id.key, CANCEL_REASON, current)?;
        service.count_watchers(&streams);
        streams.wake();

        Some(ClientWatch {
            confirmed_revision: streams.confirmed_revision(&status),
            id,
            client: streams.client(status.stream),
            age_ms: self.shared.clock.now_ms().saturating_sub(status.created_ms),
            status,
        })
    }

    fn watch_ref(&self, hub: usize, key: WatcherKey) -> WatchRef {
        WatchRef {
            run_id: self.shared.run_id,
            hub,
            key,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn id_round_trips() {
        let id = WatchRef {
            run_id: 0xfedc,
            hub: 2,
            key: WatcherKey(300),
        };
        assert_eq!(id.to_string(), "fedc-2-12c");
        assert_eq!(id.to_string().parse(), Ok(id));

        for invalid in ["", "1-2", "1-2-3-4", "1-2-x", "1--3"] {
            assert_eq!(invalid.parse::<WatchRef>(), Err(WatchRefError), "{invalid}");
        }
    }
}
