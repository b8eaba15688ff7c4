//! A light write load that shows when a cluster accepts writes.
//!
//! Writes start at a constant rate, whether or not earlier ones have completed, so a lost write delays no other.

use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use kvorum_tests::until::{POLL_INTERVAL, WAIT_TIMEOUT, within};
use tokio::{
    sync::oneshot,
    task::JoinSet,
    time::{MissedTickBehavior, interval, timeout},
};

use super::join;
use crate::{
    client::{Client, ConnectOptions},
    keyspace::KeyNumber,
    load::new_runtime,
    request,
};

const WRITE_INTERVAL: Duration = Duration::from_millis(50);
/// The default of etcdctl, and longer than any single stall.
const WRITE_TIMEOUT: Duration = Duration::from_secs(5);
const KEYS: u64 = 30;
const VALUE: Bytes = Bytes::from_static(&[b'v'; 256]);

struct Write {
    started: Instant,
    /// `None` if the write failed or timed out.
    acknowledged: Option<Instant>,
}

/// The completed writes.
#[derive(Clone, Default)]
pub(super) struct Probe(Arc<Mutex<Vec<Write>>>);

impl Probe {
    /// Writes to the endpoints in turn while `action` runs, then waits for the writes in flight.
    pub(super) fn during<T>(
        &self,
        endpoints: &[ConnectOptions],
        action: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let runtime = new_runtime()?;
        let clients = endpoints
            .iter()
            .map(|endpoint| runtime.block_on(Client::connect(endpoint)))
            .collect::<Result<Vec<_>>>()?;

        thread::scope(|scope| {
            let (stop, stopped) = oneshot::channel();
            let writer = scope.spawn(|| runtime.block_on(self.write(&clients, stopped)));

            let result = self.wait_for_write(Instant::now()).and_then(|_| action());
            drop(stop);
            join(writer).and(result)
        })
    }

    /// Waits until a write that started after `since` is acknowledged, and returns the time from `since` to that.
    /// Older writes do not count: a leader can complete them and then lose its leadership.
    pub(super) fn wait_for_write(&self, since: Instant) -> Result<Duration> {
        within(WAIT_TIMEOUT, POLL_INTERVAL, || {
            self.first_write(since).ok_or(())
        })
        .ok()
        .with_context(|| format!("no write was acknowledged for {WAIT_TIMEOUT:?}"))
    }

    pub(super) fn failed_writes(&self) -> usize {
        self.writes()
            .iter()
            .filter(|write| write.acknowledged.is_none())
            .count()
    }

    fn first_write(&self, since: Instant) -> Option<Duration> {
        let writes = self.writes();
        let later = writes.iter().filter(|write| write.started >= since);
        Some(later.filter_map(|write| write.acknowledged).min()? - since)
    }

    fn writes(&self) -> MutexGuard<'_, Vec<Write>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn write(&self, clients: &[Client], mut stopped: oneshot::Receiver<()>) {
        let mut ticks = interval(WRITE_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let mut in_flight = JoinSet::new();

        for (client, key) in clients.iter().cycle().zip((0..KEYS).cycle()) {
            tokio::select! {
                _ = ticks.tick() => {}
                _ = &mut stopped => break,
            }

            let (mut client, probe) = (client.clone(), self.clone());
            in_flight.spawn(async move {
                let started = Instant::now();
                let result = timeout(
                    WRITE_TIMEOUT,
                    client.put(request::put(KeyNumber(key), VALUE)),
                )
                .await;
                let acknowledged = matches!(result, Ok(Ok(_))).then(Instant::now);
                probe.writes().push(Write {
                    started,
                    acknowledged,
                });
            });
            while in_flight.try_join_next().is_some() {}
        }

        in_flight.join_all().await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovery_ignores_older_and_failed_writes() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let probe = Probe::default();
        for (started, acknowledged) in [(0, Some(3)), (2, None), (3, Some(9)), (4, Some(7))] {
            probe.writes().push(Write {
                started: at(started),
                acknowledged: acknowledged.map(at),
            });
        }

        assert_eq!(probe.first_write(at(2)), Some(Duration::from_secs(5)));
        assert_eq!(probe.first_write(at(5)), None);
        assert_eq!(probe.failed_writes(), 1);
    }
}
