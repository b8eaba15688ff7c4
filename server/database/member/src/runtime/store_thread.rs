//! Store thread: flushes the state, runs compactions, preallocates log segments, and writes the metrics history.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use kvorum_core::backend::{BackendError, Record};
use kvorum_core::mvcc::FlushPlan;
use kvorum_core::{Index, Revision};
use kvorum_storage::{
    DataDir, DataDirError, SegmentRecycler, StorageError, StoredIdentity, StoredMember,
};
use kvorum_telemetry::history::HistoryWriter;
use parking_lot::Mutex;

use crate::cluster::earlier_files;
use crate::runtime::catch_up::{self, SentSnapshots};
use crate::runtime::clock_monitor::ClockMonitor;
use crate::runtime::defrag::DefragScheduler;
use crate::runtime::free_space::{self, DiskSpace, HistoryLimit, PUT_STEP_DIVISOR, QuotaWarning};
use crate::runtime::peer_bridge;
use crate::runtime::removal::Removal;
use crate::runtime::scrub::ScrubScheduler;
use crate::state::MemberState;
use crate::state::inputs::{LogInput, LogRelease, ReplicaInput, StoreInput};

/// Interval between flushes under light load. The log is durable, so a flush only limits the replay after a crash,
/// and each one rewrites about 100 kB of tree pages and allocator state, however little has changed.
const FLUSH_INTERVAL: Duration = Duration::from_secs(60);
/// Interval between flushes once `BUSY_BYTES` are unflushed. Frees memory soon after a burst of writes.
const BUSY_FLUSH_INTERVAL: Duration = Duration::from_secs(2);
const BUSY_BYTES: usize = 1 << 20;
/// Interval between checks for due work.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
const QUOTA_INTERVAL: Duration = Duration::from_secs(1);
/// Records read per lock of the store.
const PAGE_RECORDS: usize = 4096;
/// Pause between two steps of a compaction, for other users of the store.
const COMPACT_PAUSE: Duration = Duration::from_millis(1);

/// How short the disk is of space. Each level includes the restrictions of the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Pressure {
    None,
    /// Puts are rejected, to protect the space that is reserved for deletes and compactions.
    RejectsPuts,
    /// No flush starts, because a compaction has to free space first.
    ///
    /// The other members admit writes as soon as their own compactions have finished. If this one is nearly full and has
    /// yet to remove those records, it must fall behind instead of growing its state file any further.
    PausesFlushes,
    /// A flush would not fit. The state store is copy-on-write, so neither would a compaction or a defragmentation.
    Full,
}

/// What became of the log's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Recycled {
    Unchanged,
    Changed,
    /// The disk has no space for the next segment.
    LogFull,
}

pub(crate) struct StoreThread {
    shared: Arc<MemberState>,
    /// Data directory, where the member list is saved for offline recovery.
    dir: Arc<Mutex<DataDir>>,
    recycler: SegmentRecycler,
    flushed: Index,
    /// Last entry of the last flush. Unlike `flushed`, not advanced by a snapshot, whose log may not be reset yet.
    releasable: Index,
    snapshots_sent: u64,
    recent_snapshots: SentSnapshots,
    removal: Removal,
    pressure: Pressure,
    /// Size that log segments grow to on this disk, in bytes.
    segment_bytes: u64,
    history_limit: HistoryLimit,
    quota_warning: QuotaWarning,
    scrub: ScrubScheduler,
    defrag: DefragScheduler,
    history: HistoryWriter,
}

impl StoreThread {
    pub(crate) fn new(
        shared: Arc<MemberState>,
        recycler: SegmentRecycler,
        flushed: Index,
        dir: Arc<Mutex<DataDir>>,
        history: HistoryWriter,
    ) -> Self {
        shared
            .store
            .file()
            .set_full_disk_wait(free_space::full_disk_wait(&shared));

        // Puts are admitted based on the published free space, and may arrive before the first tick measures it.
        let space = DiskSpace::measure(&shared);
        shared.disk.set_space(space.for_puts(), PUT_STEP_DIVISOR);
        set_flush_limit(&shared, space.flush_bytes_max());

        let options = &shared.options;
        Self {
            segment_bytes: free_space::segment_bytes(&options.data_dir, options.log_segment_bytes),
            history_limit: HistoryLimit::new(&shared),
            scrub: ScrubScheduler::new(shared.options.scrub_interval),
            defrag: DefragScheduler::new(),
            shared,
            dir,
            recycler,
            flushed,
            releasable: flushed,
            snapshots_sent: 0,
            recent_snapshots: SentSnapshots::default(),
            removal: Removal::default(),
            pressure: Pressure::None,
            quota_warning: QuotaWarning::default(),
            history,
        }
    }

    /// Runs until the member stops, and then flushes everything.
    pub(crate) fn run(mut self) {
        let mut checked = Instant::now();
        let mut flushed = Instant::now();
        let mut inputs = Vec::new();
        let mut clock = ClockMonitor::new(&self.shared);
        loop {
            // Read once, before the flush. If the member stops during this pass, another one flushes what was applied since.
            let stopping = self.shared.is_stopping();
            let flush_requested = match self.handle_inputs(&mut inputs) {
                Ok(flush_requested) => flush_requested,
                Err(e) => return self.shared.fail(e),
            };
            let flush = flush_requested || stopping || flushed.elapsed() >= self.flush_interval();
            if flush {
                flushed = Instant::now();
            }

            match self.tick(flush) {
                Ok(()) => {}
                Err(error) if error.is_out_of_space() && self.shared.is_stopping() => {
                    return tracing::warn!(%error, "failed to flush before stopping; the log has all changes");
                }
                Err(error) => return self.shared.fail(error),
            }

            if let Err(error) = self.shared.store.refresh_history_start() {
                return self.shared.fail(error);
            }

            let telemetry = &self.shared.telemetry;
            self.history.tick(
                telemetry.history(),
                telemetry.metrics(),
                self.shared.is_stopping(),
            );
            clock.tick(&self.shared);
            self.shared.refresh_memory();
            if checked.elapsed() >= QUOTA_INTERVAL {
                checked = Instant::now();
                self.quota_warning.check(&self.shared);
                free_space::check_low_disk(&self.shared);
                self.shared.report_memory();
            }

            if stopping {
                return;
            }

            let pause = if self.removal.is_running() {
                COMPACT_PAUSE
            } else {
                self.defrag.pause().unwrap_or(POLL_INTERVAL)
            };
            self.shared.store_thread.recv_all(&mut inputs, pause);
        }
    }

    fn flush_interval(&self) -> Duration {
        // Reusing a full log segment avoids filling a new file with zeros, but is possible only after a flush. So flush
        // soon once the log has moved on to another segment.
        let has_rolled = self.shared.log.has_rolled();
        if has_rolled || self.shared.store.read().bytes_since_flush() >= BUSY_BYTES {
            BUSY_FLUSH_INTERVAL
        } else {
            FLUSH_INTERVAL
        }
    }

    /// Processes the inputs. Returns `true` if a flush was requested.
    fn handle_inputs(&mut self, inputs: &mut Vec<StoreInput>) -> Result<bool, BackendError> {
        let mut wake = false;
        for input in inputs.drain(..) {
            match input {
                StoreInput::Wake => wake = true,
                StoreInput::LogReset(index) => {
                    // Until now, the state store had to tell a start after a crash that the old log no longer fits it.
                    self.shared.store.file().clear_base(index)?;
                }
                StoreInput::SaveMembers(members) => self.save_members(members)?,
                StoreInput::SendSnapshot(request) => {
                    // A fresher snapshot leaves fewer log entries to send afterward.
                    self.flush()?;
                    self.recent_snapshots.record(request.to);
                    peer_bridge::send_snapshot(&self.shared, self.snapshots_sent, *request);
                    self.snapshots_sent += 1;
                }
                StoreInput::ReadLog(read) => catch_up::read_log(&self.shared, read),
                StoreInput::Install(staged) => {
                    // These compactions refer to the old state. The snapshot schedules its own, if it has one.
                    self.removal = Removal::default();
                    self.flushed =
                        crate::runtime::snapshot_install::install(&self.shared, *staged)?;
                }
            }
        }

        Ok(wake)
    }

    fn save_members(&self, members: Vec<StoredMember>) -> Result<(), BackendError> {
        let mut dir = self.dir.lock();
        let stored = dir
            .identity()
            .expect("the member was opened with an identity")
            .clone();
        if stored.members == members {
            return Ok(());
        }

        let own = members.iter().find(|m| m.id == stored.member_id);
        let name = own.map_or(stored.name.clone(), |m| m.name.clone());
        let result = dir.set_identity(StoredIdentity {
            members,
            name,
            ..stored
        });
        match result {
            // The list only helps after a loss of other files, and is written again with the next change.
            Err(DataDirError::Storage(e)) if e.is_out_of_space() => Ok(()),
            Err(DataDirError::Storage(e)) => Err(e.into()),
            result => result.map_err(|e| BackendError::io(e.to_string())),
        }
    }

    fn tick(&mut self, flush: bool) -> Result<(), StorageError> {
        let mut space = self.check_space();

        // The compaction is taken before the flush begins, so that the flush is certain to contain its entry.
        let new_compaction = self.removal.take_scheduled(&self.shared);

        let is_due = flush || self.removal.needs_flush() || space.needs_flush();
        let may_flush = self.pressure < Pressure::PausesFlushes || self.shared.is_stopping();
        if is_due && may_flush && self.flush()? {
            self.removal.record_flush();
            space = self.check_space();
        } else if let Some(compact_revision) =
            new_compaction.filter(|_| self.pressure == Pressure::Full)
        {
            tracing::warn!(compact_revision, "compaction is waiting for disk space");
        }

        let recycled = self.recycle(&space)?;
        if recycled == Recycled::Changed {
            space = self.check_space();
        }

        // Decided only now, because the flush and the recycling may have freed space.
        self.pressure = match self.pressure {
            Pressure::None if space.for_puts() == 0 => Pressure::RejectsPuts,
            Pressure::RejectsPuts | Pressure::PausesFlushes if space.fits_puts_again() => {
                Pressure::None
            }
            unchanged => unchanged,
        };
        let failure = self.shared.snapshot_failure();
        let is_snapshot_too_large = failure.is_some_and(|failure| failure.is_out_of_space);
        free_space::set_disk_full(
            &self.shared,
            self.pressure >= Pressure::RejectsPuts
                || recycled == Recycled::LogFull
                || is_snapshot_too_large,
        );
        self.history_limit.check(&self.shared, &space);
        self.scrub.tick(&self.shared)?;

        if self.pressure == Pressure::Full {
            self.defrag.cancel();
            return Ok(());
        }

        let is_disk_short = self.pressure >= Pressure::RejectsPuts;
        let removed_bytes = self.removal.step(&self.shared, is_disk_short)?;
        self.history_limit.record_removed(removed_bytes);
        if !self.removal.is_running() && !self.shared.is_stopping() {
            self.defrag.tick(&self.shared)?;
        }

        Ok(())
    }

    /// Preallocates the next log segment and removes released ones. A full disk is not an error here; the log
    /// reports it when it cannot continue.
    fn recycle(&mut self, space: &DiskSpace) -> Result<Recycled, StorageError> {
        let needs_next = self.shared.log.needs_preallocation();
        let may_grow = space.fits_file(self.segment_bytes);

        // Released segments can normally wait until the log needs a new segment. On a nearly full disk that may never
        // happen, because puts are rejected.
        if may_grow && !needs_next {
            return Ok(Recycled::Unchanged);
        }

        match self.recycler.run(may_grow) {
            Ok(true) => Ok(Recycled::Changed),
            Err(error) if !error.is_out_of_space() => Err(error),
            Err(_) if needs_next => Ok(Recycled::LogFull),
            Ok(false) | Err(_) => Ok(Recycled::Unchanged),
        }
    }

    /// Measures the disk, and decides whether flushes may start and how much this member accepts before the next one.
    fn check_space(&mut self) -> DiskSpace {
        let mut space = DiskSpace::measure(&self.shared);
        if space.for_puts() == 0 && earlier_files::free_space(&self.shared.options.data_dir) {
            space = DiskSpace::measure(&self.shared);
        }

        self.shared
            .disk
            .set_space(space.for_puts(), PUT_STEP_DIVISOR);

        let before = self.pressure;
        self.pressure = match before {
            _ if !space.fits_flush() => Pressure::Full,
            Pressure::None => Pressure::None,
            _ if self.removal.can_free_space() => Pressure::PausesFlushes,
            _ => Pressure::RejectsPuts,
        };

        match (before == Pressure::Full, self.pressure == Pressure::Full) {
            (true, false) => tracing::info!("the disk has space again: flushing the state"),
            (false, true) => {
                tracing::error!(
                    ?space,
                    "the disk is full: the state is not flushed until there is space"
                );
                self.release_log(&space);
            }
            _ => {}
        }

        // The limit of a pause is set once, because it includes what is unflushed at that moment.
        if self.pressure < Pressure::PausesFlushes {
            set_flush_limit(&self.shared, space.flush_bytes_max());
        } else if before < Pressure::PausesFlushes {
            set_flush_limit(&self.shared, space.paused_flush_bytes_max());
        }
        space
    }

    /// Writes everything that is applied to the state store. Returns `false` if the disk has no space for that.
    fn flush(&mut self) -> Result<bool, StorageError> {
        let space = self.check_space();
        if self.pressure == Pressure::Full {
            return Ok(false);
        }

        // Cleared first: a segment that is started during this flush needs another one.
        self.shared.log.clear_rolled();
        let Some(plan) = self.shared.store.write().begin_flush(self.flushed) else {
            return Ok(true);
        };

        let start = Instant::now();
        let pages = RecordPages {
            shared: &self.shared,
            plan: &plan,
            after: plan.after,
            page: VecDeque::new(),
        };
        let stats = self.shared.store.file().flush(pages, &plan.metadata)?;
        self.shared
            .telemetry
            .metrics()
            .flushed(start.elapsed(), &stats);

        // Each step takes the lock again, so that the replica can apply in between.
        while self.shared.store.write().finish_flush(plan.to) {}

        assert!(
            plan.metadata.applied >= self.flushed,
            "the state store has moved backward"
        );
        self.flushed = plan.metadata.applied;
        self.shared.store.set_flushed(self.flushed);

        // Only now that the state store is durable may the log drop the entries that it contains.
        self.releasable = self.flushed;
        self.release_log(&space);
        self.shared.log.push(LogInput::FollowFormat(stats.format));
        self.shared
            .send_to_replica(ReplicaInput::Flushed(self.flushed));
        Ok(true)
    }

    fn release_log(&self, space: &DiskSpace) {
        let release = LogRelease::new(&self.shared, self.releasable, space.for_puts());
        self.shared.log.push(LogInput::Release(release));
    }
}

fn set_flush_limit(shared: &MemberState, bytes: u64) {
    let flush_bytes_max = &shared.disk_pressure.flush_bytes_max;
    flush_bytes_max.store(bytes, Ordering::Relaxed);
}

/// Records of a flush, read one page at a time so that no writer waits for the whole flush.
struct RecordPages<'a> {
    shared: &'a MemberState,
    plan: &'a FlushPlan,
    after: Revision,
    page: VecDeque<Record>,
}

impl Iterator for RecordPages<'_> {
    type Item = Record;

    fn next(&mut self) -> Option<Record> {
        if self.page.is_empty() {
            let store = self.shared.store.read();
            self.page = store
                .unflushed_records(self.after, self.plan.to, PAGE_RECORDS)
                .into();
            drop(store);
            self.after = self.page.back()?.revision;
        }
        self.page.pop_front()
    }
}
