//! Preallocates segment files and reuses released ones.
//!
//! Filling a file with zeros and syncing a directory take too long for an append, so the store thread calls
//! `SegmentRecycler::run` ahead of time. If no segment is ready, the log creates one itself.
//!
//! The segment size follows the write rate: a quiet member needs little disk space, and a busy one rarely switches
//! files. At a steady rate all segments have the same size and are reused, so no zeros are written.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use super::segment::{SegmentId, new_name, spare_name};
use crate::aligned_buffer::{AlignedBuffer, BLOCK};
use crate::disk::{Disk, OpenMode};
use crate::error::StorageError;

/// Bytes of zeros per write. Each write is synced, so that concurrent appends never wait for a large flush.
const FILL: usize = 1 << 20;

/// Size of the smallest segments, in bytes. Used for a new log, under light load, and on a nearly full disk.
const SEGMENT_BYTES_MIN: u64 = 2 << 20;
/// Factor by which the segment size grows or shrinks.
const RESIZE_FACTOR: u64 = 4;
/// Segments grow if one is filled faster than this.
const FILL_TIME_MIN: Duration = Duration::from_secs(2);
/// Segments shrink if one takes longer than this to fill.
const FILL_TIME_MAX: Duration = Duration::from_secs(60);

/// No further spare file is kept once the spares have this size, in bytes.
const SPARE_BYTES: u64 = 4 << 20;

/// Handle to the files that the log does not use currently. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SegmentRecycler(Arc<RecyclerState>);

#[derive(Debug)]
struct RecyclerState {
    disk: Arc<dyn Disk>,
    segment_bytes_max: u64,
    seed: u64,
    /// Released segments, oldest first. Locked only briefly, as appends need it.
    retired: Mutex<VecDeque<u64>>,
    /// Locked while files are created.
    pool: Mutex<SegmentPool>,
}

#[derive(Debug)]
struct SegmentPool {
    /// False while the disk is nearly full. Segments are then small and created on demand, to leave space for flushes.
    may_grow: bool,
    /// Size of new segments, in bytes.
    segment_bytes: u64,
    /// Time at which the log started its active segment.
    started: Instant,
    /// Next segment and its size in bytes.
    ready: Option<(SegmentId, u64)>,
    spares: VecDeque<u64>,
    next_id: u64,
}

impl SegmentRecycler {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        segment_bytes_max: u64,
        seed: u64,
        next_id: u64,
        spares: VecDeque<u64>,
        ready: Option<(SegmentId, u64)>,
    ) -> Self {
        let pool = Mutex::new(SegmentPool {
            may_grow: true,
            segment_bytes: SEGMENT_BYTES_MIN.min(segment_bytes_max),
            started: Instant::now(),
            ready,
            spares,
            next_id,
        });
        Self(Arc::new(RecyclerState {
            disk,
            segment_bytes_max,
            seed,
            retired: Mutex::default(),
            pool,
        }))
    }

    /// Recycles released segments and preallocates the next one. Unless `may_grow` is set, it only reuses spare files,
    /// and the log creates small segments on demand. Returns `true` if there was any work.
    ///
    /// # Errors
    /// Returns an error if the disk fails. No data is lost; after a full disk the call can be retried.
    pub fn run(&self, may_grow: bool) -> Result<bool, StorageError> {
        let mut pool = lock(&self.0.pool);
        pool.may_grow = may_grow;
        let mut any_work = self.recycle_retired(&mut pool)?;

        if pool.ready.is_none() {
            any_work |= self.remove_unusable_spares(&mut pool)?;
            if may_grow || !pool.spares.is_empty() {
                let bytes = pool.segment_bytes;
                pool.ready = Some((self.create_segment(&mut pool, bytes)?, bytes));
                any_work = true;
            }
        }

        Ok(any_work)
    }

    /// Returns a segment with space for at least `bytes`, and creates it if none is ready. `filled_bytes` is the size
    /// of the segment that it follows.
    pub(crate) fn take(&self, bytes: u64, filled_bytes: u64) -> Result<SegmentId, StorageError> {
        let mut pool = lock(&self.0.pool);
        let fill_time = std::mem::replace(&mut pool.started, Instant::now()).elapsed();
        // On a nearly full disk, a new size would make the spare files unusable.
        if pool.may_grow {
            pool.segment_bytes = next_segment_bytes(pool.segment_bytes, filled_bytes, fill_time)
                .min(self.0.segment_bytes_max);
        }

        if let Some((id, len)) = pool.ready {
            // A ready segment that is too small cannot be saved for later: segments are used in the order of their IDs.
            if len < bytes {
                self.recycle(&mut pool, id.file_id)?;
            }
            pool.ready = None;
            if len >= bytes {
                return Ok(id);
            }
        }

        self.recycle_retired(&mut pool)?;
        self.remove_unusable_spares(&mut pool)?;
        let usual_bytes = if pool.may_grow || !pool.spares.is_empty() {
            pool.segment_bytes
        } else {
            SEGMENT_BYTES_MIN.min(pool.segment_bytes)
        };
        self.create_segment(&mut pool, bytes.max(usual_bytes))
    }

    /// Creates the first segment of a new log.
    pub(crate) fn take_first(&self) -> Result<SegmentId, StorageError> {
        let mut pool = lock(&self.0.pool);
        self.remove_unusable_spares(&mut pool)?;
        let bytes = pool.segment_bytes;
        self.create_segment(&mut pool, bytes)
    }

    /// Removes spare files that cannot become a segment. Returns `true` if there were any.
    fn remove_unusable_spares(&self, pool: &mut SegmentPool) -> Result<bool, StorageError> {
        let disk = &self.0.disk;
        let count = pool.spares.len();
        for position in (0..count).rev() {
            let name = spare_name(pool.spares[position]);
            if !self.is_reusable(&name, pool)? {
                disk.remove(&name)
                    .map_err(|e| StorageError::io(disk.path(&name), "remove", e))?;
                pool.spares.remove(position);
            }
        }
        Ok(pool.spares.len() < count)
    }

    /// Accepts a segment that the log has released. Must be called in order, oldest first.
    pub(crate) fn retire(&self, file_id: u64) {
        lock(&self.0.retired).push_back(file_id);
    }

    /// Recycles the released segments one at a time, each with a sync, so that after a crash only the oldest segments
    /// can be missing.
    fn recycle_retired(&self, pool: &mut SegmentPool) -> Result<bool, StorageError> {
        let mut any_work = false;
        loop {
            let Some(file_id) = lock(&self.0.retired).front().copied() else {
                return Ok(any_work);
            };
            self.recycle(pool, file_id)?;
            lock(&self.0.retired).pop_front();
            any_work = true;
        }
    }

    /// Keeps a segment file as a spare or removes it.
    fn recycle(&self, pool: &mut SegmentPool, file_id: u64) -> Result<(), StorageError> {
        let disk = &self.0.disk;
        let name = super::segment::name(file_id);
        let io_error = |op, e| StorageError::io(disk.path(&name), op, e);
        let spare_bytes = pool.spares.len() as u64 * pool.segment_bytes.max(SEGMENT_BYTES_MIN);
        if spare_bytes < SPARE_BYTES && self.is_reusable(&name, pool)? {
            disk.rename(&name, &spare_name(file_id))
                .map_err(|e| io_error("rename", e))?;
            pool.spares.push_back(file_id);
        } else {
            disk.remove(&name).map_err(|e| io_error("remove", e))?;
        }

        disk.sync_dir()
            .map_err(|e| io_error("sync the directory of", e))
    }

    /// Returns `true` if a file has the size of new segments, and can be overwritten on a full disk.
    fn is_reusable(&self, name: &str, pool: &SegmentPool) -> Result<bool, StorageError> {
        let disk = &self.0.disk;
        let io_error = |e| StorageError::io(disk.path(name), "open", e);
        let file = disk.open(name, OpenMode::Existing).map_err(io_error)?;
        Ok(file.len().map_err(io_error)? == pool.segment_bytes && !file.is_copy_on_write())
    }

    /// Creates a segment. The file gets its final name only after its header and blocks are synced.
    fn create_segment(
        &self,
        pool: &mut SegmentPool,
        bytes: u64,
    ) -> Result<SegmentId, StorageError> {
        let disk = &self.0.disk;
        let file_id = pool.next_id;
        let id = SegmentId {
            file_id,
            salt: salt(self.0.seed, file_id),
        };

        // Consumed even if the following steps fail, so that a file ID is never used twice.
        pool.next_id += 1;
        let new = new_name(file_id);
        let io_error = |op, e| StorageError::io(disk.path(&new), op, e);
        let reused = bytes == pool.segment_bytes && self.reuse(pool, &new)?;
        let mode = if reused {
            OpenMode::Existing
        } else {
            OpenMode::New
        };
        let file = disk.open(&new, mode).map_err(|e| io_error("create", e))?;
        let filled = || {
            if reused {
                Ok(())
            } else {
                fill(&**disk, &new, bytes)
            }
        };
        let written = file
            .write_at(0, &id.header(bytes))
            .and_then(|()| filled())
            .and_then(|()| file.sync());
        if let Err(e) = written {
            // Best effort: the next start removes files with this name.
            let _ = disk.remove(&new);
            return Err(io_error("write", e));
        }

        disk.rename(&new, &id.name())
            .map_err(|e| io_error("rename", e))?;
        disk.sync_dir()
            .map_err(|e| io_error("sync the directory of", e))?;
        Ok(id)
    }

    fn reuse(&self, pool: &mut SegmentPool, new: &str) -> Result<bool, StorageError> {
        let Some(spare) = pool.spares.pop_front() else {
            return Ok(false);
        };
        let spare = spare_name(spare);
        let renamed = self.0.disk.rename(&spare, new);
        renamed.map_err(|e| StorageError::io(self.0.disk.path(&spare), "rename", e))?;
        Ok(true)
    }
}

/// Returns the size of new segments after one of `filled_bytes` has taken `fill_time` to fill. Segments are created ahead
/// of time, so that one may predate the last change of `bytes`, and must not cause the same change again.
fn next_segment_bytes(bytes: u64, filled_bytes: u64, fill_time: Duration) -> u64 {
    let sizes = std::iter::successors(Some(SEGMENT_BYTES_MIN), |size| {
        size.checked_mul(RESIZE_FACTOR)
    });
    if fill_time < FILL_TIME_MIN {
        let mut larger = sizes.filter(|size| *size > filled_bytes);
        larger.next().map_or(bytes, |size| size.max(bytes))
    } else if fill_time > FILL_TIME_MAX {
        let smaller = sizes.take_while(|size| *size < filled_bytes).last();
        smaller.unwrap_or(SEGMENT_BYTES_MIN).min(bytes)
    } else {
        bytes
    }
}

/// Writes zeros after the header, in the same way as frames. Copying them into the page cache would take more CPU time than
/// the frames do.
fn fill(disk: &dyn Disk, name: &str, bytes: u64) -> io::Result<()> {
    let (file, method) = disk.open_log(name)?;
    let mut zeros = AlignedBuffer::new();
    zeros.resize(usize::try_from(bytes).map_or(FILL, |bytes| bytes.min(FILL)));

    for at in (BLOCK as u64..bytes).step_by(FILL) {
        let len = usize::try_from(bytes - at).map_or(FILL, |rest| rest.min(FILL));
        file.write_at(at, &zeros.as_slice()[..len])?;
        if !method.durable_on_return() {
            file.sync()?;
        }
    }
    Ok(())
}

/// Derives the salt of a segment from the seed (finalizer of Rng).
fn salt(seed: u64, file_id: u64) -> u64 {
    let mut z = seed.wrapping_add(file_id.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ (z >> 31)
}

/// Locks a mutex and ignores poisoning: a panic aborts the process anyway, and the files are consistent at each step.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_burst_grows_segments_once() {
        let next = |bytes| next_segment_bytes(bytes, SEGMENT_BYTES_MIN, Duration::ZERO);
        assert_eq!(
            next(next(SEGMENT_BYTES_MIN)),
            SEGMENT_BYTES_MIN * RESIZE_FACTOR
        );
    }

    #[test]
    fn segment_size_settles_at_any_write_rate() {
        for bytes_per_s in (10..27).map(|exponent| 1_u64 << exponent) {
            for start in [SEGMENT_BYTES_MIN, 32 << 20] {
                let next = |bytes: u64| {
                    let fill_time = Duration::from_millis(bytes * 1000 / bytes_per_s);
                    next_segment_bytes(bytes, bytes, fill_time).min(32 << 20)
                };
                let settled = next(next(start));
                assert_eq!(next(settled), settled, "{bytes_per_s} B/s");
                assert!(
                    settled <= (bytes_per_s * 60).max(SEGMENT_BYTES_MIN),
                    "{bytes_per_s} B/s"
                );
            }
        }
    }
}
