//! Runs the writer, the catalog and the restore plan against a target that fails, stalls and is shared, while members
//! change leaders, compact, are reverted, copied and recovered, and get new keys.
//!
//! Each change names the change before it, so a restore that mixes two histories is evident from its result alone.

use std::collections::{BTreeSet, HashMap};
use std::ops::ControlFlow;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt as _;
use kvorum_core::Revision;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_member::Error;
use kvorum_pki::recovery_key::{BackupKey, RecoveryKey};
use kvorum_test_support::{Rng, scaled, seed};
use kvorum_types::Timestamp;
use object_store::memory::InMemory;

use crate::backup_target::{BackupTarget, NameRange};
use crate::catalog::{CatalogSummary, Comparison, FileIndex, RestorePlan, RestorePoint};
use crate::format::{
    BackupFile, ChangeLog, DecryptionKeys, Digest, Entry, LeaseTable, SnapshotFile, TimelineId,
};
use crate::keys::MemberKeys;
use crate::service::error::BackupError;
use crate::service::history::History;
use crate::service::writer::{UploadedSnapshot, Writer};
use crate::site::Site;

const RETENTION: Duration = Duration::from_secs(600);
/// Maximum error of a clock in either direction, in milliseconds: three times the retention.
const CLOCK_ERROR_MAX_MS: i64 = 1_800_000;
/// The ID of the preceding change, and the ID of this one.
type Change = [u8; 8];

/// A member's data.
#[derive(Clone)]
pub(super) struct Store {
    cluster_id: u64,
    /// The change of revision `r` has the index `r - 2`.
    pub(super) changes: Vec<Change>,
    compacted: i64,
    pub(super) key: BackupKey,
    pub(super) now: Timestamp,
}

impl Store {
    pub(super) const fn new(key: BackupKey) -> Self {
        Self {
            cluster_id: 1,
            changes: Vec::new(),
            compacted: 0,
            key,
            now: Timestamp::EPOCH,
        }
    }

    fn records_from(&self, from: i64) -> impl Iterator<Item = Record> {
        let all = (2..).zip(&self.changes).map(|(revision, change)| Record {
            revision: Revision::first_of(revision),
            tombstone: false,
            kv: Bytes::copy_from_slice(change),
            stamp: Bytes::new(),
        });
        all.filter(move |record| record.revision.main >= from)
    }
}

impl History for Store {
    fn position(&self) -> HistoryPosition {
        let empty = HistoryPosition {
            revision: 1,
            digest: 0,
        };
        self.records_from(2)
            .fold(empty, |position, record| position.after(&record))
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        if from <= self.compacted {
            return Err(Error::Compacted);
        }
        Ok(self.records_from(from).take(4).collect())
    }

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        Ok(ChangeLog {
            records: self.records(from).await?,
            ..ChangeLog::default()
        })
    }

    async fn leases(&self) -> Option<LeaseTable> {
        None
    }

    fn keys(&self) -> Result<MemberKeys, BackupError> {
        Ok(MemberKeys {
            backup_key: self.key.clone(),
            cluster_key: None,
        })
    }

    fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    fn now(&self) -> Timestamp {
        self.now
    }
}

/// Mutant that takes an equal position for an equal history.
struct ComparesRevisions<'a>(&'a Store);

impl History for ComparesRevisions<'_> {
    async fn continues(&self, earlier: HistoryPosition) -> Result<bool, BackupError> {
        Ok((self.0.compacted..=self.position().revision).contains(&earlier.revision))
    }

    fn position(&self) -> HistoryPosition {
        self.0.position()
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        self.0.records(from).await
    }

    async fn changes(&self, from: i64) -> Result<ChangeLog, Error> {
        self.0.changes(from).await
    }

    async fn leases(&self) -> Option<LeaseTable> {
        self.0.leases().await
    }

    fn keys(&self) -> Result<MemberKeys, BackupError> {
        self.0.keys()
    }

    fn cluster_id(&self) -> u64 {
        self.0.cluster_id
    }

    fn now(&self) -> Timestamp {
        self.0.now
    }
}

/// A process that takes backups.
struct Process {
    store: Store,
    clock_error_ms: i64,
    writer: Option<Writer>,
    own_head: Option<Entry>,
    uploaded: Option<UploadedSnapshot>,
}

impl Process {
    const fn new(store: Store) -> Self {
        Self {
            store,
            clock_error_ms: 0,
            writer: None,
            own_head: None,
            uploaded: None,
        }
    }
}

async fn files_in(folder: &BackupTarget) -> BTreeSet<BackupFile> {
    let mut files = BTreeSet::new();
    let add = |name: String, _| {
        files.extend(BackupFile::parse(&name));
        ControlFlow::Continue(())
    };
    let scanned = folder.scan(&NameRange::default(), add).await;
    scanned.expect("is in memory");
    files
}

struct World {
    random: Rng,
    is_mutant: bool,
    now: Timestamp,
    folder: BackupTarget,
    recovery_key: RecoveryKey,
    /// Summary of the process that has listed the target last, whichever history it has.
    summary: Option<CatalogSummary>,
    /// The first process is the site's own. The others run on copies of its disk.
    processes: Vec<Process>,
    images: Vec<Store>,
    /// Writes that timed out, and may still reach the target.
    stalled: Vec<(BackupFile, Bytes)>,
    /// Files that were written with a key after it had been replaced.
    forged: BTreeSet<BackupFile>,
    /// Decrypting is the slowest part of a check.
    decrypted: HashMap<String, Vec<Record>>,
    restores: usize,
}

impl World {
    fn new(seed: u64, is_mutant: bool) -> Self {
        let recovery_key = RecoveryKey::generate();
        let store = Store::new(recovery_key.backup_key());
        Self {
            random: Rng::with_seed(seed),
            is_mutant,
            now: Timestamp::from_unix_s(1_800_000_000),
            folder: BackupTarget::in_memory(InMemory::new()).folder("site-1"),
            summary: None,
            recovery_key,
            images: vec![store.clone()],
            processes: vec![Process::new(store)],
            stalled: Vec::new(),
            forged: BTreeSet::new(),
            decrypted: HashMap::new(),
            restores: 0,
        }
    }

    fn advance(&mut self, elapsed: Duration) {
        self.now = self.now + elapsed;
        for process in &mut self.processes {
            process.store.now =
                Timestamp::from_unix_ms(self.now.unix_ms() + process.clock_error_ms);
        }
    }

    async fn files(&self) -> BTreeSet<BackupFile> {
        files_in(&self.folder).await
    }

    fn put(&mut self, index: usize) {
        let changes = &mut self.processes[index].store.changes;
        for _ in 0..self.random.u32(1..6) {
            let previous = changes.last().map_or(0, |last| u64::from_be_bytes(*last));
            changes.push((previous << 32 | u64::from(self.random.u32(1..))).to_be_bytes());
        }
    }

    async fn upload(&mut self, index: usize) {
        let process = &mut self.processes[index];
        let content = Bytes::from(process.store.changes.concat());
        let file = SnapshotFile {
            revision: process.store.position().revision,
            time: process.store.now,
        };
        process.uploaded = Some(UploadedSnapshot {
            file,
            digest: Digest::of(&content),
            bytes: content.len() as u64,
        });
        self.folder
            .put(BackupFile::Snapshot(file), content)
            .await
            .expect("is in memory");
    }

    async fn open(
        &mut self,
        index: usize,
        previous_key: Option<&BackupKey>,
    ) -> Result<Writer, BackupError> {
        let (folder, timeline) = (self.folder.clone(), TimelineId(self.random.u32(..)));
        let Process {
            store, own_head, ..
        } = &self.processes[index];
        let summary = self.summary.as_ref();
        if self.is_mutant {
            Writer::open(
                folder,
                &ComparesRevisions(store),
                *own_head,
                summary,
                previous_key,
                timeline,
            )
            .await
        } else {
            Writer::open(folder, store, *own_head, summary, previous_key, timeline).await
        }
    }

    /// One tick of the service. Returns the new entries.
    async fn back_up(&mut self, index: usize) -> Vec<BackupFile> {
        let before = self.files().await;
        match self.try_back_up(index).await {
            Ok(()) | Err(BackupError::Member(Error::Compacted)) => {}
            Err(error) => panic!("{error}"),
        }

        let written: Vec<_> = self.files().await.difference(&before).copied().collect();
        if self.processes[index].store.key != self.recovery_key.backup_key() {
            self.forged.extend(&written);
        }
        written
    }

    async fn try_back_up(&mut self, index: usize) -> Result<(), BackupError> {
        let mut writer = match self.processes[index].writer.take() {
            Some(writer) => writer,
            None => self.open(index, None).await?,
        };
        let process = &mut self.processes[index];
        let store = &process.store;

        while writer.append_changes(store).await? {}
        if let Some(snapshot) = process.uploaded {
            writer.append_snapshot(store, snapshot, Vec::new()).await?;
            process.uploaded = None;
            writer
                .prune(&store.key, store.now - RETENTION, store.now, Duration::MAX)
                .await?;
        }
        self.summary = writer.site.catalog.condense(writer.head);
        process.own_head = writer.head;
        process.writer = Some(writer);
        Ok(())
    }

    /// The target fails during a tick. The write that failed may have arrived, or arrive later.
    async fn back_up_and_fail(&mut self, index: usize) {
        let (own_head, uploaded) = (
            self.processes[index].own_head,
            self.processes[index].uploaded.take(),
        );
        let written = self.back_up(index).await;
        let lost = &written[self.random.usize(..=written.len())..];
        if let Some(first) = lost.first() {
            self.stalled
                .push((*first, self.folder.get(*first).await.expect("exists")));
        }
        self.folder.delete(lost).await.expect("is in memory");

        let process = &mut self.processes[index];
        (process.writer, process.own_head, process.uploaded) = (None, own_head, uploaded);
    }

    async fn replace_key(&mut self) {
        let previous =
            std::mem::replace(&mut self.recovery_key, RecoveryKey::generate()).backup_key();
        self.processes[0].store.key = self.recovery_key.backup_key();
        let writer = self
            .open(0, Some(&previous))
            .await
            .expect("the target works");
        self.processes[0].writer = Some(writer);
    }

    async fn step(&mut self) {
        let pause = Duration::from_millis(self.random.u64(1..40_000));
        self.advance(pause);
        let index = self.random.usize(..self.processes.len());
        let mut store = self.processes[index].store.clone();

        match self.random.u32(..100) {
            0..25 => self.put(index),
            25..55 => drop(self.back_up(index).await),
            55..65 => self.upload(index).await,
            65..72 => self.back_up_and_fail(index).await,
            72..75 => {
                if let Some((file, content)) = self.stalled.pop() {
                    self.folder.put(file, content).await.expect("is in memory");
                }
            }
            // A new leader has the same history, and knows nothing else.
            75..81 => self.processes[index] = Process::new(store),
            81..84 => self.processes[index].store.compacted = store.position().revision,
            84..88 => self.images.push(store),
            // A reverted disk. It may pass the target's revision before it reaches the target.
            88..92 => {
                let image = self.images[self.random.usize(..self.images.len())].clone();
                self.processes[index] = Process::new(Store {
                    key: store.key,
                    ..image
                });
                (0..self.random.u32(..8)).for_each(|_| self.put(index));
            }
            92..94 => self.processes.push(Process::new(store)),
            // A recovery from a member that was behind.
            94..96 => {
                store
                    .changes
                    .truncate(self.random.usize(..=store.changes.len()));
                (store.cluster_id, store.compacted) = (self.random.u64(..), 0);
                self.processes[index] = Process::new(store);
            }
            96..98 => {
                self.processes[index].clock_error_ms =
                    self.random.i64(-CLOCK_ERROR_MAX_MS..CLOCK_ERROR_MAX_MS)
            }
            _ => self.replace_key().await,
        }
    }

    async fn site(&self) -> Site {
        let readers = DecryptionKeys::new(vec![self.recovery_key.private_key().clone()]);
        let key = self.recovery_key.backup_key();
        let site = Site::open(self.folder.clone(), &key, readers);
        site.await.expect("is in memory")
    }

    /// Returns the changes that a plan restores, up to `revision`.
    async fn restore(&mut self, site: &Site, plan: &RestorePlan, revision: i64) -> Vec<Change> {
        let snapshot = self
            .folder
            .get(plan.snapshot.content())
            .await
            .expect("a planned file exists");
        assert_eq!(Digest::of(&snapshot), plan.snapshot.digest);
        let mut changes = snapshot.as_chunks().0.to_vec();

        for entry in &plan.changes {
            let name = entry.to_string();
            if !self.decrypted.contains_key(&name) {
                let log = site
                    .changes(*entry)
                    .await
                    .expect("the recovery key opens every listed file");
                self.decrypted.insert(name.clone(), log.records);
            }
            let revisions = plan.snapshot.revision + 1..=revision;
            let records = self.decrypted[&name]
                .iter()
                .filter(|record| revisions.contains(&record.revision.main));
            changes.extend(records.map(|record| *record.kv.first_chunk::<8>().expect("a change")));
        }
        self.restores += 1;
        changes
    }

    /// Restores every revision that the inventory offers.
    async fn check(&mut self) -> Result<(), String> {
        let site = self.site().await;
        if let Some(entry) = site
            .catalog
            .entries()
            .find(|entry| self.forged.contains(&BackupFile::Entry(**entry)))
        {
            return Err(format!("{entry} was written with a replaced key"));
        }

        for range in site
            .catalog
            .inventory(String::new(), Timestamp::EPOCH)
            .ranges
        {
            let timeline = range.timeline.parse().ok();
            for revision in range.from_revision..=range.to_revision {
                let plan = site
                    .catalog
                    .plan(timeline, RestorePoint::Revision(revision))
                    .map_err(|error| format!("revision {revision} of {range:?}: {error}"))?;
                let changes = self.restore(&site, &plan, revision).await;

                let is_one_history = changes.windows(2).all(|pair| pair[0][4..] == pair[1][..4]);
                if !is_one_history || i64::try_from(changes.len()) != Ok(revision - 1) {
                    return Err(format!(
                        "revision {revision} of {range:?} is a state that never existed"
                    ));
                }
            }
        }
        Ok(())
    }

    /// A writer that has only a summary must report and delete what one with all names would.
    async fn check_summary(&mut self) -> Result<(), String> {
        let mut full = self.site().await.catalog;
        let summary = full
            .clone()
            .condense(None)
            .and_then(|summary| CatalogSummary::decode(&summary.encode()));

        let copy = BackupTarget::in_memory(InMemory::new()).folder("site-1");
        let mut needed = self.files().await;
        for file in &needed {
            let content = self.folder.get(*file).await.expect("exists");
            copy.put(*file, content).await.expect("is in memory");
        }

        let store = Store::new(self.recovery_key.backup_key());
        let opening = Writer::open(
            copy.clone(),
            &store,
            None,
            summary.as_ref(),
            None,
            TimelineId(0),
        );
        let mut writer = opening.await.expect("is in memory");
        let [listed, summarized] =
            [&full, &writer.site.catalog].map(|catalog| catalog.inventory(String::new(), self.now));
        if listed != summarized {
            return Err(format!("the summary shows {summarized:?} for {listed:?}"));
        }

        // The summary notices the loss of any entry, also of one that it has left out.
        let catalog = &writer.site.catalog;
        let entries: Vec<Entry> = full.entries().copied().collect();
        for missing in [None, entries.get(needed.len() / 3).copied()] {
            let mut files = FileIndex::new(catalog);
            for file in &needed {
                if Some(*file) != missing.map(BackupFile::Entry) {
                    files.add(*file, |entry| entries.contains(entry));
                }
            }

            let comparison = catalog.compare(&files);
            if (comparison == Comparison::IsMissingFiles) != missing.is_some() {
                return Err(format!(
                    "the comparison is {comparison:?} without {missing:?}"
                ));
            }
        }

        let since = self.now - Duration::from_secs(self.random.u64(..RETENTION.as_secs()));
        let pruning = writer.prune(&store.key, since, self.now, Duration::MAX);
        pruning.await.expect("is in memory");
        let remaining = files_in(&copy).await;

        let mut expired = full.expired(since, self.now);
        if let Some(file) = expired.iter().find(|file| remaining.contains(file)) {
            return Err(format!("the summary keeps {file}"));
        }

        // Deleting files from a fast clock can make the rest of their timeline expire. A writer with all names finds that
        // at its next pruning. One with a summary may find it at once, because it decides again after each listing.
        while !expired.is_empty() {
            for file in expired {
                full.remove(file);
                needed.remove(&file);
            }
            expired = full.expired(since, self.now);
        }
        match needed.difference(&remaining).next() {
            Some(file) => Err(format!("the summary deletes {file}")),
            None => Ok(()),
        }
    }

    /// Once only the site's own process runs, the latest restore point becomes its state.
    async fn check_progress(&mut self) -> Result<(), String> {
        self.processes.truncate(1);
        for _ in 0..3 {
            self.advance(Duration::from_secs(61));
            // The hourly listing.
            self.processes[0].writer = None;
            self.back_up(0).await;
            self.put(0);
            self.upload(0).await;
            self.back_up(0).await;
        }

        let site = self.site().await;
        let plan = site
            .catalog
            .plan(None, RestorePoint::Latest)
            .map_err(|error| error.to_string())?;
        let is_current =
            self.restore(&site, &plan, i64::MAX).await == self.processes[0].store.changes;
        is_current
            .then_some(())
            .ok_or("the latest restore point is not the member's state".to_owned())
    }
}

/// Returns the number of restores that were checked.
fn simulate(seed: u64, is_mutant: bool) -> Result<usize, String> {
    let run = async {
        let mut world = World::new(seed, is_mutant);
        for step in 1..=100 {
            world.step().await;
            if step % 20 == 0 {
                world.check().await?;
                world.check_summary().await?;
            }
        }
        world.check_progress().await?;
        world.check().await?;
        Ok(world.restores)
    };
    tokio::task::unconstrained(run)
        .now_or_never()
        .expect("a target in memory never waits")
}

#[test]
fn every_restorable_point_is_a_state_that_existed() {
    // A single history can have few restores, so even a small run needs several.
    let count = scaled(60).max(15);
    let restores = (seed()..seed() + count)
        .map(|seed| simulate(seed, false).unwrap_or_else(|error| panic!("seed {seed}: {error}")));

    let restores: usize = restores.sum();
    eprintln!("{restores} restores");
    assert!(restores as u64 > 20 * count);
}

#[test]
fn pruned_short_branch_does_not_supersede_its_timeline() {
    simulate(777_001, false).expect("no violation");
}

#[test]
fn summary_deletes_only_what_repeated_pruning_would() {
    simulate(1_268_305_579, false).expect("no violation");
}

#[test]
fn pruning_continues_without_a_deleted_handover() {
    simulate(777_019, false).expect("no violation");
}

/// A paused leader writes one more file after its successor has written two revisions.
#[test]
fn late_file_of_a_former_leader_does_not_end_the_timeline() {
    let run = async |is_same_history| {
        let mut world = World::new(1, false);
        world.upload(0).await;
        world.back_up(0).await;

        let successor = Process::new(world.processes[0].store.clone());
        world.processes.push(successor);
        world.put(0);
        if is_same_history {
            world.processes[1].store = world.processes[0].store.clone();
        } else {
            world.put(1);
        }
        world.put(1);
        for index in [1, 0] {
            world.advance(Duration::from_secs(1));
            world.back_up(index).await;
        }

        let site = world.site().await;
        let plan = site
            .catalog
            .plan(None, RestorePoint::Latest)
            .expect("has a snapshot");
        let store = world.processes[1].store.clone();
        assert_eq!(world.restore(&site, &plan, i64::MAX).await, store.changes);
        assert_eq!(
            site.find_fork(plan.timeline).await.is_none(),
            is_same_history
        );

        // Whichever member leads next.
        world.processes[0].store = store;
        for index in [0, 1] {
            let writer = world.open(index, None).await.expect("is in memory");
            assert_eq!(writer.timeline_id(), plan.timeline);
        }
    };

    for is_same_history in [true, false] {
        let run = tokio::task::unconstrained(run(is_same_history));
        run.now_or_never().expect("a target in memory never waits");
    }
}

#[test]
fn comparing_only_revisions_mixes_histories() {
    let mut errors = (0..60).filter_map(|seed| simulate(seed, true).err());
    assert!(errors.any(|error| error.contains("never existed")));
}
