//! Free disk space and quota warnings.
//!
//! While the disk is nearly full, puts are rejected. Deletes and compactions continue, using reserved space, so a disk
//! that is full of keys can be emptied through the API. This raises no alarm and ends once space is available again.
//!
//! The [default quota](super::disk_quota) keeps a member from getting there on a disk of its own. The limits that follow
//! the free space are for a disk that it shares, and for a configured quota.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use kvorum_admin_api::QuotaSource;
use kvorum_core::backend::stored_bytes_max;
use kvorum_host::allocated_bytes;
use kvorum_storage::data_dir::STATE;
use kvorum_storage::{DataDir, FullDiskWait};

use crate::cluster::earlier_files;
use crate::handle::MemberHandle;
use crate::state::MemberState;

/// Disk space that a flush needs in addition to its records: for redb's copy-on-write pages, and for up to 16 MiB of
/// buffered removals.
const FLUSH_BYTES: u64 = 20 << 20;
/// Part of `FLUSH_BYTES` for which free pages of the state file can stand in.
const FLUSH_IN_FILE_BYTES_MAX: u64 = 12 << 20;
/// Disk space for entries that are accepted while no flush is possible. It is enough for many deletes.
const PAUSED_FLUSH_BYTES: u64 = 4 << 20;
/// Space reserved for the log: a few of the small segments that it creates on a nearly full disk.
const LOG_BYTES: u64 = 8 << 20;
/// Space reserved per key for its tombstone. Longer keys may have to be deleted in several steps.
const TOMBSTONE_BYTES: usize = 96;
/// Maximum size of the reserve that puts leave free.
const RESERVE_BYTES_MAX: u64 = 64 << 20;
/// On small disks, the reserve is the file system size divided by this value.
const RESERVE_DIVISOR: u64 = 16;
/// Space for puts below which a disk is low. On a small disk, it is the size divided by `LOW_DIVISOR`.
const LOW_BYTES_MAX: u64 = 2 << 30;
const LOW_DIVISOR: u64 = 10;
/// The next flush may need the free space divided by this value. Meanwhile, the log holds the same data, and the
/// entries for the flush after it.
const FLUSH_DIVISOR: u64 = 6;
/// The store may grow by the available space divided by this value before history is compacted. The history then takes
/// up to twice that, in a state file of up to twice its size, which leaves half of the space for a snapshot.
const GROWTH_DIVISOR: u64 = 8;
const GROWTH_BYTES_MIN: u64 = 2 << 20;
/// Puts may take their space divided by this value between two measurements. A compaction needs several passes of the
/// store thread until its pages can be reused, and faster clients would fill the disk with history meanwhile.
pub(crate) const PUT_STEP_DIVISOR: u64 = 16;
/// A log segment is at most the file system size divided by this value. The log keeps about four.
const SEGMENT_DIVISOR: u64 = 64;
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// Delay before a flush retries on a full disk.
const FULL_DISK_PAUSE: Duration = Duration::from_millis(250);

/// Use of the quota at which a warning is logged, in percent.
const WARNING_PERCENT: i64 = 80;
/// Use of the quota below which the warning is reset, in percent. The gap avoids repeated warnings near the limit.
const WARNING_RESET_PERCENT: i64 = 75;

/// Free disk space and the reservations against it, in bytes.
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
    /// Additional reserve for compactions and in-flight writes.
    reserve: u64,
}

impl DiskSpace {
    /// Measures the disk of a member.
    pub(crate) fn measure(shared: &MemberState) -> Self {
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
            reserve: (total / RESERVE_DIVISOR).min(RESERVE_BYTES_MAX),
        }
    }

    /// Returns `true` if a flush fits. A flush that does not fit would block the store thread, so it is skipped and the
    /// data stays in the log. Free pages in the state file may be too small for its records.
    pub(crate) fn fits_flush(&self) -> bool {
        self.fits_flush_with(0)
    }

    /// Returns `true` if a flush fits in addition to a new file of this size.
    pub(crate) fn fits_flush_with(&self, bytes: u64) -> bool {
        let in_file = (self.reusable / 2).min(FLUSH_IN_FILE_BYTES_MAX);
        self.free >= self.flush + bytes - in_file
    }

    /// Returns the space left for puts. Deletes and compactions may have used part of the reserve, which returns as
    /// free space inside the state file.
    pub(crate) fn for_puts(&self) -> u64 {
        let in_file = (self.reusable / 2).min(self.reserve / 4 * 3);
        let reserved = self.flush + self.tombstones + LOG_BYTES + self.reserve - in_file;
        self.free.saturating_sub(reserved)
    }

    /// Returns `true` if a flush should run early: its records are counted against much of the space for puts, but may
    /// fit into free pages of the state file.
    pub(crate) fn needs_flush(&self) -> bool {
        self.for_puts() / 4 < self.flush - FLUSH_BYTES
    }

    /// Returns the disk space of the next flush above which further entries must wait for it. A log that took the space
    /// of that flush could never be released.
    pub(crate) fn flush_bytes_max(&self) -> u64 {
        self.free.saturating_sub(FLUSH_BYTES) / FLUSH_DIVISOR
    }

    /// Like [`flush_bytes_max`](Self::flush_bytes_max), for the time from now until a flush is possible again.
    pub(crate) fn paused_flush_bytes_max(&self) -> u64 {
        self.flush - FLUSH_BYTES + PAUSED_FLUSH_BYTES
    }

    /// Returns `true` if a new file of this size leaves the whole reserve to puts.
    pub(crate) fn fits_file(&self, bytes: u64) -> bool {
        self.for_puts() >= bytes + self.reserve
    }

    /// Like [`fits_file`](Self::fits_file), for a file that is deleted soon. It may borrow the space for tombstones, which
    /// with small keys exceeds the size of the store.
    pub(crate) fn fits_temp_file(mut self, bytes: u64) -> bool {
        self.tombstones = 0;
        self.fits_file(bytes)
    }

    /// Returns `true` if puts can be accepted again. The threshold is higher than for rejecting them, to avoid
    /// flapping.
    pub(crate) fn fits_puts_again(&self) -> bool {
        let for_puts = self.for_puts();
        for_puts > 0 && for_puts.saturating_add(self.reusable / 2) >= self.reserve
    }
}

/// Decides when history has to give way because of the free space, which may be far less than the quota.
#[derive(Debug)]
pub(crate) struct HistoryLimit {
    /// Revision at the last decision, which the next one compacts.
    revision: i64,
    /// Size of the store at that time, less what has been removed since, in bytes.
    store_bytes: u64,
}

impl HistoryLimit {
    pub(crate) fn new(shared: &MemberState) -> Self {
        let store = shared.store.read();
        Self {
            revision: store.current(),
            store_bytes: store.size().total().unsigned_abs(),
        }
    }

    /// Records the bytes that a compaction has removed, which would otherwise hide the growth by concurrent writes.
    pub(crate) fn record_removed(&mut self, bytes: u64) {
        self.store_bytes = self.store_bytes.saturating_sub(bytes);
    }

    /// Requests a compaction if the store has grown by much of the space that is left.
    pub(crate) fn check(&mut self, shared: &MemberState, space: &DiskSpace) {
        let now = Self::new(shared);
        self.store_bytes = self.store_bytes.min(now.store_bytes);
        let growth_max = (space.for_puts().saturating_add(space.reusable) / GROWTH_DIVISOR)
            .max(GROWTH_BYTES_MIN);

        // A compaction needs a flush. Without one, it would cost the whole cluster its history, and free nothing here.
        if now.store_bytes - self.store_bytes > growth_max && space.fits_flush() {
            let earlier = std::mem::replace(self, now);
            let compact_to = &shared.disk_pressure.compact_to;
            compact_to.send_replace(earlier.revision);
        }
    }
}

/// Returns the size that log segments may grow to on the file system of `data_dir`, at most `bytes_max`.
pub(crate) fn segment_bytes(data_dir: &Path, bytes_max: u64) -> u64 {
    let total = DataDir::file_system_bytes(data_dir).unwrap_or(u64::MAX);
    let share = (total / SEGMENT_DIVISOR).max(SEGMENT_BYTES_MIN);
    bytes_max.min(1 << share.ilog2())
}

/// Returns the size of the live data after compression, and the estimated size of a file that contains only that data.
pub(crate) fn needed_bytes(shared: &MemberState) -> (u64, u64) {
    let in_use = u64::try_from(shared.store.read().size().in_use()).unwrap_or(0);
    let in_use = in_use.saturating_sub(shared.store.file().saved_bytes());
    (in_use, in_use + in_use / 4 + (8 << 20))
}

/// Estimates the reusable space in the state file.
fn reusable_bytes(shared: &MemberState) -> u64 {
    stored_bytes(shared).saturating_sub(needed_bytes(shared).1)
}

/// Returns the disk usage of the state file. The file is sparse, so this is less than its length.
pub(crate) fn stored_bytes(shared: &MemberState) -> u64 {
    allocated_bytes(&shared.options.data_dir.join(STATE))
}

/// Quota warning, logged once until the store has become smaller.
#[derive(Debug, Default)]
pub(crate) struct QuotaWarning {
    warned: bool,
}

impl QuotaWarning {
    /// Returns `true` if the warning is to be logged now.
    fn crossed(&mut self, size: i64, quota: i64) -> bool {
        let percent = i128::from(size) * 100 / i128::from(quota.max(1));
        let before = self.warned;
        self.warned = if before {
            percent >= i128::from(WARNING_RESET_PERCENT)
        } else {
            percent >= i128::from(WARNING_PERCENT)
        };
        self.warned && !before
    }

    /// Checks the size of the store and logs the warning.
    pub(crate) fn check(&mut self, shared: &MemberState) {
        let size = shared.lasting_usage().data_bytes.cast_signed();
        let quota = shared.settings.quota_bytes();
        if self.crossed(size, quota) {
            tracing::warn!(
                db_size_bytes = size,
                quota_bytes = quota,
                "database size has reached {WARNING_PERCENT}% of its quota; at 100%, writes are rejected unless history can be \
                 compacted; delete keys, compact, or raise quota-backend-bytes"
            );
        }

        shared
            .telemetry
            .metrics()
            .free_space
            .quota_warning
            .set(i64::from(self.warned));
    }
}

/// Returns `true` if a file system is close to rejecting puts. Arguments are in bytes.
fn is_low(total: u64, free: u64, for_puts: u64, was_low: bool) -> bool {
    let margin = LOW_BYTES_MAX.min(total / LOW_DIVISOR);
    let margin = if was_low { margin + margin / 4 } else { margin };
    // Most of a tiny volume is reserved from the start, and there is nothing to delete.
    for_puts < margin && free < total / 4 * 3
}

/// Publishes whether the disk is low.
pub(crate) fn check_low_disk(shared: &MemberState) {
    let total = DataDir::file_system_bytes(&shared.options.data_dir).unwrap_or(0);
    let space = DiskSpace::measure(shared);
    let was_low = shared.disk.is_low.load(Ordering::Relaxed);
    shared.disk.is_low.store(
        is_low(total, space.free, space.for_puts(), was_low),
        Ordering::Relaxed,
    );
}

/// What a member does about its disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SpaceStatus {
    /// Puts are rejected, because the file system is nearly full.
    pub is_disk_full: bool,
    /// Little space is left before that.
    pub is_disk_low: bool,
    /// A compaction is scheduled or running.
    pub is_compacting: bool,
    /// The `NOSPACE` alarm is raised.
    pub has_alarm: bool,
}

impl MemberHandle {
    /// Returns the current state of the space management.
    #[must_use]
    pub fn space_status(&self) -> SpaceStatus {
        SpaceStatus {
            is_disk_full: self.shared.disk.is_full(),
            is_disk_low: self.shared.disk.is_low.load(Ordering::Relaxed),
            is_compacting: self.shared.store.compactions().is_pending(),
            has_alarm: self.shared.published.nospace.load(Ordering::SeqCst),
        }
    }

    /// Returns `true` if writes are waiting for a compaction, or will soon.
    #[must_use]
    pub fn needs_compaction_now(&self) -> bool {
        let store_bytes = self.shared.store.read().size().total();
        store_bytes >= self.shared.settings.quota_bytes() / 10 * 9
            || *self.shared.disk_pressure.compact_to.borrow() > self.maintenance().removed_to()
    }

    /// Returns what determines the effective quota.
    #[must_use]
    pub fn quota_source(&self) -> QuotaSource {
        self.shared.settings.quota_source()
    }

    /// Returns a description if a disk write has been stalled for at least an election timeout.
    #[must_use]
    pub fn disk_stall(&self) -> Option<String> {
        let waiting = self.shared.log_wait();
        (waiting >= self.shared.options.election_timeout).then(|| {
            let waiting_ms = waiting.as_millis();
            format!("the disk has not finished a write for {waiting_ms} ms")
        })
    }
}

/// Returns the callback for a flush that runs out of space because another process filled the disk: rejects puts and
/// waits.
pub(crate) fn full_disk_wait(shared: &Arc<MemberState>) -> FullDiskWait {
    // The state store is part of the shared state: a weak reference avoids a cycle.
    let shared = Arc::downgrade(shared);
    FullDiskWait(Arc::new(move || {
        let Some(shared) = shared.upgrade().filter(|shared| !shared.is_stopping()) else {
            return false;
        };
        if earlier_files::free_space(&shared.options.data_dir) {
            return true;
        }

        set_disk_full(&shared, true);
        shared.disk.wake_waiting();
        tracing::debug!("the disk has filled up during a flush: waiting for space");
        std::thread::sleep(FULL_DISK_PAUSE);
        true
    }))
}

/// Records whether the disk has space for writes, and logs a change.
pub(crate) fn set_disk_full(shared: &MemberState, full: bool) {
    if !shared.disk.set_full(full) {
        return;
    }

    shared
        .telemetry
        .metrics()
        .free_space
        .disk_full
        .set(i64::from(full));
    if full {
        tracing::error!(
            "the disk is almost full: writes that need more space are rejected unless a majority has it; free some \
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
    fn full_disk_can_be_emptied() {
        let mut disk = DiskSpace {
            free: 300 * MIB,
            reusable: 0,
            flush: FLUSH_BYTES + 10 * MIB,
            tombstones: 100 * MIB,
            reserve: 64 * MIB,
        };
        assert!(disk.for_puts() > 0 && !disk.fits_file(64 * MIB));
        assert!(disk.fits_temp_file(134 * MIB) && !disk.fits_temp_file(135 * MIB));

        disk.free = 202 * MIB;
        assert!(disk.for_puts() == 0 && disk.fits_flush());

        // The flush alone does not re-enable puts, because they would soon be rejected again.
        (disk.free, disk.flush) = (197 * MIB, FLUSH_BYTES);
        assert!(disk.for_puts() > 0 && !disk.fits_puts_again());

        // All keys are deleted at once.
        (disk.flush, disk.tombstones) = (FLUSH_BYTES + disk.tombstones, 0);
        assert!(disk.fits_flush());

        // Compaction does not shrink the state file, and other files cannot use its free pages.
        (disk.free, disk.flush, disk.reusable) = (60 * MIB, FLUSH_BYTES, 500 * MIB);
        assert!(disk.fits_puts_again() && !disk.fits_file(16 * MIB));
    }

    #[test]
    fn quota_warning_fires_once_per_crossing() {
        let mut limit = QuotaWarning::default();
        let warned: Vec<bool> = [0, 79, 80, 99, 120, 76, 80, 74, 79, 81]
            .map(|size| limit.crossed(size, 100))
            .into();
        let expected = [2, 9].map(|at| (0..10).map(|n| n == at).collect::<Vec<bool>>());
        let expected: Vec<bool> = (0..10).map(|n| expected[0][n] || expected[1][n]).collect();
        assert_eq!(warned, expected);
        assert!(!QuotaWarning::default().crossed(i64::MAX / 2, i64::MAX));
    }

    #[test]
    fn disk_is_low_at_a_fixed_margin() {
        let is_low = |total: u64, free: u64, for_puts: u64| {
            is_low(total << 20, free << 20, for_puts << 20, false)
        };

        assert!(is_low(1000, 150, 60) && is_low(30_000, 730, 630));
        assert!(!is_low(1000, 300, 210) && !is_low(1_000_000, 20_000, 19_900));
        assert!(!is_low(40, 34, 3));
    }
}
