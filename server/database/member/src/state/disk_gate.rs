//! Admission of puts by free disk space, and what else the store thread derives from that space.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use kvorum_core::Error;
use kvorum_core::MemberId;
use kvorum_core::backend::stored_bytes_max;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout_at};

/// Smallest step in which puts are admitted, so that the last bytes are not used up in ever smaller steps.
const STEP_BYTES_MIN: u64 = 2 << 20;

/// Admits puts in steps: after each measurement of the free space, until they may have used a share of it.
#[derive(Debug, Default)]
pub(crate) struct DiskGate {
    is_full: AtomicBool,
    /// Whether the health check warns. It has no effect on admission.
    pub(crate) is_low: AtomicBool,
    /// Space for puts at the last measurement.
    put_bytes_max: AtomicU64,
    /// Bytes that may be admitted until the next measurement, and those that have been.
    step_bytes: AtomicU64,
    admitted_bytes: AtomicU64,
    /// Wakes the puts that wait for the next measurement.
    measured: Notify,
}

impl DiskGate {
    /// Publishes a new measurement of the space for puts, in bytes. The next step is that space divided by `share`.
    pub(crate) fn set_space(&self, put_bytes_max: u64, share: u64) {
        let step_bytes = (put_bytes_max / share).max(STEP_BYTES_MIN.min(put_bytes_max));

        self.put_bytes_max.store(put_bytes_max, Ordering::Relaxed);
        self.step_bytes.store(step_bytes, Ordering::Relaxed);
        self.admitted_bytes.store(0, Ordering::Relaxed);
        self.measured.notify_waiters();
    }

    /// Returns the space for puts at the last measurement, in bytes.
    pub(crate) fn space(&self) -> u64 {
        self.put_bytes_max.load(Ordering::Relaxed)
    }

    /// Closes or opens the gate. Returns `true` if that is a change.
    pub(crate) fn set_full(&self, is_full: bool) -> bool {
        self.is_full.swap(is_full, Ordering::SeqCst) != is_full
    }

    /// Returns the space that is left for puts, in bytes.
    pub(crate) fn put_bytes(&self) -> u64 {
        if self.is_full() { 0 } else { self.space() }
    }

    pub(crate) fn is_full(&self) -> bool {
        self.is_full.load(Ordering::SeqCst)
    }

    /// Makes the waiting puts check the gate again, without a new measurement.
    pub(crate) fn wake_waiting(&self) {
        self.measured.notify_waiters();
    }

    /// Counts a write against the current step. If earlier writes may have used it up, waits for the next measurement.
    /// The disk is not measured during a flush, so fast clients could otherwise exhaust the reserve.
    ///
    /// # Errors
    /// Returns `NoSpace` while the disk is nearly full, and `Timeout` if it is not measured within `timeout`.
    pub(crate) async fn admit(&self, bytes: usize, timeout: Duration) -> Result<(), Error> {
        let needed = (bytes + stored_bytes_max(bytes)) as u64;
        let mut deadline = None;
        while !self.is_full() {
            let admitted = self.admitted_bytes.fetch_add(needed, Ordering::Relaxed);
            if admitted < self.step_bytes.load(Ordering::Relaxed) {
                return Ok(());
            }

            let until = *deadline.get_or_insert(Instant::now() + timeout);
            // Boxed to keep this rarely taken path out of every write's future.
            let measured = Box::pin(timeout_at(until, self.measured.notified()));
            measured.await.map_err(|_| Error::Timeout)?;
        }

        Err(Error::NoSpace)
    }
}

/// What this member does to keep its own files from filling the disk.
#[derive(Debug, Default)]
pub(crate) struct DiskPressure {
    /// Disk space of the next flush above which further entries wait for it, in bytes.
    pub(crate) flush_bytes_max: AtomicU64,
    /// Revision up to which the history should be compacted for lack of space; 0 for none.
    pub(crate) compact_to: watch::Sender<i64>,
    /// Set while this member needs a snapshot, but cannot store it.
    pub(crate) snapshot_failure: Mutex<Option<SnapshotFailure>>,
}

/// Failure to store the snapshots that a leader sends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SnapshotFailure {
    /// Time of the first failure.
    pub(crate) since: std::time::Instant,
    /// Applied index at that time. The failure is over once it has advanced.
    pub(crate) applied: u64,
    pub(crate) is_out_of_space: bool,
    /// Free space when the last attempt began, in bytes, and the number of chunks that it has stored.
    pub(crate) free_bytes: u64,
    pub(crate) chunks: u64,
}

impl DiskPressure {
    /// Ends a failure for lack of space if the disk now has clearly more. The leader's next attempt can be 30 s away.
    pub(crate) fn record_free_space(&self, free_bytes: u64) {
        const GAIN_MIN_BYTES: u64 = 1 << 20;

        self.snapshot_failure.lock().take_if(|failure| {
            let gain_bytes = free_bytes.saturating_sub(failure.free_bytes);
            failure.is_out_of_space && gain_bytes >= GAIN_MIN_BYTES.max(failure.free_bytes / 8)
        });
    }

    /// Ends a failure if an attempt has got clearly further than the last one. A large snapshot can take minutes.
    pub(crate) fn record_stored_chunks(&self, chunks: u64) {
        let mut failure = self.snapshot_failure.lock();
        failure.take_if(|failure| chunks > failure.chunks + failure.chunks / 8 + 1);
    }
}

/// What a member knows about the disks of the others.
#[derive(Debug)]
pub(crate) struct PeerDisks {
    /// Space for puts that each peer has reported in the last round, in bytes.
    pub(crate) put_bytes: Mutex<BTreeMap<MemberId, u64>>,
    /// Limits the puts between two rounds to the space of the peers that a quorum needs.
    pub(crate) gate: DiskGate,
    /// Whether applications are turned away.
    pub(crate) is_withdrawn: AtomicBool,
    pub(crate) withdrawal_changed: Notify,
}

impl Default for PeerDisks {
    fn default() -> Self {
        let gate = DiskGate::default();
        gate.set_space(u64::MAX, 1);

        Self {
            put_bytes: Mutex::default(),
            gate,
            is_withdrawn: AtomicBool::new(false),
            withdrawal_changed: Notify::new(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn snapshot_failure_ends_with_more_space_or_more_progress() {
        let has_ended = |free_mib: u64, chunks: u64| {
            let pressure = DiskPressure::default();
            *pressure.snapshot_failure.lock() = Some(SnapshotFailure {
                since: std::time::Instant::now(),
                applied: 0,
                is_out_of_space: true,
                free_bytes: 40 * MIB,
                chunks: 40,
            });

            pressure.record_free_space(free_mib * MIB);
            pressure.record_stored_chunks(chunks);
            pressure.snapshot_failure.lock().is_none()
        };

        assert!(!has_ended(41, 41));
        assert!(has_ended(100, 0));
        assert!(has_ended(0, 50));
    }

    #[tokio::test]
    async fn each_measurement_admits_a_part_of_the_space() {
        let gate = DiskGate::default();
        // With its pages in the state file, such a put needs just over 1 MiB.
        let put = || gate.admit(510 << 10, Duration::from_secs(60));

        for (space_mib, expected) in [(160, 10), (16, 2), (1, 1), (0, 0)] {
            gate.set_space(space_mib * MIB, 16);
            let admitted = std::iter::from_fn(|| put().now_or_never()?.ok());
            assert_eq!(admitted.count(), expected, "{space_mib} MiB");
        }
    }
}
