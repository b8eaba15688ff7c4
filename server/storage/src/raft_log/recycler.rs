//! Preallocates segment files and reuses released ones.
//!
//! Writing 64 MiB of zeros and syncing a directory take too long for an append, so the store thread calls
//! `SegmentRecycler::run` after each flush. If no segment is ready, the log creates one itself.

use std::collections::VecDeque;
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::segment::{SegmentId, new_name, spare_name};
use crate::aligned_buffer::BLOCK;
use crate::disk::{Disk, DiskFile, OpenMode};
use crate::error::StorageError;

/// Bytes of zeros per write. Each write is synced, so that concurrent appends never wait for a large flush.
const FILL: usize = 1 << 20;

/// Maximum size of the first segment of a new log in bytes. Shortens the first start, which writes it in full.
const FIRST_BYTES: u64 = 16 << 20;

/// Size of a segment while the disk is nearly full in bytes.
const SMALL_BYTES: u64 = 4 << 20;

/// Maximum number of spare files in addition to the ready segment. More exist only after a burst of writes and are
/// removed.
const SPARES: usize = 1;

/// Handle to the files that the log does not use currently. Clones share the same state.
#[derive(Clone, Debug)]
pub struct SegmentRecycler(Arc<RecyclerState>);

#[derive(Debug)]
struct RecyclerState {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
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
    ready: Option<SegmentId>,
    spares: VecDeque<u64>,
    next_id: u64,
}

impl SegmentRecycler {
    pub(crate) fn new(
        disk: Arc<dyn Disk>,
        segment_bytes: u64,
        seed: u64,
        next_id: u64,
        spares: VecDeque<u64>,
        ready: Option<SegmentId>,
    ) -> Self {
        let pool = Mutex::new(SegmentPool {
            may_grow: true,
            ready,
            spares,
            next_id,
        });
        Self(Arc::new(RecyclerState {
            disk,
            segment_bytes,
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
        if pool.ready.is_none() && (may_grow || !pool.spares.is_empty()) {
            pool.ready = Some(self.create_segment(&mut pool, self.0.segment_bytes)?);
            any_work = true;
        }
        Ok(any_work)
    }

    /// Returns a segment with space for at least `bytes`, and creates it if none is ready.
    pub(crate) fn take(&self, bytes: u64) -> Result<SegmentId, StorageError> {
        if bytes > self.0.segment_bytes {
            return self.take_large(bytes);
        }
        if let Some(id) = lock(&self.0.pool).ready.take() {
            return Ok(id);
        }

        let mut pool = lock(&self.0.pool);
        self.recycle_retired(&mut pool)?;
        match pool.ready.take() {
            Some(id) => Ok(id),
            None if pool.may_grow || !pool.spares.is_empty() => {
                self.create_segment(&mut pool, self.0.segment_bytes)
            }
            None => {
                let small = SMALL_BYTES.min(self.0.segment_bytes);
                self.create_segment(&mut pool, bytes.max(small))
            }
        }
    }

    /// Creates the first segment of a new log.
    pub(crate) fn take_first(&self) -> Result<SegmentId, StorageError> {
        self.create_segment(
            &mut lock(&self.0.pool),
            self.0.segment_bytes.min(FIRST_BYTES),
        )
    }

    /// Creates a segment above the normal size. Recycles the ready segment, because segments must be used in the order
    /// of their file IDs.
    fn take_large(&self, bytes: u64) -> Result<SegmentId, StorageError> {
        let mut pool = lock(&self.0.pool);
        if let Some(ready) = pool.ready.take()
            && let Err(error) = self.recycle(&mut pool, ready.file_id)
        {
            pool.ready = Some(ready);
            return Err(error);
        }
        self.create_segment(&mut pool, bytes)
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
        if pool.spares.len() < SPARES && self.reusable(&name)? {
            disk.rename(&name, &spare_name(file_id))
                .map_err(|e| io_error("rename", e))?;
            pool.spares.push_back(file_id);
        } else {
            disk.remove(&name).map_err(|e| io_error("remove", e))?;
        }

        disk.sync_dir()
            .map_err(|e| io_error("sync the directory of", e))
    }

    fn reusable(&self, name: &str) -> Result<bool, StorageError> {
        let len = self
            .0
            .disk
            .open(name, OpenMode::Existing)
            .and_then(|f| f.len());
        Ok(
            len.map_err(|e| StorageError::io(self.0.disk.path(name), "open", e))?
                == self.0.segment_bytes,
        )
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
        let reused = bytes == self.0.segment_bytes && self.reuse(pool, &new)?;
        let mode = if reused {
            OpenMode::Existing
        } else {
            OpenMode::New
        };
        let file = disk.open(&new, mode).map_err(|e| io_error("create", e))?;
        let filled = if reused { Ok(()) } else { fill(&*file, bytes) };
        let written = filled
            .and_then(|()| file.write_at(0, &id.header(bytes)))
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

fn fill(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    let zeros = vec![0; FILL.min(usize::try_from(bytes).unwrap_or(FILL)).max(BLOCK)];
    let mut at = 0;
    while at < bytes {
        let len = (bytes - at).min(zeros.len() as u64);
        file.write_at(at, &zeros[..usize::try_from(len).unwrap_or(zeros.len())])?;
        file.sync()?;
        at += len;
    }
    Ok(())
}

/// Derives the salt of a segment from the seed (finalizer of SplitMix64).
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
