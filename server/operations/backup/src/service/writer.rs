//! Appends to the timeline of this cluster's history.
//!
//! One rule keeps histories apart: **a timeline is continued only if replaying this member's changes on its last
//! position gives this member's position.** Otherwise a new timeline starts. That covers a reverted disk, a copy, a
//! recovery, a restore, and changes that were compacted before they were archived.

use std::time::{Duration, Instant};

use bytes::Bytes;
use kvorum_core::ca::{CaState, merge_timelines};
use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::{Error, SiteState, StateRows};
use kvorum_pki::recovery_key::BackupKey;
use kvorum_types::Timestamp;
use object_store::PutPayload;

use super::error::BackupError;
use super::history::History;
use super::replaced_history::ReplacedHistory;
use super::state_proof::add_proofs;
use crate::backup_target::{BackupTarget, TargetError};
use crate::catalog::{Catalog, CatalogSummary, Timeline};
use crate::finder::FileFinder;
use crate::format::{
    BackupFile, Digest, Entry, EntryKind, LeaseTable, LeaseUpdate, SnapshotFile, TimelineId,
    encode_rows, encrypt,
};
use crate::keys::MemberKeys;
use crate::site::Site;

/// Snapshot that is in the target, and has been verified.
#[derive(Clone, Copy, Debug)]
pub(super) struct UploadedSnapshot {
    pub(super) file: SnapshotFile,
    pub(super) digest: u128,
    pub(super) bytes: u64,
}

/// The end of the timeline that this member writes. After an error, the last write may or may not be in the target, so
/// the writer must be opened again.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) site: Site,
    timeline: TimelineId,
    /// Position up to which the timeline has all changes.
    position: HistoryPosition,
    /// Last entry; `None` until a new timeline has one.
    pub(super) head: Option<Entry>,
    /// Leases as of `head`; `None` if this writer has not recorded them.
    leases: Option<SeenLeases>,
    /// Learns of each file that is written.
    pub(super) finder: FileFinder,
}

#[derive(Debug)]
struct SeenLeases {
    table: LeaseTable,
    /// Last time at which the member had exactly these leases.
    time: Timestamp,
}

impl SeenLeases {
    async fn read(history: &impl History) -> Option<Self> {
        let time = history.now();
        let table = history.leases().await?;
        Some(Self { table, time })
    }
}

fn salted(position: HistoryPosition, history: &impl History) -> HistoryPosition {
    HistoryPosition {
        digest: position.digest ^ history.cluster_id(),
        ..position
    }
}

/// Returns the longest branch of the chain that has `own_head`, or else of the newest one.
fn branch_to_continue(catalog: &Catalog, own_head: Option<Entry>) -> Option<Timeline> {
    // The head may have become a summary entry, which keeps only its link.
    let timelines = catalog.timelines();
    let own = timelines
        .iter()
        .find(|timeline| own_head.is_some_and(|own| own.link() == timeline.head().link()));
    let recent = own.or(timelines.first())?;

    // Two writers can fork a chain. The longest branch keeps the timeline ID that is in the file names, and the
    // catalog derives new IDs for the others. Comparing the two IDs therefore finds the longest branch.
    let mut branches = timelines
        .iter()
        .filter(|other| other.shares_start_with(recent));
    branches
        .find(|branch| branch.id == branch.head().timeline)
        .cloned()
}

impl Writer {
    /// Continues the longest branch of the chain that has `own_head`, or else of the newest one. If this history does not
    /// pass through its end, starts `new_timeline`. With a `summary`, usually only the recent files are listed.
    ///
    /// If the last backups were written with a `previous_key`, appends a handover of those files.
    pub(super) async fn open(
        folder: BackupTarget,
        history: &impl History,
        own_head: Option<Entry>,
        summary: Option<&CatalogSummary>,
        previous_key: Option<&BackupKey>,
        new_timeline: TimelineId,
    ) -> Result<Self, BackupError> {
        let keys = history.keys()?;
        let summary = summary.filter(|_| previous_key.is_none());
        let site = Site::open_recent(folder.clone(), &keys.backup_key, keys.readers(), summary);
        let mut writer = Self {
            site: site.await?,
            timeline: new_timeline,
            position: history.position(),
            head: None,
            leases: None,
            finder: FileFinder::default(),
        };

        if let Some(key) = previous_key {
            let mut readers = keys.readers();
            readers.extend(key.readers());
            let earlier = Site::open(folder, key, readers).await?;

            let handover = earlier.handover();
            earlier
                .catalog
                .entries()
                .for_each(|entry| writer.site.catalog.add(*entry));
            writer.site.readers.extend(earlier.readers);

            let branch = branch_to_continue(&writer.site.catalog, own_head);
            writer.resume(branch.as_ref(), history).await?;

            let entry = writer.next_entry(history, EntryKind::Handover);
            writer.append_encrypted(history, entry, [handover]).await?;
            return Ok(writer);
        }

        let catalog = &writer.site.catalog;
        let mut branch = branch_to_continue(catalog, own_head);
        if branch
            .as_ref()
            .is_some_and(|branch| !catalog.has_recent_entries_of(branch))
        {
            // The summary was made for another timeline, or the last snapshot is gone.
            writer.site = Site::open(folder, &keys.backup_key, keys.readers()).await?;
            branch = branch_to_continue(&writer.site.catalog, own_head);
        }

        writer.resume(branch.as_ref(), history).await?;
        Ok(writer)
    }

    /// Moves to the end of `branch`, if this history has passed through it. A replaced cluster's branch is only completed.
    async fn resume(
        &mut self,
        branch: Option<&Timeline>,
        history: &impl History,
    ) -> Result<(), BackupError> {
        let Some(head) = branch.map(Timeline::head) else {
            return Ok(());
        };

        for cluster in history.replaced_clusters() {
            let replaced = ReplacedHistory {
                successor: history,
                cluster,
            };
            if self.complete(head, &replaced).await? {
                return Ok(());
            }
        }
        self.move_to(head, history).await.map(drop)
    }

    /// Returns `false`, and stays, if this history has not passed through `head`.
    async fn move_to(&mut self, head: Entry, history: &impl History) -> Result<bool, BackupError> {
        let end = salted(head.end, history);
        let continues = history.continues(end).await?;
        if continues {
            self.timeline = head.timeline;
            self.position = end;
            self.head = Some(head);
        }
        Ok(continues)
    }

    /// Appends the unsaved changes of a `replaced` cluster to its timeline. Returns `false` if `head` is not in its history.
    ///
    /// This must precede the first entry of the new timeline, because a restore takes the one that was written last.
    async fn complete(
        &mut self,
        head: Entry,
        replaced: &impl History,
    ) -> Result<bool, BackupError> {
        let own = (self.timeline, self.position);
        if !self.move_to(head, replaced).await? {
            return Ok(false);
        }

        let last = replaced.position().revision;
        while self.revision() < last && self.append_changes(replaced).await? {}

        (self.timeline, self.position) = own;
        self.head = None;
        Ok(true)
    }

    /// Starts `new_timeline` instead if the opened one has a revocation or a lockout that `ca` lacks. Neither creates a
    /// revision, so a cluster that runs beside a copy of itself can lack them and still be at the timeline's position. A
    /// restore uses the last state of a timeline, so that member's next state would hide them.
    pub(super) async fn leave_unless_covered_by(
        &mut self,
        ca: &CaState,
        history: &impl History,
        new_timeline: TimelineId,
    ) -> Result<(), BackupError> {
        let timelines = self.site.catalog.timelines();
        let own = timelines
            .iter()
            .find(|timeline| Some(timeline.head()) == self.head);
        let Some(state) = own.and_then(|own| own.of_kind(EntryKind::State).next_back()) else {
            return Ok(());
        };

        let is_covered = match self.site.rows(state).await {
            // A lockout also replaces the key that decrypts the state, so an unreadable state may mean a missed
            // lockout.
            Err(TargetError::Altered(_) | TargetError::Encryption { .. }) => false,
            rows => {
                let saved = ca.without_lifted(&SiteState::decode(&rows?).ca);
                let merged = merge_timelines(&[ca.clone(), saved], 0);
                !merged.has_added_revocations && merged.missed_lockout.is_none()
            }
        };
        if !is_covered {
            self.timeline = new_timeline;
            self.position = history.position();
            self.head = None;
        }
        Ok(())
    }

    pub(super) const fn timeline_id(&self) -> TimelineId {
        self.timeline
    }

    /// Returns the last revision in the timeline.
    pub(super) const fn revision(&self) -> i64 {
        self.position.revision
    }

    /// Returns the timeline's snapshots, oldest first.
    pub(super) fn snapshots(&self) -> Vec<Entry> {
        let timelines = self.site.catalog.timelines().into_iter();
        let own = timelines.filter(|timeline| Some(timeline.head()) == self.head);
        own.flat_map(|timeline| timeline.snapshots).collect()
    }

    /// Returns what a restore of the latest state reads: the snapshot, and then the other entries, oldest first.
    pub(super) fn latest_files(&self) -> Vec<Entry> {
        let catalog = &self.site.catalog;
        let mut timelines = catalog.timelines().into_iter();
        let own = timelines.find(|timeline| Some(timeline.head()) == self.head);
        let listed = own.filter(|own| catalog.has_recent_entries_of(own));
        listed.map_or_else(Vec::new, |own| own.latest_files())
    }

    /// Returns `true` if the recovery key was replaced after the last snapshot. Whoever has the old key may have forged that one.
    pub(super) fn lacks_snapshot_for_key(&self) -> bool {
        let mut entries = self.site.catalog.entries();
        let last =
            entries.rfind(|entry| matches!(entry.kind, EntryKind::Snapshot | EntryKind::Handover));
        last.is_some_and(|entry| entry.kind == EntryKind::Handover)
    }

    /// Returns the first revision that can be restored from the timeline.
    pub(super) fn oldest_revision(&self) -> Option<i64> {
        self.snapshots().first().map(|entry| entry.revision)
    }

    /// Appends the next change log. Returns `false` if there are no new changes.
    pub(super) async fn append_changes(
        &mut self,
        history: &impl History,
    ) -> Result<bool, BackupError> {
        let current = history.position().revision;
        let mut log = history.changes(self.position.revision + 1).await?;
        if log.records.is_empty() {
            return Ok(false);
        }
        let _memory = history.charge(&log);

        let end = log
            .records
            .iter()
            .fold(self.position, HistoryPosition::after);

        // The current leases say nothing about the earlier files of a backlog.
        let leases = if end.revision >= current {
            SeenLeases::read(history).await
        } else {
            None
        };
        let earlier = self.leases.as_ref().map(|earlier| &earlier.table);
        log.lease_update = leases
            .as_ref()
            .map(|leases| self.lease_update(earlier, leases));

        let entry = Entry {
            revision: self.position.revision + 1,
            time: log.time_of(end.revision).unwrap_or_else(|| history.now()),
            end: salted(end, history),
            ..self.next_entry(history, EntryKind::Changes)
        };
        self.finder.add_changes(&log.records);
        self.append_encrypted(history, entry, log.encode()).await?;
        self.position = end;
        self.leases = leases;
        Ok(true)
    }

    /// Appends a state with `rows` and all leases.
    pub(super) async fn append_state(
        &mut self,
        history: &impl History,
        mut rows: StateRows,
    ) -> Result<(), BackupError> {
        let leases = SeenLeases::read(history).await;
        rows.extend(
            leases
                .as_ref()
                .map(|leases| self.lease_update(None, leases).to_row()),
        );

        let entry = self.next_entry(history, EntryKind::State);
        if let Some(key) = &history.keys()?.cluster_key {
            add_proofs(&mut rows, key, history.cluster_id(), &entry)?;
        }

        self.append_encrypted(history, entry, [encode_rows(rows)])
            .await?;
        self.leases = leases;
        Ok(())
    }

    /// Returns `true` if the leases differ from those in the timeline.
    pub(super) async fn has_lease_changes(&mut self, history: &impl History) -> bool {
        match (SeenLeases::read(history).await, &mut self.leases) {
            (Some(current), Some(saved)) if current.table == saved.table => {
                saved.time = current.time;
                false
            }
            (current, _) => current.is_some(),
        }
    }

    fn lease_update(&self, earlier: Option<&LeaseTable>, current: &SeenLeases) -> LeaseUpdate {
        LeaseUpdate {
            since_unix_ms: self.leases.as_ref().map_or(0, |saved| saved.time.unix_ms()),
            ..LeaseUpdate::new(earlier, &current.table)
        }
    }

    /// Appends the changes up to a snapshot, the `state`, and the snapshot's entry. The next writer checks only the
    /// changes, so a snapshot beyond them could be from a history that it does not share.
    pub(super) async fn append_snapshot(
        &mut self,
        history: &impl History,
        snapshot: UploadedSnapshot,
        state: StateRows,
    ) -> Result<(), BackupError> {
        while self.position.revision < snapshot.file.revision {
            if !self.append_changes(history).await? {
                return Err(Error::Timeout.into());
            }
        }
        self.append_state(history, state).await?;

        let entry = Entry {
            revision: snapshot.file.revision,
            time: snapshot.file.time,
            digest: snapshot.digest,
            ..self.next_entry(history, EntryKind::Snapshot)
        };
        self.append(&history.keys()?, entry, Vec::new()).await?;

        let Site {
            folder, catalog, ..
        } = &mut self.site;
        folder.known().set_intact(entry.content(), snapshot.bytes);
        catalog.add_snapshot_file(snapshot.file, snapshot.bytes);
        Ok(())
    }

    /// Saves the index of the change logs between the last two snapshots.
    pub(super) async fn save_index(&self, history: &impl History) -> Result<(), BackupError> {
        let mut timelines = self.site.catalog.timelines().into_iter();
        let own = timelines.find(|timeline| Some(timeline.head()) == self.head);

        let index = own.and_then(|own| self.finder.finish_segment(&self.site, &own));
        if let Some((snapshot, content)) = index {
            let keys = history.keys()?;
            self.site.put_index(&keys, snapshot, &content).await?;
        }
        Ok(())
    }

    /// Deletes the files that no restore of a point since `since` needs. Returns `false` if some remain because
    /// `time_limit` has passed. Each call makes progress.
    pub(super) async fn prune(
        &mut self,
        key: &BackupKey,
        since: Timestamp,
        now: Timestamp,
        time_limit: Duration,
    ) -> Result<bool, BackupError> {
        let started = Instant::now();
        let mut has_progress = false;
        let mut should_pause =
            || std::mem::replace(&mut has_progress, true) && started.elapsed() >= time_limit;

        // A corrupt file may be repaired, so it stays until an intact snapshot has superseded it.
        let times = self.snapshots().into_iter().map(|snapshot| snapshot.time);
        let base = times.filter(|time| *time <= since).max();

        loop {
            let mut expired = self.site.catalog.expired(since, now);
            let unlisted = self.site.catalog.keep_listed(&mut expired);
            expired.extend(self.site.corrupt.iter().filter(|file| {
                Some(file.time()) < base || (file.time() < since && self.is_abandoned(**file))
            }));

            // A file that outlasts a later one would be cut off from its chain, so each deletion waits for the previous
            // one.
            for files in expired.chunks(self.site.folder.files_per_deletion()) {
                if should_pause() {
                    return Ok(false);
                }

                self.site.folder.delete(files).await?;
                for file in files {
                    self.site.catalog.remove(*file);
                    self.site.corrupt.remove(file);
                }
            }

            match unlisted {
                None => return Ok(true),
                Some(_) if should_pause() => return Ok(false),
                Some(orders) => self.site.expand(key, &orders).await?,
            }
        }
    }

    /// Returns `true` if a corrupt file is an empty snapshot that no entry names, as an upload may leave it.
    fn is_abandoned(&self, file: BackupFile) -> bool {
        // Only the empty ones of the corrupt files have no recorded fault.
        matches!(file, BackupFile::Snapshot(_))
            && !self.site.folder.known().has_fault(file)
            && self
                .site
                .catalog
                .entries()
                .all(|entry| entry.content() != file)
    }

    fn next_entry(&self, history: &impl History, kind: EntryKind) -> Entry {
        let latest = self.site.catalog.entries().next_back();
        Entry {
            order: history
                .now()
                .unix_ms()
                .max(latest.map_or(0, |entry| entry.order + 1)),
            timeline: self.timeline,
            kind,
            revision: self.position.revision,
            time: history.now(),
            end: salted(self.position, history),
            parent: self.head.map_or(0, |head| head.link()),
            digest: 0,
            tag: 0,
        }
    }

    async fn append_encrypted(
        &mut self,
        history: &impl History,
        entry: Entry,
        content: impl IntoIterator<Item: AsRef<[u8]>>,
    ) -> Result<(), BackupError> {
        let keys = history.keys()?;
        let mut recipients = keys.recipients();

        // A member that has missed a lockout or a removal lacks the new cluster key. If the cluster is recovered from it, it
        // must still learn what has ended.
        if entry.kind == EntryKind::State {
            recipients.extend(history.key_holders());
        }

        let content = encrypt(content, &recipients)?;
        self.append(
            &keys,
            Entry {
                digest: Digest::of_parts(&content),
                ..entry
            },
            content,
        )
        .await
    }

    /// Writes a file and reads it back.
    async fn append(
        &mut self,
        keys: &MemberKeys,
        entry: Entry,
        content: Vec<Bytes>,
    ) -> Result<(), BackupError> {
        let folder = &self.site.folder;
        let entry = entry.signed(&keys.backup_key, folder.name());
        let file = BackupFile::Entry(entry);

        let digest = Digest::of_parts(&content);
        let content = PutPayload::from_iter(content);
        let bytes = content.content_length() as u64;
        folder.put(file, content).await?;

        let mut found = Digest::new();
        folder.read_from(file, 0, |part| found.update(part)).await?;
        if found.finish() != digest {
            // The file is corrupt, but its name is valid. Delete it, or the next writer would continue the chain after
            // it.
            folder.delete(&[file]).await?;
            return Err(BackupError::ContentMismatch(folder.location(file)));
        }

        folder.known().set_intact(file, bytes);
        self.site.catalog.add(entry);
        self.finder.add_entry(entry);
        self.head = Some(entry);
        Ok(())
    }
}
