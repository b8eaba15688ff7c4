//! Tracks which revisions are archived and builds change logs.

use std::collections::BTreeSet;

use bytes::Bytes;
use kvorum_core::auth::AuthInfo;
use kvorum_core::mvcc::encoding::decode_meta;
use kvorum_member::{Error, MemberHandle};
use kvorum_proto::etcdserverpb::LeaseTimeToLiveRequest;
use kvorum_proto::leasepb::Lease;

use crate::catalog::Catalog;
use crate::format::{ChangeLog, Changes, Mark};

/// Target size of a change log in bytes. Files always end at a revision boundary.
pub(super) const FILE_BYTES: usize = 4 << 20;
/// Records read per page.
const PAGE_RECORDS: usize = 16;
/// Age after which a change is assumed to be archived or spooled by the responsible member.
const ARCHIVED_AFTER_MS: i64 = 60_000;
/// Maximum number of marks. One accumulates per second while changes cannot be saved.
const MAX_MARKS: usize = 4096;

/// Position in the history: all revisions before `next` are archived.
#[derive(Debug)]
pub(super) struct Archive {
    next: i64,
    /// Revision timestamps, oldest first. Those before `next` are no longer needed.
    marks: Vec<Mark>,
}

impl Archive {
    /// Starts after `revision`, reusing the marks saved before a restart.
    pub(super) fn new(revision: i64, now_ms: i64, mut marks: Vec<Mark>) -> Self {
        marks.retain(|mark| mark.revision < revision);
        marks.push(Mark {
            revision,
            unix_ms: now_ms,
        });
        Self {
            next: revision + 1,
            marks,
        }
    }

    pub(super) fn marks(&self) -> &[Mark] {
        &self.marks
    }

    /// Returns the first unarchived revision.
    pub(super) const fn next(&self) -> i64 {
        self.next
    }

    /// Records the store's current revision. Returns `true` if it has advanced.
    pub(super) fn record_revision(&mut self, revision: i64, now_ms: i64) -> bool {
        // The clock may have been set back.
        for mark in &mut self.marks {
            mark.unix_ms = mark.unix_ms.min(now_ms);
        }

        let is_new = self
            .marks
            .last()
            .is_none_or(|mark| mark.revision < revision);
        if is_new {
            // Dropping every other mark only reduces the precision of a point-in-time restore.
            if self.marks.len() >= MAX_MARKS {
                self.marks = self.marks.iter().copied().step_by(2).collect();
            }
            self.marks.push(Mark {
                revision,
                unix_ms: now_ms,
            });
        }

        is_new
    }

    /// Trails the responsible member, so that this member can take over without a gap.
    pub(super) fn follow(&mut self, now_ms: i64) {
        let old = self
            .marks
            .partition_point(|mark| mark.unix_ms + ARCHIVED_AFTER_MS < now_ms);
        if let Some(last) = old.checked_sub(1) {
            self.next = self.next.max(self.marks[last].revision + 1);
            self.marks.drain(..last);
        }
    }

    /// Resumes at the first unarchived revision that the store still has; those up to `removed_to` were compacted.
    /// Revisions before a newer snapshot are archived too, as a snapshot provides only its final state. Returns the
    /// inclusive range of lost revisions, if any.
    pub(super) fn resume(&mut self, files: &Catalog, removed_to: i64) -> Option<(i64, i64)> {
        self.next = files.first_missing(removed_to)?;
        let archived = files.changes_to()?;
        (archived < removed_to).then_some((archived + 1, removed_to))
    }

    /// Builds the next change log, or returns `None` if there are no new changes.
    ///
    /// # Errors
    /// Returns `Compacted` if changes are lost, and another error if the member is stopping.
    pub(super) async fn next_file(
        &self,
        handle: &MemberHandle,
        now_ms: i64,
    ) -> Result<Option<(Changes, Bytes)>, Error> {
        let mut log = ChangeLog::default();
        let mut bytes = 0;
        let mut next = self.next;
        while bytes < FILE_BYTES {
            let page = handle.maintenance().changes(next, PAGE_RECORDS)?;
            if page.complete_to < next {
                break;
            }
            next = page.complete_to + 1;
            bytes += page
                .records
                .iter()
                .map(|record| record.kv.len())
                .sum::<usize>();
            log.records.extend(page.records);
            tokio::task::yield_now().await;
        }

        let (Some(first), Some(last)) = (log.records.first(), log.records.last()) else {
            return Ok(None);
        };

        let first = first.revision.main;
        let last = last.revision.main;
        log.leases = leases(handle, &log).await?;
        let marks = self.marks.iter().copied();
        log.marks = marks
            .filter(|mark| (first..=last).contains(&mark.revision))
            .collect();

        let reached = self.marks.iter().find(|mark| mark.revision >= last);
        let file = Changes {
            first,
            last,
            unix_ms: reached.map_or(now_ms, |mark| mark.unix_ms),
            is_encrypted: false,
        };
        Ok(Some((file, log.encode())))
    }

    /// Advances past an archived file.
    pub(super) fn advance(&mut self, file: Changes) {
        self.next = file.last + 1;
        self.marks.retain(|mark| mark.revision > file.last);
    }

    /// Skips compacted revisions and returns their inclusive range.
    pub(super) fn skip_compacted(&mut self, handle: &MemberHandle) -> (i64, i64) {
        let first = self.next;
        let last = handle.maintenance().removed_to();
        self.next = last + 1;
        (first, last)
    }
}

/// Returns the unexpired leases attached to the changed keys.
async fn leases(handle: &MemberHandle, log: &ChangeLog) -> Result<Vec<Lease>, Error> {
    let lease = |kv| decode_meta(kv).map_or(0, |meta| meta.lease);
    let ids: BTreeSet<i64> = log.records.iter().map(|record| lease(&record.kv)).collect();
    let caller = AuthInfo::internal();
    let mut leases = Vec::new();
    for id in ids.into_iter().filter(|id| *id != 0) {
        let request = LeaseTimeToLiveRequest { id, keys: false };
        let response = handle.lease_time_to_live(&caller, request).await?;
        let ttl = response.granted_ttl;
        if ttl > 0 {
            leases.push(Lease {
                id,
                ttl,
                remaining_ttl: 0,
            });
        }
    }

    Ok(leases)
}
