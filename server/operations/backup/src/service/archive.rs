//! Keeps the changes that the target does not have yet, with their times.
//!
//! They stay in the store, whose compaction waits for them. If the target is slow or unavailable, they move to the spool
//! instead, so that the store does not grow. This runs beside the writer, which a target can block for minutes.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use futures_util::future::try_join_all;
use kvorum_core::auth::AuthInfo;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_member::{Error, MemberHandle};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_proto::etcdserverpb::LeaseTimeToLiveRequest;
use kvorum_proto::leasepb::Lease;
use kvorum_types::Timestamp;
use parking_lot::Mutex;
use tracing::{debug, warn};

use super::error::BackupError;
use super::writer::History;
use crate::backup_target::spool::Spool;
use crate::format::{ChangeLog, LeaseTable, LeaseTerms, Mark, PublicKey, full_lease};
use crate::keys::MemberKeys;

/// Revision polling interval, and therefore the precision of a point-in-time restore.
pub(super) const TICK: Duration = Duration::from_secs(1);
/// Ticks for which a compaction waits for the target.
const COMPACTION_WAIT_TICKS: u32 = 5;
/// Target size of a change log in bytes. Files always end at a revision boundary.
const FILE_BYTES: usize = 4 << 20;
/// Records read per page.
const PAGE_RECORDS: usize = 16;
/// Age after which another member is assumed to have archived a change.
const ARCHIVED_AFTER: Duration = Duration::from_secs(60);
/// Maximum number of marks. One accumulates per second while changes cannot be saved.
const MAX_MARKS: usize = 4096;
/// Maximum number of concurrent queries for the TTL of a lease.
const TTL_QUERIES_MAX: usize = 64;

/// The history of a member, including the part that only its spool still has.
#[derive(Debug)]
pub(super) struct Archive {
    handle: MemberHandle,
    backup_key: BackupKey,
    local: Mutex<Local>,
}

#[derive(Debug)]
struct Local {
    /// Last revision that the target is known to have; `None` while another member is responsible.
    archived_to: Option<i64>,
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

impl Drop for Archive {
    fn drop(&mut self) {
        self.handle.maintenance().keep_changes(0);
    }
}

impl Archive {
    /// Reuses the marks and files that were saved before a restart.
    pub(super) fn open(handle: MemberHandle, backup_key: BackupKey, data_dir: &Path) -> Self {
        let spool = Spool::open(
            data_dir,
            &format!("{:016x}", handle.identity().cluster_id.0),
        );
        let mut marks = spool.marks();
        marks.retain(|mark| mark.revision <= handle.status().revision);

        let local = Mutex::new(Local {
            archived_to: None,
            marks,
            spool,
            problem: None,
            leases: LeaseTable::new(),
        });
        Self {
            handle,
            backup_key,
            local,
        }
    }

    /// Starts or stops keeping changes. Until the target has been listed, all of them are kept.
    pub(super) fn set_responsible(&self, is_responsible: bool) {
        self.local.lock().archived_to = is_responsible.then_some(0);
        self.handle
            .maintenance()
            .keep_changes(i64::from(is_responsible));
    }

    /// Releases the changes up to a revision.
    pub(super) fn set_archived(&self, revision: i64) {
        let mut local = self.local.lock();
        local.archived_to = Some(revision);
        local.problem = None;
        local.spool.remove_to(revision);
        local.marks.retain(|mark| mark.revision > revision);
        self.handle
            .maintenance()
            .keep_changes(self.first_needed(&local));
    }

    /// Deletes the spooled changes, which no timeline will get.
    pub(super) fn discard_spool(&self) {
        let spool = &mut self.local.lock().spool;
        if spool.len() > 0 {
            warn!(
                files = spool.len(),
                "this member no longer takes the backups; discarding spooled changes"
            );
            spool.remove_to(i64::MAX);
        }
    }

    /// Returns the number of spooled files, and why no more can be added.
    pub(super) fn spool_status(&self) -> (usize, Option<String>) {
        let local = self.local.lock();
        (local.spool.len(), local.problem.clone())
    }

    /// Returns the first revision that only the store has, or 0 if nothing needs to be kept.
    fn first_needed(&self, local: &Local) -> i64 {
        let archived_to = local.archived_to.filter(|_| local.problem.is_none());
        let removed_to = self.handle.maintenance().removed_to().max(1);
        archived_to.map_or(0, |revision| {
            revision.max(local.spool.last_revision()).max(removed_to) + 1
        })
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
            let previous = std::mem::replace(&mut blocked, self.blocked_revision());
            blocked_ticks = blocked.map_or(0, |_| blocked_ticks + 1);

            // Writes that wait for the compaction must not time out because of a target that makes no progress.
            let is_urgent = blocked == previous && self.handle.needs_compaction_now();
            while (is_urgent || blocked_ticks > COMPACTION_WAIT_TICKS)
                && let Some(from) = self.blocked_revision()
                && self.spool(from).await
            {}

            let needed = self.first_needed(&self.local.lock());
            self.handle.maintenance().keep_changes(needed);
            tokio::time::sleep(TICK).await;
        }
    }

    /// Spools one file. Returns `false` if there is no progress.
    async fn spool(&self, from: i64) -> bool {
        let log = self.changes(from).await;
        let space = self.handle.backup_space();
        let mut local = self.local.lock();
        let added = match log {
            Ok(log) => match log.records.last() {
                Some(last) => local
                    .spool
                    .add((from, last.revision.main), &log, |bytes| space.fits(bytes))
                    .map_err(|error| error.to_string()),
                None => return false,
            },
            // Compaction waits for these revisions, so they are missing because a restore or a recovery has skipped
            // them. A retry cannot succeed, so report the problem.
            Err(error @ Error::Compacted) => Err(error.to_string()),
            Err(_) => return false,
        };

        if let Err(error) = &added {
            warn!(
                error,
                "failed to spool changes; they will be missing from the backups"
            );
            local.problem = Some(format!(
                "failed to save changes to the target or the local spool: {error}"
            ));
        }
        added.is_ok()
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
            marks.retain(|old| old.time() + ARCHIVED_AFTER >= mark.time());
        }
        // Dropping every other mark only reduces the precision of a point-in-time restore.
        if marks.len() >= MAX_MARKS {
            *marks = marks.iter().copied().step_by(2).collect();
        }
        marks.push(mark);
        spool.save_marks(marks);
    }

    async fn stored_records(&self, from: i64) -> Result<Vec<Record>, Error> {
        let mut records: Vec<Record> = Vec::new();
        let (mut bytes, mut next) = (0, from);
        while bytes < FILE_BYTES {
            let page = self.handle.maintenance().changes(next, PAGE_RECORDS)?;
            if page.complete_to < next {
                break;
            }

            // Every revision normally has a record, but a restore or a recovery skips revisions. A timeline cannot
            // continue across that gap, so report it like a compaction.
            let revisions = page
                .records
                .chunk_by(|a, b| a.revision.main == b.revision.main)
                .count();
            if usize::try_from(page.complete_to + 1 - next) != Ok(revisions) {
                return Err(Error::Compacted);
            }

            next = page.complete_to + 1;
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

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        let spooled = self.local.lock().spool.read(from);
        if let Some(log) = spooled {
            return Ok(log);
        }

        let mut log = ChangeLog {
            records: self.stored_records(from).await?,
            ..ChangeLog::default()
        };
        let Some(last) = log.records.last().map(|record| record.revision.main) else {
            return Ok(log);
        };
        log.leases = attached_leases(&self.handle, &log).await?;

        let marks = &self.local.lock().marks;
        let reached = marks.iter().find(|mark| mark.revision >= last);
        log.marks.extend(
            marks
                .iter()
                .filter(|mark| (from..last).contains(&mark.revision)),
        );
        let time = reached.map_or_else(|| self.now(), |mark| mark.time());
        log.marks.push(Mark::new(last, time));
        Ok(log)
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
