//! Measures the live keys of each user who may write some.
//!
//! The index does not know the size of a value, so the first measurement reads all live records. Later ones read only those of
//! the keys that have changed.

use std::time::{Duration, Instant};

use kvorum_core::mvcc::MvccStore;
use kvorum_core::mvcc::logical_size::RECORD_BYTES;
use kvorum_core::{Error, Revision};

use crate::handle::MemberHandle;
use crate::state::shares::Measurement;
use crate::state::shares::rule::Footprint;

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
            if let Err(error) = self.measure_once().await {
                // A compaction has overtaken it, or the member is stopping.
                tracing::debug!(%error, "failed to measure the keys of applications");
            }
            let pause = (start.elapsed() * PAUSE_FACTOR).clamp(PAUSE_MIN, PAUSE_MAX);
            *next_start = Some(Instant::now() + pause);
        }
    }

    async fn measure_once(&self) -> Result<(), Error> {
        let shares = &self.shared.shares;
        let (compacted, revision, included) = {
            let store = self.shared.store.read();
            (store.compacted(), store.current(), shares.unmeasured())
        };

        let last = shares.measurement();
        let last = last.filter(|last| last.revision >= compacted && self.has_same_writers(last));
        let mut sums = last.as_deref().cloned().unwrap_or_else(|| {
            let writers = self.auth().store().writers().into_iter();
            Measurement {
                writers: writers
                    .map(|writer| (writer, Footprint::default()))
                    .collect(),
                ..Measurement::default()
            }
        });

        let mut next = Some(Vec::new());
        while let Some(from) = next {
            let handle = self.clone();
            let page = tokio::task::spawn_blocking(move || {
                let next = handle.measure_page(&mut sums, &from, revision)?;
                Ok::<_, Error>((sums, next))
            });
            (sums, next) = page.await.map_err(|_| Error::Stopped)??;
        }

        shares.publish(Measurement { revision, ..sums }, &included);
        Ok(())
    }

    /// Adds the changes of one page of keys up to `revision`. Returns the start of the next page.
    fn measure_page(
        &self,
        sums: &mut Measurement,
        from: &[u8],
        revision: i64,
    ) -> Result<Option<Vec<u8>>, Error> {
        let (page, next) = {
            let store = self.shared.store.read();
            let oldest = if sums.revision == 0 {
                revision
            } else {
                sums.revision
            };
            if oldest < store.compacted() {
                return Err(Error::Compacted);
            }
            store.live_diff(from, sums.revision, revision)
        };

        let records = page.iter().flat_map(|diff| [diff.before, diff.after]);
        let records: Vec<Revision> = records.flatten().collect();
        let mut sizes = self.store().record_sizes(&records)?.into_iter();

        for diff in &page {
            let mut footprint = |record: Option<Revision>| match record {
                None => Ok::<_, Error>(Footprint::default()),
                Some(_) => Ok(Footprint {
                    data_bytes: sizes.next().flatten().ok_or(Error::Compacted)? + RECORD_BYTES,
                    index_bytes: MvccStore::index_cost(&diff.key) as u64,
                }),
            };
            let before = footprint(diff.before)?;
            let after = footprint(diff.after)?;

            sums.live = sums.live + after - before;
            for (writer, held) in &mut sums.writers {
                if writer.may_write(&diff.key) {
                    *held = *held + after - before;
                }
            }
        }
        Ok(next)
    }
}
