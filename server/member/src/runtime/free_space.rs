//! Free disk space and quota warnings.
//!
//! While the disk is nearly full, puts are rejected. Deletes and compactions continue, for which some space is kept free: so
//! a disk that is full of keys can be emptied through the API. This raises no alarm, and ends once there is space again.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::backend::stored_bytes_max;
use kvorum_storage::{DataDir, FullDiskWait};
use tokio::time::{Instant, timeout_at};

use crate::handle::MemberHandle;
use crate::inspect::disk_report;
use crate::runtime::state::MemberState;

/// Disk space that a flush needs in addition to its records, bytes: for pages that redb copies, and for those of removals, of
/// which it keeps up to 16 MiB in memory.
const FLUSH_BYTES: u64 = 20 << 20;
/// Space that puts leave to the log, bytes: two of the small files that it makes on a nearly full disk.
const LOG_BYTES: u64 = 8 << 20;
/// Size of the tombstone for which each key has space, bytes. Longer keys must be deleted in several steps.
const TOMBSTONE_BYTES: usize = 96;
/// Maximum of the space that puts leave free, bytes.
const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// Share of the file system that they leave free on small disks.
const RESERVE_SHARE: u64 = 16;
/// Pause before a flush tries a full disk again.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(250);

/// Share of the quota at which a warning is logged, percent.
const SOFT_PERCENT: i64 = 80;
/// Share of the quota below which the warning is reset, percent. The gap avoids repeated warnings near the limit.
const FORGET_PERCENT: i64 = 75;

/// Free space of the disk, and what the next flush needs of it, bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskSpace {
    /// Free in the file system.
    free: u64,
    /// Free in the state file. Fragmented, so only half of it counts.
    reusable: u64,
    /// Needed by the next flush.
    flush: u64,
    /// Needed to delete all keys.
    tombstones: u64,
    /// What puts leave free besides, for compactions and for writes that are on their way.
    reserve: u64,
}

impl DiskSpace {
    /// Measures the disk of a member.
    pub(crate) fn of(shared: &MemberState) -> Self {
        let path = &shared.options.data_dir;
        let total = DataDir::file_system_bytes(path).unwrap_or(u64::MAX);
        let free = DataDir::free_bytes(path).unwrap_or(u64::MAX);
        let reusable = reusable_bytes(shared);
        let store = shared.store.read();

        Self {
            free,
            reusable,
            flush: FLUSH_BYTES + store.flush_bytes_max() as u64,
            tombstones: store.key_count() * stored_bytes_max(TOMBSTONE_BYTES) as u64,
            reserve: (total / RESERVE_SHARE).min(RESERVE_BYTES_MAX),
        }
    }

    /// Returns `true` if a flush fits. One that does not would block the store thread, so it is not
    /// attempted: unflushed data stays in the log. The free parts of the state file may be too small, and do not count.
    pub(crate) fn fits_flush(&self) -> bool {
        self.fits_flush_beside(0)
    }

    /// Returns `true` if a flush fits beside a new file of this size.
    pub(crate) fn fits_flush_beside(&self, bytes: u64) -> bool {
        self.free >= self.flush + bytes
    }

    /// Returns the space that is left for puts, bytes. Deletes and compactions may have used some of the reserve, which comes
    /// back as free space of the state file.
    pub(crate) fn for_puts(&self) -> u64 {
        let in_file = (self.reusable / 2).min(self.reserve / 4 * 3);
        let kept = self.flush + self.tombstones + LOG_BYTES + self.reserve - in_file;
        self.free.saturating_sub(kept)
    }

    /// Returns `true` if a flush should not wait for its time: its records take up much of the space for puts, and may well fit
    /// into the state file.
    pub(crate) fn needs_flush(&self) -> bool {
        self.for_puts() / 4 < self.flush - FLUSH_BYTES
    }

    /// Returns `true` if a new file of this size leaves the whole reserve to puts.
    pub(crate) fn fits_file(&self, bytes: u64) -> bool {
        self.for_puts() >= bytes + self.reserve
    }

    /// Returns `true` if puts are accepted again. They need more space than before, so that they are not accepted and
    /// rejected in turns.
    pub(crate) fn fits_puts_again(&self) -> bool {
        let for_puts = self.for_puts();
        for_puts > 0 && for_puts.saturating_add(self.reusable / 2) >= self.reserve
    }
}

/// Returns the size of the data in use, and of a file that contains only this, bytes.
pub(crate) fn needed_bytes(shared: &MemberState) -> (u64, u64) {
    let in_use = u64::try_from(shared.store.read().size().in_use()).unwrap_or(0);
    (in_use, in_use + in_use / 4 + (8 << 20))
}

/// Returns about how much of the state file is free and can be used again, bytes.
fn reusable_bytes(shared: &MemberState) -> u64 {
    stored_bytes(shared).saturating_sub(needed_bytes(shared).1)
}

/// Returns the disk space of the state file, bytes. redb makes the file longer than its content, and the file system stores
/// only what was written.
pub(crate) fn stored_bytes(shared: &MemberState) -> u64 {
    disk_report::file_bytes(&shared.options.data_dir.join("state.redb"))
}

/// Records a new measurement for `admit`.
pub(crate) fn tell_space(shared: &MemberState, space: &DiskSpace) {
    let published = &shared.published;
    published
        .put_bytes_max
        .store(space.for_puts(), Ordering::Relaxed);
    published.admitted_bytes.store(0, Ordering::Relaxed);
    published.disk_measured.notify_waiters();
}

/// Counts a write of this size against the space for puts. If earlier ones may have used that up, it waits for the next
/// measurement: there is none during a flush, and fast clients could use up the reserve meanwhile.
///
/// # Errors
/// Returns `NoSpace` while the disk is nearly full, and `Timeout` if it is not measured in time.
pub(crate) async fn admit(shared: &MemberState, bytes: usize) -> Result<(), Error> {
    let published = &shared.published;
    let needed = (bytes + stored_bytes_max(bytes)) as u64;
    let mut deadline = None;
    while !published.disk_full.load(Ordering::SeqCst) {
        let admitted = published
            .admitted_bytes
            .fetch_add(needed, Ordering::Relaxed);
        if admitted < published.put_bytes_max.load(Ordering::Relaxed) {
            return Ok(());
        }

        let until = *deadline.get_or_insert(Instant::now() + shared.options.request_timeout());
        // Boxed, as few calls wait, and all would have room for it.
        let measured = Box::pin(timeout_at(until, published.disk_measured.notified()));
        measured.await.map_err(|_| Error::Timeout)?;
    }

    Err(Error::NoSpace)
}

/// Quota warning, logged once until the store has become smaller.
#[derive(Debug, Default)]
pub(crate) struct QuotaWarning {
    told: bool,
}

impl QuotaWarning {
    /// Returns `true` if the warning is to be logged now.
    fn crossed(&mut self, size: i64, quota: i64) -> bool {
        let percent = i128::from(size) * 100 / i128::from(quota.max(1));
        let before = self.told;
        self.told = if before {
            percent >= i128::from(FORGET_PERCENT)
        } else {
            percent >= i128::from(SOFT_PERCENT)
        };
        self.told && !before
    }

    /// Checks the size of the store and logs the warning.
    pub(crate) fn look(&mut self, shared: &MemberState) {
        let size = shared.store.read().size().total();
        let quota = shared.options.quota_bytes();
        if self.crossed(size, quota) {
            tracing::warn!(
                db_size_bytes = size,
                quota_bytes = quota,
                "the store has reached {SOFT_PERCENT} % of its quota: at 100 % writes are rejected unless history can be \
                 compacted; delete keys, compact, or raise --quota-backend-bytes"
            );
        }

        shared.meters.room.soft.set(i64::from(self.told));
    }
}

impl MemberHandle {
    /// Returns a description if a disk write has lasted for an election timeout or longer, which makes this member
    /// unreliable.
    #[must_use]
    pub fn disk_stall(&self) -> Option<String> {
        let waiting_ms = self
            .shared
            .published
            .disk_waiting_ms
            .load(Ordering::Relaxed);
        let waiting = Duration::from_millis(waiting_ms).max(self.liveness().log_write);
        (waiting >= self.shared.options.election_timeout).then(|| {
            let waiting_ms = waiting.as_millis();
            format!("the disk has not finished a write for {waiting_ms} ms")
        })
    }
}

/// Returns what a flush does if another program fills the disk while it runs: reject puts, and wait.
pub(crate) fn full_disk_wait(shared: &Arc<MemberState>) -> FullDiskWait {
    // The state store is part of the shared state: a weak reference avoids a cycle.
    let shared = Arc::downgrade(shared);
    FullDiskWait(Arc::new(move || {
        let Some(shared) = shared.upgrade().filter(|shared| !shared.is_stopping()) else {
            return false;
        };
        tell_disk_full(&shared, true);
        shared.published.disk_measured.notify_waiters();
        std::thread::sleep(FULL_DISK_PAUSE);
        true
    }))
}

/// Records whether the disk has space for writes, and logs a change.
pub(crate) fn tell_disk_full(shared: &MemberState, full: bool) {
    if shared.published.disk_full.swap(full, Ordering::SeqCst) == full {
        return;
    }

    shared.meters.room.full.set(i64::from(full));
    if full {
        tracing::error!(
            "the disk is almost full: writes that need more space are refused, deletes and reads continue; free some \
             space, or delete keys and compact"
        );
    } else {
        tracing::info!("the disk has space again: all writes are accepted");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_disk_full_of_keys_can_be_emptied() {
        let mut disk = DiskSpace {
            free: 300 * MIB,
            reusable: 0,
            flush: FLUSH_BYTES + 10 * MIB,
            tombstones: 100 * MIB,
            reserve: 64 * MIB,
        };
        assert!(disk.for_puts() > 0 && !disk.fits_file(64 * MIB));

        disk.free = 202 * MIB;
        assert!(disk.for_puts() == 0 && disk.fits_flush());

        // The flush alone does not bring puts back, as they would be rejected again soon.
        (disk.free, disk.flush) = (197 * MIB, FLUSH_BYTES);
        assert!(disk.for_puts() > 0 && !disk.fits_puts_again());

        // All keys are deleted at once.
        (disk.flush, disk.tombstones) = (FLUSH_BYTES + disk.tombstones, 0);
        assert!(disk.fits_flush());

        // A compaction makes the state file no smaller, and other files cannot use its space.
        (disk.free, disk.flush, disk.reusable) = (60 * MIB, FLUSH_BYTES, 500 * MIB);
        assert!(disk.fits_puts_again() && !disk.fits_file(16 * MIB));
    }

    #[test]
    fn the_soft_limit_is_told_once_each_time_it_is_crossed() {
        let mut limit = QuotaWarning::default();
        let told: Vec<bool> = [0, 79, 80, 99, 120, 76, 80, 74, 79, 81]
            .map(|size| limit.crossed(size, 100))
            .into();
        let expected = [2, 9].map(|at| (0..10).map(|n| n == at).collect::<Vec<bool>>());
        let expected: Vec<bool> = (0..10).map(|n| expected[0][n] || expected[1][n]).collect();
        assert_eq!(told, expected);
        assert!(!QuotaWarning::default().crossed(i64::MAX / 2, i64::MAX));
    }
}
