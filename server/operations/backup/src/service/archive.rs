//! Keeps the changes that the target does not have yet, with their times.
//!
//! **Every member keeps the changes after the revision that the cluster has recorded as saved.** It therefore does not matter
//! which member saves them, or when it restarts. They stay in the store, whose compaction waits for them. If the target is slow
//! or unavailable, they move to the spool instead, so that the store does not grow. This runs beside the writer, which a target
//! can block for minutes.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::{Duration, Instant};

use futures_util::future::try_join_all;
use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_member::{Error, MemberHandle, MemoryReservation};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_proto::etcdserverpb::LeaseTimeToLiveRequest;
use kvorum_proto::leasepb::Lease;
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use tracing::{debug, warn};

use super::error::BackupError;
use super::history::History;
use super::marks::marks_of;
use super::peer_spools::{self, ReadPeerSpool};
use super::records::{last_known_inventory, record_saved, replaced_clusters, saved_revision};
use crate::backup_target::spool::Spool;
use crate::format::{ChangeLog, LeaseTable, LeaseTerms, Mark, PublicKey, full_lease};
use crate::keys::MemberKeys;
use crate::offline::ReplacedCluster;

/// Revision polling interval, and therefore the precision of a point-in-time restore.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Ticks for which a compaction waits for the target.
const COMPACTION_WAIT_TICKS: u32 = 5;
/// Target size of a change log in bytes. Files always end at a revision boundary.
const FILE_BYTES: usize = 4 << 20;
/// Size of the saved changes that makes the leader notify the other members, in bytes.
const RECORD_BYTES: usize = 256 << 10;
/// Records read per page.
const PAGE_RECORDS: usize = 16;
/// Time for which the backups wait for a member that may have the only copy of some changes. It covers a reboot.
const MEMBER_WAIT: Duration = Duration::from_mins(10);
/// Age after which a member that is not responsible drops a mark.
const IDLE_MARK_AGE: Duration = Duration::from_secs(60);
/// Maximum number of marks. One accumulates per second while changes cannot be saved.
const MAX_MARKS: usize = 4096;
/// Maximum number of concurrent queries for the TTL of a lease.
const TTL_QUERIES_MAX: usize = 64;

/// The history of a member, including the part that only its spool still has.
#[derive(Debug)]
pub(super) struct Archive {
    handle: MemberHandle,
    backup_key: BackupKey,
    read_peer_spool: Option<ReadPeerSpool>,
    local: Mutex<Local>,
}

#[derive(Debug)]
struct Local {
    /// Last revision that this member has seen in the target; `None` while another member is responsible.
    archived_to: Option<i64>,
    /// Last revision that no member needs to keep, as of the last release.
    saved_to: i64,
    /// Size of the changes that the writer has read from the store since it has recorded a revision as saved.
    unrecorded_bytes: usize,
    /// Last revision of a gap in the store. No timeline continues across it.
    gap_to: i64,
    /// Since when the backups have waited for another member's spool.
    waiting_since: Option<Instant>,
    /// Revision timestamps, oldest first.
    marks: Vec<Mark>,
    spool: Spool,
    /// Why the spool accepts no more changes.
    problem: Option<String>,
    /// Leases as last listed. Each TTL takes a query to the leader.
    leases: LeaseTable,
}

/// Returns the keys of a member.
pub(super) fn member_keys(
    handle: &MemberHandle,
    backup_key: &BackupKey,
) -> Result<MemberKeys, BackupError> {
    let cluster_key = handle.cluster_key();
    if cluster_key.is_none() && handle.settings().can_store_secrets() {
        return Err(BackupError::NoClusterKey);
    }
    Ok(MemberKeys {
        backup_key: backup_key.clone(),
        cluster_key,
    })
}

impl Archive {
    /// Reuses the marks and files that were saved before a restart.
    pub(super) fn open(handle: MemberHandle, backup_key: BackupKey, data_dir: &Path) -> Self {
        let spool = Spool::open(data_dir, handle.identity().cluster_id);
        let mut marks = spool.marks();
        marks.retain(|mark| mark.revision <= handle.status().revision);

        let local = Mutex::new(Local {
            archived_to: None,
            saved_to: 0,
            unrecorded_bytes: 0,
            gap_to: 0,
            waiting_since: None,
            marks,
            spool,
            problem: None,
            leases: LeaseTable::new(),
        });
        Self {
            handle,
            backup_key,
            read_peer_spool: None,
            local,
        }
    }

    /// Lets the archive read the changes that only other members have.
    pub(super) fn with_peers(mut self, read: Option<ReadPeerSpool>) -> Self {
        self.read_peer_spool = read;
        self
    }

    /// The responsible member keeps the marks of all changes that it has not saved.
    pub(super) fn set_responsible(&self, is_responsible: bool) {
        let mut local = self.local.lock();
        local.archived_to = is_responsible.then_some(0);
        local.waiting_since = None;
    }

    /// Notes that the target has the changes up to a revision.
    ///
    /// To spare their disks a write for each change log, the members learn of it only if a compaction is waiting, or if so
    /// much was written that one may soon be. Writes at the quota would wait with it.
    pub(super) async fn set_archived(&self, revision: i64) {
        let is_awaited = saved_revision(&self.handle) < self.handle.status().compact_revision;
        let should_record = {
            let mut local = self.local.lock();
            local.archived_to = Some(revision);
            local.waiting_since = None;
            local.marks.retain(|mark| mark.revision > revision);

            let should_record = is_awaited || local.unrecorded_bytes >= RECORD_BYTES;
            if should_record {
                local.unrecorded_bytes = 0;
            }
            should_record
        };

        if should_record {
            record_saved(&self.handle, revision).await;
        }
        self.release();
    }

    /// Lets go of the changes that are saved, and lets the store remove those that are saved or spooled.
    fn release(&self) {
        let saved_to = saved_revision(&self.handle);
        let mut local = self.local.lock();
        if saved_to != local.saved_to {
            local.saved_to = saved_to;
            local.problem = None;
            local.spool.remove_to(saved_to);
        }

        let needed = self.first_needed(&local);
        self.handle.maintenance().keep_changes(needed);
    }

    /// Returns the number of spooled files, and why no more can be added.
    pub(super) fn spool_status(&self) -> (usize, Option<String>) {
        let local = self.local.lock();
        (local.spool.len(), local.problem.clone())
    }

    /// Returns the first revision that only the store has, or 0 if nothing needs to be kept.
    fn first_needed(&self, local: &Local) -> i64 {
        if local.problem.is_some() {
            return 0;
        }

        let removed_to = self.handle.maintenance().removed_to().max(local.gap_to);
        let kept_to = local.saved_to.max(local.spool.last_revision());
        kept_to.max(removed_to).max(1) + 1
    }

    /// Returns the first revision for which a compaction is waiting, if any.
    pub(super) fn blocked_revision(&self) -> Option<i64> {
        let needed = self.first_needed(&self.local.lock());
        (1..=self.handle.status().compact_revision)
            .contains(&needed)
            .then_some(needed)
    }

    /// Records times and spools changes, until it is dropped.
    pub(super) async fn keep(&self) {
        let mut blocked_ticks = 0;
        let mut blocked = None;
        loop {
            self.record_revision();
            self.release();
            let previous = std::mem::replace(&mut blocked, self.blocked_revision());
            blocked_ticks = blocked.map_or(0, |_| blocked_ticks + 1);

            // Writes that wait for the compaction must not time out because of a target that makes no progress.
            let is_urgent = blocked == previous && self.handle.needs_compaction_now();
            while (is_urgent || blocked_ticks > COMPACTION_WAIT_TICKS)
                && let Some(from) = self.blocked_revision()
                && self.spool(from).await
            {}

            self.release();
            tokio::time::sleep(TICK).await;
        }
    }

    /// Spools one file. Returns `false` if there is no progress.
    async fn spool(&self, from: i64) -> bool {
        let compacted = self.handle.status().compact_revision;
        let mut log = match self.stored_changes(from).await {
            Ok(log) => log,
            // A restore or a recovery has skipped these revisions.
            Err(Error::Compacted) => {
                self.local.lock().gap_to = compacted;
                return true;
            }
            Err(_) => return false,
        };

        let _memory = self.charge(&log);

        // The TTLs take a quorum, which may in turn need the space that this compaction frees.
        match attached_leases(&self.handle, &log).await {
            Ok(leases) => log.leases = leases,
            Err(error) => debug!(%error, "failed to query the TTLs of spooled leases"),
        }
        self.add_to_spool(from, log)
    }

    /// Returns `false` if the spool does not have the changes now.
    fn add_to_spool(&self, from: i64, log: ChangeLog) -> bool {
        let Some(last) = log.records.last() else {
            return false;
        };
        let space = self.handle.backup_space();
        let mut local = self.local.lock();

        let revisions = (from, last.revision.main);
        let added = local.spool.add(revisions, log, |bytes| space.fits(bytes));
        if let Err(error) = &added {
            warn!(%error, "failed to spool changes; they may be missing from the backups");
            local.problem = Some(format!(
                "failed to save changes to the target or the local spool: {error}"
            ));
        }
        added.is_ok()
    }

    /// Returns the revisions that the backups may lack, and that are no longer in the store.
    pub(super) fn compacted_unsaved(&self) -> Option<RangeInclusive<i64>> {
        // Without a snapshot, changes are of no use.
        let inventory = last_known_inventory(&self.handle)?;
        let offered_to = inventory.ranges.first()?.to_revision;
        let first = offered_to.max(saved_revision(&self.handle)) + 1;
        let mut last = self.handle.maintenance().removed_to();

        // A restored or recovered cluster needs a new snapshot, and only completes the timeline of its predecessor.
        let own_id = format!("{:x}", self.cluster_id());
        if inventory.cluster_id.is_some_and(|id| id != own_id) {
            last = last.min(self.replaced_clusters().last()?.revision);
        }
        (first <= last).then_some(first..=last)
    }

    /// Returns the revisions from the first to the last that the backups may lack, and that this member does not have.
    fn lacking(&self) -> Option<RangeInclusive<i64>> {
        let (mut first, mut last) = self.compacted_unsaved()?.into_inner();
        let spool = &self.local.lock().spool;
        while let Some((_, end)) = spool.find(first) {
            first = end + 1;
        }
        while let Some((start, _)) = spool.find(last) {
            last = start - 1;
        }
        (first <= last).then_some(first..=last)
    }

    /// Copies unsaved changes from the other members for up to `copy_time`, and returns what this member still lacks. Changes
    /// that no member has do not count.
    pub(super) async fn collect_unsaved(
        &self,
        copy_time: Duration,
    ) -> Result<Option<RangeInclusive<i64>>, Error> {
        // A member that is behind may be about to catch up from a snapshot.
        self.handle.read_barrier().await?;

        let deadline = Instant::now() + copy_time;
        while let Some(lacking) = self.lacking()
            && let Some(read) = self.read_peer_spool
            && Instant::now() < deadline
        {
            let from = *lacking.start();
            let has_progress = match peer_spools::fetch(&self.handle, read, from).await {
                Ok(Some(log)) => self.add_to_spool(from, log),
                Ok(None) => return Ok(None),
                Err(error) => {
                    debug!(%error, "failed to copy unsaved changes");
                    false
                }
            };
            if !has_progress {
                break;
            }
        }
        Ok(self.lacking())
    }

    /// Records the store's current revision with the time.
    pub(super) fn record_revision(&self) {
        let mark = Mark::new(self.handle.status().revision, self.now());
        let Local {
            archived_to,
            marks,
            spool,
            ..
        } = &mut *self.local.lock();

        // The times of the marks must not decrease. If the clock was set back, clamp the earlier marks to the current
        // time.
        marks
            .iter_mut()
            .for_each(|old| old.unix_ms = old.unix_ms.min(mark.unix_ms));
        if marks.last().map(|last| last.revision).max(*archived_to) >= Some(mark.revision) {
            return;
        }

        if archived_to.is_none() {
            marks.retain(|old| old.time() + IDLE_MARK_AGE >= mark.time());
        }
        // Dropping every other mark only reduces the precision of a point-in-time restore.
        if marks.len() >= MAX_MARKS {
            *marks = marks.iter().copied().step_by(2).collect();
        }
        marks.push(mark);
        spool.save_marks(marks);
    }

    /// Returns changes from the store with their times, but without their leases.
    async fn stored_changes(&self, from: i64) -> Result<ChangeLog, Error> {
        let records = self.stored_records(from).await?;
        Ok(ChangeLog {
            marks: marks_of(&records, &self.local.lock().marks, self.now()),
            records,
            ..ChangeLog::default()
        })
    }

    async fn stored_records(&self, from: i64) -> Result<Vec<Record>, Error> {
        let mut records: Vec<Record> = Vec::new();
        let (mut bytes, mut next) = (0, from);
        while bytes < FILE_BYTES {
            let mut page = self.handle.maintenance().changes(next, PAGE_RECORDS)?;
            if page.complete_to < next {
                break;
            }

            // Every revision normally has a record, but a restore or a recovery skips revisions. A timeline cannot
            // continue across that gap, so end before it, and then report it like a compaction.
            let revisions = page
                .records
                .chunk_by(|a, b| a.revision.main == b.revision.main);
            let consecutive = revisions
                .zip(next..)
                .take_while(|(changes, main)| changes[0].revision.main == *main);
            match consecutive.last() {
                Some((_, last)) => next = last + 1,
                None if records.is_empty() => return Err(Error::Compacted),
                None => break,
            }

            page.records.retain(|record| record.revision.main < next);
            bytes += page
                .records
                .iter()
                .map(|record| record.kv.len())
                .sum::<usize>();
            if records.is_empty() {
                // A page has whole revisions, and one revision may take much of the memory.
                records = page.records;
            } else {
                records.extend(page.records);
            }
            tokio::task::yield_now().await;
        }
        Ok(records)
    }
}

impl History for Archive {
    fn position(&self) -> HistoryPosition {
        self.handle.maintenance().history_position()
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        let spooled = self.local.lock().spool.read(from);
        match spooled {
            Some(log) => Ok(log.records),
            None => self.stored_records(from).await,
        }
    }

    async fn fetch(&self, from: i64) -> Result<Option<Vec<Record>>, BackupError> {
        let is_kept = from > saved_revision(&self.handle);
        let Some(read) = self.read_peer_spool.filter(|_| is_kept) else {
            return Ok(None);
        };

        let log = match peer_spools::fetch(&self.handle, read, from).await {
            Ok(Some(log)) => log,
            Ok(None) => return Ok(None),
            Err(error) => {
                let since = *self
                    .local
                    .lock()
                    .waiting_since
                    .get_or_insert(Instant::now());
                let is_waiting = since.elapsed() < MEMBER_WAIT;
                return if is_waiting { Err(error) } else { Ok(None) };
            }
        };

        // The writer appends only what it has compared with this member's position, so it must find the same bytes again.
        Ok(self.add_to_spool(from, log.clone()).then_some(log.records))
    }

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        let spooled = self.local.lock().spool.read(from);
        if let Some(log) = spooled {
            return Ok(log);
        }

        let mut log = self.stored_changes(from).await?;
        log.leases = attached_leases(&self.handle, &log).await?;

        self.local.lock().unrecorded_bytes += log.bytes();
        Ok(log)
    }

    /// The reserve covers a file of the usual size. The backups never wait for the rest, because a compaction that would
    /// free memory may be waiting for them.
    fn charge(&self, log: &ChangeLog) -> Option<MemoryReservation> {
        let pool = self.handle.memory();
        let bytes = log.bytes().checked_sub(FILE_BYTES)?;
        pool.client()
            .try_reserve_exact(bytes.min(pool.unused_bytes()))
    }

    async fn leases(&self) -> Option<LeaseTable> {
        let listed = self
            .handle
            .lease_leases(&AuthInfo::internal())
            .await
            .inspect_err(|error| debug!(%error, "failed to list leases"));
        let ids: BTreeSet<i64> = listed.ok()?.leases.iter().map(|lease| lease.id).collect();

        let mut table = self.local.lock().leases.clone();
        table.retain(|id, _| ids.contains(id));
        let new = ids
            .into_iter()
            .filter(|id| !table.contains_key(id))
            .collect();

        // The last changes are saved even without a quorum, when only the new leases are unknown.
        match granted_ttls(&self.handle, new).await {
            Ok(granted) => table.extend(granted),
            Err(error) => debug!(%error, "failed to query the TTLs of new leases"),
        }
        self.local.lock().leases.clone_from(&table);

        // Not kept with the TTLs, because a lease can lose its owner.
        for (id, owner) in self.handle.lease_owners().await.unwrap_or_default() {
            if let Some(terms) = table.get_mut(&id.0) {
                terms.owner = Some(owner);
            }
        }
        Some(table)
    }

    fn keys(&self) -> Result<MemberKeys, BackupError> {
        member_keys(&self.handle, &self.backup_key)
    }

    fn key_holders(&self) -> Vec<PublicKey> {
        let ca = self.handle.ca_state();
        let holders = ca.key_holders().iter();
        holders
            .filter_map(|holder| holder.public_key.parse().ok())
            .collect()
    }

    fn cluster_id(&self) -> u64 {
        self.handle.identity().cluster_id.0
    }

    fn replaced_clusters(&self) -> Vec<ReplacedCluster> {
        replaced_clusters(&self.handle)
    }

    fn now(&self) -> Timestamp {
        self.handle.time().now
    }
}

/// Returns the unexpired leases attached to the changed keys.
async fn attached_leases(handle: &MemberHandle, log: &ChangeLog) -> Result<Vec<Lease>, Error> {
    let lease = |kv| decode_meta(kv).map_or(0, |meta| meta.lease);
    let mut ids: BTreeSet<i64> = log.records.iter().map(|record| lease(&record.kv)).collect();
    ids.remove(&0);

    let table = granted_ttls(handle, ids.into_iter().collect()).await?;
    Ok(table.into_iter().map(full_lease).collect())
}

/// Returns those of the leases that still exist.
async fn granted_ttls(handle: &MemberHandle, ids: Vec<i64>) -> Result<LeaseTable, Error> {
    let caller = AuthInfo::internal();
    let mut table = LeaseTable::new();
    for batch in ids.chunks(TTL_QUERIES_MAX) {
        let requests = batch.iter().map(|id| LeaseTimeToLiveRequest {
            id: *id,
            keys: false,
        });
        let queries: Vec<_> = requests
            .map(|request| handle.lease_time_to_live(&caller, request))
            .collect();

        for response in try_join_all(queries).await? {
            if response.granted_ttl > 0 {
                table.insert(response.id, LeaseTerms::unowned(response.granted_ttl));
            }
        }
    }
    Ok(table)
}
