//! Measures the live keys of each user who may write some.
//!
//! A measurement reads only the key index, a page at a time. It needs no fixed revision, because writes since its start are
//! counted separately. A compaction therefore cannot disturb it.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use kvorum_core::mvcc::Usage;

use crate::handle::MemberHandle;
use crate::state::shares::Measurement;

/// Pause after a measurement, in multiples of its duration, and its bounds. A flood of rejected writes thus keeps no core busy.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl MemberHandle {
    /// Brings the sizes in [`Self::holdings`] up to date. Waits for at most `timeout`, after which the work continues in the
    /// background.
    pub async fn measure_keys(&self, timeout: Duration) {
        let revision = self.shared.store.read().current();
        let measured = async {
            // Waiting here first keeps a flood of requests from leaving a task each.
            drop(self.shared.shares.measuring.lock().await);
            if !self.is_measured(revision) {
                let _ = tokio::spawn(self.clone().measure(revision)).await;
            }
        };
        let _ = tokio::time::timeout(timeout, measured).await;
    }

    /// Returns `true` if the measurement includes `revision`, and has the current permissions.
    fn is_measured(&self, revision: i64) -> bool {
        let measurement = self.shared.shares.measurement();
        measurement.is_some_and(|last| last.revision >= revision && self.has_same_writers(&last))
    }

    fn has_same_writers(&self, measurement: &Measurement) -> bool {
        let measured = measurement.writers.iter().map(|(writer, _)| writer);
        measured.eq(&self.auth().store().writers())
    }

    async fn measure(self, revision: i64) {
        let mut next_start = self.shared.shares.measuring.lock().await;

        while !self.is_measured(revision) && !self.shared.is_stopping() {
            if let Some(next_start) = *next_start {
                tokio::time::sleep_until(next_start.into()).await;
            }

            let start = Instant::now();
            let handle = self.clone();
            let measuring = tokio::task::spawn_blocking(move || handle.measure_once());
            if measuring.await.is_err() {
                return;
            }

            let pause = (start.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            *next_start = Some(Instant::now() + pause);
        }
    }

    fn measure_once(&self) {
        let shares = &self.shared.shares;
        let (revision, included) = {
            let store = self.shared.store.read();
            (store.current(), shares.unmeasured())
        };

        // Many users may have the same role.
        let writers = self.auth().store().writers();
        let ranges = writers.iter().flat_map(|writer| writer.ranges());
        let mut sizes = BTreeMap::from_iter(ranges.map(|range| (range, Usage::default())));
        for ((from, end), size) in &mut sizes {
            *size = self.measure_range(from, *end);
        }

        let writers = writers.iter().map(|writer| {
            let add = |sum, range| sum + sizes[&range];
            (writer.clone(), writer.ranges().fold(Usage::default(), add))
        });
        let writers = writers.collect();
        shares.publish(Measurement { revision, writers }, &included);
    }

    fn measure_range(&self, from: &[u8], end: Option<&[u8]>) -> Usage {
        let mut sum = Usage::default();
        let mut next = Some(from.to_vec());
        while let Some(from) = next {
            let page;
            (page, next) = self.shared.store.read().live_usage_page(&from, end);
            sum = sum + page;
        }
        sum
    }
}
