//! Reads files again, and compares them with the digests in their entries. That needs no recovery key.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tracing::{error, info};

use crate::backup_target::{BackupTarget, TargetError};
use crate::format::{BackupFile, Digest, Entry};

/// Average download that the rounds may cause, in bytes per [`ROUND_INTERVAL_MIN`].
const BUDGET_BYTES: u64 = 1 << 20;
pub(super) const ROUND_INTERVAL_MIN: Duration = Duration::from_hours(1);
/// What a request costs beside its file, in bytes.
const REQUEST_BYTES: u64 = 2 << 10;
/// Number of consecutive failures after which a file counts as corrupt, if the target has served another file each time.
pub(super) const FAILURES_MAX: u32 = 10;

/// The download that a round over some files causes.
#[derive(Clone, Copy, Debug)]
pub(super) struct RoundCost(u64);

impl RoundCost {
    pub(super) fn of(folder: &BackupTarget, entries: &[Entry]) -> Self {
        let cost = |entry: &Entry| folder.known().size(entry.content()) + REQUEST_BYTES;
        Self(entries.iter().map(cost).sum())
    }

    /// Returns `true` if even a member that restarts all the time can afford a round after each start.
    pub(super) const fn is_small(self) -> bool {
        self.0 <= BUDGET_BYTES
    }

    /// Returns the time between two rounds. Whatever its size, a snapshot is read once before the next one replaces it.
    pub(super) fn interval(self, snapshot_interval: Duration) -> Duration {
        let budgets = u32::try_from(self.0.div_ceil(BUDGET_BYTES)).unwrap_or(u32::MAX);
        (ROUND_INTERVAL_MIN * budgets).min(snapshot_interval / 2)
    }
}

/// Returns the first of `entries` that fit into the budget together. One that exceeds it alone is left to the rounds.
pub(super) fn within_budget(folder: &BackupTarget, mut entries: Vec<Entry>) -> Vec<Entry> {
    let mut total = RoundCost(0);
    entries.retain(|entry| {
        let cost = RoundCost::of(folder, &[*entry]);
        if cost.is_small() {
            total.0 += cost.0;
        }
        cost.is_small() && total.is_small()
    });
    entries
}

/// Progress within one file. It outlasts an error, so that a bad link does not download a large snapshot many times.
#[derive(Default)]
struct Progress {
    digest: Digest,
    offset: u64,
    /// Whether the previous pass has given a wrong digest.
    has_mismatch: bool,
    failures: u32,
}

/// The files that remain to be read.
#[derive(Default)]
pub(super) struct Rereading {
    queue: VecDeque<Entry>,
    first: Progress,
}

impl Rereading {
    pub(super) fn add(&mut self, entries: impl IntoIterator<Item = Entry>) {
        self.queue.extend(entries);
    }

    pub(super) fn is_done(&self) -> bool {
        self.queue.is_empty()
    }

    /// Reads files until `deadline`. Returns `true` if one is not what the last listing took it for.
    ///
    /// After an error, the next call continues there. `others` are files that show whether the target works at all.
    pub(super) async fn advance(
        &mut self,
        folder: &BackupTarget,
        others: &[BackupFile],
        deadline: Instant,
    ) -> Result<bool, TargetError> {
        let mut has_changed = false;
        while let Some(entry) = self.queue.front().copied()
            && Instant::now() < deadline
        {
            let file = entry.content();
            let (known, location) = (folder.known(), folder.location(file));
            let had_fault = known.has_fault(file);

            has_changed |= match self.read(folder, file).await {
                Ok((digest, bytes)) if digest == entry.digest => {
                    known.set_intact(file, bytes);
                    if had_fault {
                        info!(file = location, "backup file is intact again");
                    }
                    had_fault
                }
                // Its size already tells, and will also tell when it is whole again.
                Ok((_, bytes)) if bytes < known.size(file).max(1) => !had_fault,
                // The link may be at fault.
                Ok(_) if !had_fault && !self.first.has_mismatch => {
                    self.first.has_mismatch = true;
                    continue;
                }
                Ok(_) => {
                    error!(file = location, "backup file is corrupt");
                    known.set_altered(file);
                    !had_fault
                }
                // The next call repeats it, after the listing that the earlier files need.
                Err(_) if has_changed => break,
                Err(error) if error.is_not_found() => {
                    folder.check_exists().await?;
                    true
                }
                Err(error) => {
                    self.first.failures += u32::from(serves_other(folder, file, others).await);
                    // A known fault must not hold up the other files.
                    let is_unchanged = had_fault && self.first.offset == 0;
                    if self.first.failures < if is_unchanged { 1 } else { FAILURES_MAX } {
                        return Err(error);
                    }
                    error!(%error, "backup file is unreadable");
                    known.set_unreadable(file);
                    !had_fault
                }
            };

            self.queue.pop_front();
            self.first = Progress::default();
        }
        Ok(has_changed)
    }

    /// Reads the rest of a file, and returns its digest and its size.
    async fn read(
        &mut self,
        folder: &BackupTarget,
        file: BackupFile,
    ) -> Result<(u128, u64), TargetError> {
        let progress = &mut self.first;
        if progress.offset == 0 || progress.offset < folder.size_of(file).await? {
            let start = progress.offset;
            let add = |part: &[u8]| {
                progress.digest.update(part);
                progress.offset += part.len() as u64;
                progress.failures = 0;
            };
            folder.read_from(file, start, add).await?;
        }

        let digest = std::mem::take(&mut progress.digest).finish();
        Ok((digest, std::mem::take(&mut progress.offset)))
    }
}

async fn serves_other(folder: &BackupTarget, failed: BackupFile, others: &[BackupFile]) -> bool {
    match others.iter().rfind(|other| **other != failed) {
        Some(other) => folder.get_part(*other, 0..1).await.is_ok(),
        None => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rounds_stay_within_the_budget_or_come_once_for_each_snapshot() {
        let hours = |bytes| {
            let interval = RoundCost(bytes).interval(Duration::from_hours(24));
            interval.as_secs() / 3600
        };
        assert_eq!([10 << 10, 5 << 20, 8 << 30].map(hours), [1, 5, 12]);
    }
}
