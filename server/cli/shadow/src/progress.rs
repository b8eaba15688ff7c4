//! Reports replication lag and throughput.

use tokio::time::Instant;

use crate::call::Interruption;
use crate::replicator::Replicator;

/// Progress since the last report.
pub(crate) struct Progress {
    start: Instant,
    /// Revisions of the target and the source at `start`.
    copied: i64,
    written: i64,
}

impl Progress {
    pub(crate) async fn start(replicator: &Replicator) -> Result<Self, Interruption> {
        Ok(Self {
            start: Instant::now(),
            copied: replicator.revision,
            written: replicator.revision + replicator.lag().await?,
        })
    }

    /// Describes the progress and starts a new interval.
    pub(crate) async fn report(&mut self, replicator: &Replicator) -> Result<String, Interruption> {
        let now = Self::start(replicator).await?;
        let before = std::mem::replace(self, now);
        let seconds = (self.start - before.start).as_secs_f64();
        let per_second = |revisions: i64| (revisions as f64 / seconds).round();

        Ok(format!(
            "revision {}, {} behind, {} copied/s, {} written/s",
            self.copied,
            self.written - self.copied,
            per_second(self.copied - before.copied),
            per_second(self.written - before.written)
        ))
    }
}
