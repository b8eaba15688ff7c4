//! How far the copy is, and how fast.

use tokio::time::Instant;

use super::call::Interruption;
use super::copy::Copy;

/// Progress since the last report.
pub(super) struct Progress {
    begin: Instant,
    /// Revisions of the target and of the source at that time.
    copied: i64,
    written: i64,
}

impl Progress {
    pub(super) async fn begin(copy: &Copy) -> Result<Self, Interruption> {
        Ok(Self {
            begin: Instant::now(),
            copied: copy.revision,
            written: copy.revision + copy.behind().await?,
        })
    }

    /// Describes the progress, and begins anew.
    pub(super) async fn report(&mut self, copy: &Copy) -> Result<String, Interruption> {
        let now = Self::begin(copy).await?;
        let before = std::mem::replace(self, now);
        let seconds = (self.begin - before.begin).as_secs_f64();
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
