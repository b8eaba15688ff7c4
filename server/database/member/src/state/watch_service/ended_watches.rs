//! The watches of each instance that have ended, so that one that has not come back can be found.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_admin_api::deliveries::GONE_RETENTION_MS;
use kvorum_core::watch::WatcherStatus;
use kvorum_telemetry::ClientOrigin;

const RETENTION: Duration = Duration::from_millis(GONE_RETENTION_MS);
/// Maximum number of watches of one instance, and of instances.
const INSTANCE_WATCHES_MAX: usize = 8;
const INSTANCES_MAX: usize = 512;

/// Longest key or range end of a watch whose deliveries are reported, in bytes.
pub const REPORTED_KEY_BYTES_MAX: usize = 256;

/// Watch that has ended.
#[derive(Clone, Debug)]
pub struct EndedWatch {
    /// User of the client; empty without one.
    pub user: String,
    /// Address of the client.
    pub address: IpAddr,
    /// Its last state.
    pub status: WatcherStatus,
    /// Main revision up to which the client had confirmed its events; `None` if it could not confirm any.
    pub confirmed_revision: Option<i64>,
    /// Time at which it ended.
    pub ended: Instant,
}

/// The ended watches of each instance, oldest first.
#[derive(Debug, Default)]
pub(crate) struct EndedWatches(BTreeMap<(String, IpAddr), Vec<EndedWatch>>);

impl EndedWatches {
    pub(crate) fn record(
        &mut self,
        client: &ClientOrigin,
        status: WatcherStatus,
        confirmed_revision: Option<i64>,
        now: Instant,
    ) {
        let is_short = status.first_key.len().max(status.range_end.len()) <= REPORTED_KEY_BYTES_MAX;
        let Some(address) = client.address.filter(|_| is_short) else {
            return;
        };

        let instance = (client.user.clone(), address);
        if self.0.len() >= INSTANCES_MAX && !self.0.contains_key(&instance) {
            self.evict_oldest_instance();
        }

        let watches = self.0.entry(instance).or_default();
        watches.retain(|watch| {
            (&watch.status.first_key, &watch.status.range_end)
                != (&status.first_key, &status.range_end)
        });
        watches.push(EndedWatch {
            user: client.user.clone(),
            address,
            // The keys may be slices of a large request.
            status: WatcherStatus {
                first_key: Bytes::copy_from_slice(&status.first_key),
                range_end: Bytes::copy_from_slice(&status.range_end),
                ..status
            },
            confirmed_revision,
            ended: now,
        });

        // Each wait for a lock watches another single key, which must not displace the instance's folders.
        if watches.len() > INSTANCE_WATCHES_MAX {
            let single = watches
                .iter()
                .position(|watch| watch.status.range_end.is_empty());
            watches.remove(single.unwrap_or(0));
        }
    }

    fn evict_oldest_instance(&mut self) {
        let latest = |watches: &[EndedWatch]| watches.last().map(|watch| watch.ended);
        let oldest = self.0.iter().min_by_key(|(_, watches)| latest(watches));
        if let Some(instance) = oldest.map(|(instance, _)| instance.clone()) {
            self.0.remove(&instance);
        }
    }

    /// Returns the watches of the last day.
    pub(crate) fn recent(&self, now: Instant) -> impl Iterator<Item = &EndedWatch> {
        let watches = self.0.values().flatten();
        watches.filter(move |watch| now.saturating_duration_since(watch.ended) < RETENTION)
    }
}

#[cfg(test)]
mod tests {
    use kvorum_core::watch::{StreamId, WatcherKey, WatcherLag};

    use super::*;

    fn status(key: String, range_end: &'static str) -> WatcherStatus {
        WatcherStatus {
            key: WatcherKey(1),
            stream: StreamId(1),
            first_key: key.into(),
            range_end: range_end.into(),
            first_revision: 1,
            created_ms: 0,
            events: 0,
            sent_revision: 1,
            lag: WatcherLag::default(),
            is_lagging: false,
        }
    }

    fn client(number: u32) -> ClientOrigin {
        ClientOrigin {
            address: Some(number.to_be_bytes().into()),
            ..ClientOrigin::default()
        }
    }

    #[test]
    fn one_instance_displaces_neither_its_folders_nor_others() {
        let (mut ended, now) = (EndedWatches::default(), Instant::now());
        for number in [1, 2, 2] {
            ended.record(
                &client(number),
                status("config/".into(), "config0"),
                None,
                now,
            );
        }
        for lock in 0..10_000 {
            ended.record(&client(2), status(format!("locks/{lock}"), ""), None, now);
        }

        let folders = ended
            .recent(now)
            .filter(|watch| watch.status.first_key == "config/");
        assert_eq!(folders.count(), 2);
        assert_eq!(ended.recent(now).count(), 1 + INSTANCE_WATCHES_MAX);
        assert_eq!(ended.recent(now + RETENTION).count(), 0);
    }

    #[test]
    fn keeps_the_latest_instances() {
        let (mut ended, start) = (EndedWatches::default(), Instant::now());
        for number in (0..600).rev() {
            let now = start + Duration::from_secs(600 - u64::from(number));
            ended.record(&client(number), status("a".into(), "b"), None, now);
        }

        let kept = Vec::from_iter(ended.recent(start).map(|watch| Some(watch.address)));
        assert_eq!(kept.len(), INSTANCES_MAX);
        assert_eq!(kept[0], client(0).address);
    }
}
