//! Removes the records of a compaction, in steps. That starts after a flush which contains its command and all those records.

use std::time::Instant;

use kvorum_core::Revision;
use kvorum_core::mvcc::CompactionCursor;
use kvorum_settings::BACKUP_TARGET;
use kvorum_storage::StorageError;
use kvorum_types::Timestamp;

use crate::runtime::transfer_wait::TransferWait;
use crate::state::MemberState;

/// Keys that a compaction visits per lock.
const COMPACT_KEYS: usize = 1000;
/// Maximum records removed per batch. Each may occupy a page until the removal is durable.
const REMOVALS_MAX: usize = 1000;

/// The compactions whose records are not removed yet. A later one includes the work of an earlier one.
#[derive(Default)]
pub(super) struct Removal {
    compacting: Option<(CompactionCursor, Instant)>,
    /// Compaction that is applied but not flushed yet. Its removals must not reach the disk first: after a crash, the
    /// log would be replayed on a state with missing keys.
    unflushed_compaction: Option<i64>,
    /// Compaction that is flushed and waits for the one in progress.
    ready_compaction: Option<i64>,
    transfer_wait: TransferWait,
}

impl Removal {
    /// Takes the compaction that the replica has applied since the last call, and returns its revision.
    pub(super) fn take_scheduled(&mut self, shared: &MemberState) -> Option<i64> {
        let scheduled = shared.store.compactions().take_scheduled();
        self.unflushed_compaction = scheduled.or(self.unflushed_compaction);
        scheduled
    }

    pub(super) const fn needs_flush(&self) -> bool {
        self.unflushed_compaction.is_some()
    }

    pub(super) fn record_flush(&mut self) {
        self.ready_compaction = self.unflushed_compaction.take().or(self.ready_compaction);
    }

    pub(super) const fn is_running(&self) -> bool {
        self.compacting.is_some()
    }

    /// Returns `true` if records will be removed without another flush.
    pub(super) const fn can_free_space(&self) -> bool {
        self.is_running() || self.ready_compaction.is_some()
    }

    /// Executes one step, and returns the bytes that it has removed.
    pub(super) fn step(
        &mut self,
        shared: &MemberState,
        is_disk_short: bool,
    ) -> Result<u64, StorageError> {
        let removed_bytes = self.advance(shared, is_disk_short)?;
        let has_work = self.can_free_space() || self.needs_flush();
        shared.store.compactions().set_running(has_work);
        Ok(removed_bytes)
    }

    fn advance(&mut self, shared: &MemberState, is_disk_short: bool) -> Result<u64, StorageError> {
        if self.compacting.is_none() {
            let compactions = shared.store.compactions();
            let may_begin = |at: &mut i64| {
                !self.transfer_wait.delays(shared, *at, is_disk_short)
                    && compactions.begin_removal(*at, has_backups(shared))
            };
            if let Some(at) = self.ready_compaction.take_if(may_begin) {
                self.compacting = Some((CompactionCursor::new(at), Instant::now()));
            }
        }

        let Some((cursor, _)) = self.compacting.as_mut() else {
            return Ok(0);
        };

        let metrics = &shared.telemetry.metrics().compaction;
        let mut removed = Vec::new();
        let start = Instant::now();
        let more = shared
            .store
            .write()
            .compact_slice(cursor, COMPACT_KEYS, &mut removed);
        metrics.index_pause.observe(milliseconds(start));

        // The index lists them by key. In the file's order, each batch rewrites few pages instead of one for each record.
        removed.sort_unstable();

        // The index forgets the records before the file does, so no read looks for one that is gone.
        let start = Instant::now();
        let freed = remove(shared, &removed, is_disk_short)?;
        metrics.db_pause.observe(milliseconds(start));
        metrics.keys.inc_by(freed.len() as u64);

        let mut store = shared.store.write();
        let size_before = store.size().total();
        store.record_removed_bytes(freed.into_iter());
        let removed_bytes = size_before.abs_diff(store.size().total());

        if !more && let Some((done, start)) = self.compacting.take() {
            store.finish_compaction(done.at);
            drop(store);
            metrics.total.observe(milliseconds(start));
            metrics.last.set(Timestamp::now().unix_s());
            shared.store.compactions().finish(done.at);
            tracing::info!(compact_revision = done.at, "finished scheduled compaction");
        }

        Ok(removed_bytes)
    }
}

fn remove(
    shared: &MemberState,
    revisions: &[Revision],
    is_disk_short: bool,
) -> Result<Vec<usize>, StorageError> {
    let mut freed = Vec::with_capacity(revisions.len());
    for part in revisions.chunks(REMOVALS_MAX) {
        freed.append(&mut shared.store.file().remove(part)?);
        if is_disk_short {
            // redb reuses the pages of removed records only once the removal is durable. The disk is nearly full,
            // so sync each batch before the next one needs more pages.
            shared.store.file().sync_removals()?;
        }
    }
    Ok(freed)
}

/// Returns `true` if this member keeps changes for the backups. An arbiter runs no backup service.
fn has_backups(shared: &MemberState) -> bool {
    let own = shared.identity.member_id;
    let has_target = shared.settings.view().get(BACKUP_TARGET).is_some();
    has_target && !shared.replicated.view().arbiters.contains(&own)
}

fn milliseconds(since: Instant) -> f64 {
    since.elapsed().as_secs_f64() * 1000.0
}
