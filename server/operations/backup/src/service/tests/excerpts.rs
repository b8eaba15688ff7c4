//! Compares excerpts of generated backups with the changes from which those were generated, and counts the files they read.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use bytes::Bytes;
use kvorum_core::Revision;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::HistoryPosition;
use kvorum_core::mvcc::encoding::key_of;
use kvorum_etcd_files::bbolt::{EtcdSnapshotWriter, SnapshotTables};
use kvorum_member::Error;
use kvorum_pki::recovery_key::{BackupKey, RecoveryKey};
use kvorum_proto::kvorumpb::ChangeStamp;
use kvorum_proto::mvccpb::KeyValue;
use kvorum_storage::{Disk as _, OpenMode, RealDisk, StorageError};
use kvorum_test_support::{Rng, TempDir, seed};
use kvorum_types::Timestamp;
use object_store::memory::InMemory;
use prost::Message as _;

use crate::backup_target::BackupTarget;
use crate::finder::{FileFinder, FindRequest};
use crate::format::{BackupFile, ChangeLog, LeaseTable, SnapshotEncoder, SnapshotFile, TimelineId};
use crate::keys::MemberKeys;
use crate::service::error::BackupError;
use crate::service::history::History;
use crate::service::writer::{UploadedSnapshot, Writer};
use crate::site::Site;
use crate::{BaseState, Excerpt, FileSource, KeySelection, RestorePoint, Selection, Window};

/// Enough for an index.
const FILES_PER_SEGMENT: usize = 70;

/// A member's keys, and its changes since the last change log.
struct Store {
    key: BackupKey,
    now: Timestamp,
    position: HistoryPosition,
    latest: BTreeMap<Vec<u8>, Record>,
    unsaved: Vec<Record>,
}

impl Store {
    /// Commits a transaction. A key without a value is deleted.
    fn commit(&mut self, writes: impl IntoIterator<Item = (String, Option<Vec<u8>>)>) {
        let main = self.position.revision + 1;
        let stamp = ChangeStamp {
            unix_ms: self.now.unix_ms(),
            user: "app".to_owned(),
            ..ChangeStamp::default()
        };

        let mut sub = 0;
        for (key, value) in writes {
            let before = self.latest.remove(key.as_bytes());
            let before = before.map(|record| KeyValue::decode(record.kv).expect("is valid"));
            let mut kv = KeyValue {
                key: key.clone().into(),
                ..KeyValue::default()
            };
            match (value, before) {
                (None, None) => continue,
                (None, Some(_)) => {}
                (Some(value), before) => {
                    kv.create_revision = before.as_ref().map_or(main, |kv| kv.create_revision);
                    kv.version = before.map_or(1, |kv| kv.version + 1);
                    (kv.mod_revision, kv.value) = (main, value.into());
                }
            }

            let record = Record {
                revision: Revision { main, sub },
                tombstone: kv.version == 0,
                kv: kv.encode_to_vec().into(),
                stamp: stamp.encode_to_vec().into(),
            };
            sub += 1;
            self.position = self.position.after(&record);
            if !record.tombstone {
                self.latest.insert(key.into_bytes(), record.clone());
            }
            self.unsaved.push(record);
        }
    }

    /// Returns a snapshot in etcd's format.
    fn snapshot(&self) -> Vec<u8> {
        let dir = TempDir::new();
        let file = RealDisk::new(dir.path()).open("db", OpenMode::New);
        let mut writer = EtcdSnapshotWriter::new(file.expect("is new"), dir.join("db"));

        let mut records = Vec::from_iter(self.latest.values());
        records.sort_by_key(|record| record.revision);
        let written = writer.records::<StorageError>(|output| {
            records.iter().try_for_each(|record| {
                output.record(record.revision, false, &record.kv)?;
                output.stamp(record.revision.main, &record.stamp)
            })
        });
        written.expect("writes");
        writer.leases(&[]).expect("writes");
        writer.finish(&SnapshotTables::default()).expect("writes");

        let mut content = fs::read(dir.join("db")).expect("exists");
        let digest = aws_lc_rs::digest::digest(&aws_lc_rs::digest::SHA256, &content);
        content.extend(digest.as_ref());
        content
    }
}

impl History for Store {
    fn position(&self) -> HistoryPosition {
        self.position
    }

    async fn records(&self, from: i64) -> Result<Vec<Record>, Error> {
        let records = self.unsaved.iter();
        let later = records.filter(|record| record.revision.main >= from);
        Ok(later.cloned().collect())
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
        1
    }

    fn now(&self) -> Timestamp {
        self.now
    }
}

/// A store and the writer of its backups.
struct Generator {
    store: Store,
    writer: Writer,
}

impl Generator {
    async fn new(folder: BackupTarget, key: BackupKey, now: Timestamp) -> Self {
        let store = Store {
            key,
            now,
            position: HistoryPosition {
                revision: 1,
                digest: 0,
            },
            latest: BTreeMap::new(),
            unsaved: Vec::new(),
        };
        let writer = Writer::open(folder, &store, None, None, None, TimelineId(1)).await;
        let writer = writer.expect("lists the folder");
        Self { store, writer }
    }

    /// Writes a change log, and returns its records.
    async fn save_changes(&mut self) -> Vec<Record> {
        let appended = self.writer.append_changes(&self.store).await;
        appended.expect("writes");
        self.store.now = self.store.now + Duration::from_secs(10);
        std::mem::take(&mut self.store.unsaved)
    }

    async fn upload_snapshot(&self) -> UploadedSnapshot {
        let file = SnapshotFile {
            revision: self.store.position.revision,
            time: self.store.now,
        };
        let recipients = self.store.keys().expect("has keys").recipients();
        let encoder = SnapshotEncoder::new(&recipients).expect("has keys");

        let folder = &self.writer.site.folder;
        let upload = folder.upload(BackupFile::Snapshot(file), encoder).await;
        let mut upload = upload.expect("starts");
        upload.write(&self.store.snapshot()).await.expect("writes");
        let (digest, bytes) = upload.finish().await.expect("writes");
        UploadedSnapshot {
            file,
            digest,
            bytes,
        }
    }

    /// Ends a segment, as the backup service does.
    async fn add_snapshot(&mut self, snapshot: UploadedSnapshot, has_index: bool) {
        let Self { store, writer } = self;
        let appended = writer.append_snapshot(store, snapshot, Vec::new()).await;
        appended.expect("writes");
        if has_index {
            writer.save_index(store).await.expect("writes");
        }
        writer.site.catalog.condense(writer.head);
        writer.finder.set_site(&writer.site);
    }

    async fn excerpt(&self, selection: &Selection, last: i64) -> (Excerpt, usize) {
        let Writer { finder, site, .. } = &self.writer;
        read_excerpt(finder, site, &self.store.key, selection, last).await
    }
}

/// Files in memory, each followed by `None`.
struct Parts {
    parts: std::vec::IntoIter<Option<Bytes>>,
    read_files: usize,
}

impl FileSource for Parts {
    fn next_part(&mut self) -> std::io::Result<Option<Bytes>> {
        let part = self.parts.next().expect("only planned files are read");
        self.read_files += usize::from(part.is_none());
        Ok(part)
    }

    fn is_canceled(&self) -> bool {
        false
    }
}

/// Returns an excerpt, and the number of files that it has read.
pub(super) async fn read_excerpt(
    finder: &FileFinder,
    site: &Site,
    key: &BackupKey,
    selection: &Selection,
    last: i64,
) -> (Excerpt, usize) {
    let request = |revision| FindRequest {
        timeline: None,
        point: RestorePoint::Revision(revision),
        selection: Some(selection.clone()),
        now: Timestamp::MAX,
    };
    let find = async |revision| {
        let found = finder.find(key, key.readers(), request(revision)).await;
        found.expect("is archived").plan
    };

    let mut plan = find(last).await;
    while matches!(selection.window, Window::After(floor) if floor < plan.snapshot_revision()) {
        plan.extend_back(find(plan.snapshot_revision()).await);
    }

    let mut parts = Vec::new();
    for file in plan.files(selection.base) {
        let mut content = site.folder.get(file).await.expect("exists");
        parts.extend([Some(content.split_to(20)), Some(content), None]);
    }
    let mut source = Parts {
        parts: parts.into_iter(),
        read_files: 0,
    };

    let dir = TempDir::new();
    let built = Excerpt::build(dir.path(), &plan, selection.clone(), last, &mut source);
    (built.expect("is readable"), source.read_files)
}

/// Returns the record of the version that an excerpt has of a key at a revision.
pub(super) fn version_in(excerpt: &Excerpt, key: &[u8], at: i64) -> Option<Record> {
    let revision = excerpt.index().revision_at(key, at)?;
    excerpt.records().get(revision).expect("reads")
}

fn random_key(random: &mut Rng) -> String {
    // The higher numbers are rare.
    let number = random.usize(..12).min(random.usize(..12));
    format!("/{}/{number}", ["a", "a/b", "c"][random.usize(..3)])
}

/// Generates four segments: one with an index, one without, one whose writer has changed, and the current one.
async fn generate(random: &mut Rng) -> (Generator, Vec<Record>) {
    let folder = BackupTarget::in_memory(InMemory::new()).folder("site-1");
    let (key, start) = (
        RecoveryKey::generate(),
        Timestamp::from_unix_s(1_800_000_000),
    );
    let mut generator = Generator::new(folder, key.backup_key(), start).await;
    let mut records = Vec::new();

    for segment in 0..4 {
        // One change log has revisions on both sides of the snapshot.
        let snapshot = generator.upload_snapshot().await;
        for file in 0..FILES_PER_SEGMENT {
            for _ in 0..random.usize(1..4) {
                let writes: BTreeMap<_, _> = (0..random.usize(1..3))
                    .map(|_| {
                        (
                            random_key(random),
                            (random.u8(..4) > 0).then(|| vec![random.u8(..)]),
                        )
                    })
                    .collect();
                generator.store.commit(writes);
            }
            if file == 20 {
                generator
                    .store
                    .commit([("/weekly".to_owned(), Some(vec![segment]))]);
            }
            if file + 1 < FILES_PER_SEGMENT || segment == 3 {
                records.extend(generator.save_changes().await);
            }

            if file == 1 {
                generator.add_snapshot(snapshot, segment != 2).await;
            }
            if segment == 2 && file == 30 {
                generator.writer.finder = FileFinder::default();
            }
        }
    }
    (generator, records)
}

#[tokio::test]
#[ignore = "slow tier"]
async fn excerpt_has_what_the_store_had() {
    let random = &mut Rng::with_seed(seed());
    let (generator, records) = generate(random).await;
    let version = |key: &[u8], at: i64| {
        let mut changes = records.iter().rev();
        let last = changes.find(|record| record.revision.main <= at && key_of(&record.kv) == key);
        last.filter(|record| !record.tombstone).cloned()
    };
    let mut all_keys = Vec::from_iter(records.iter().map(|record| key_of(&record.kv)));
    all_keys.sort_unstable();
    all_keys.dedup();

    for _ in 0..60 {
        let last = random.i64(2..=generator.store.position.revision);
        let keys = match random.u8(..3) {
            0 => KeySelection::new(random_key(random).as_bytes(), false),
            _ => KeySelection::new(
                ["", "/a/", "/a/b/1", "/w"][random.usize(..4)].as_bytes(),
                true,
            ),
        };
        let (window, base) = match random.u8(..4) {
            0 => (Window::After(last), BaseState::All),
            1 if keys.is_prefix => (Window::After(last), BaseState::WithDeleted),
            2 => (Window::Files(random.usize(1..40)), BaseState::None),
            _ => (Window::Files(random.usize(1..40)), BaseState::Changed),
        };
        let selection = Selection { keys, window, base };
        let (excerpt, _) = generator.excerpt(&selection, last).await;
        assert_eq!(excerpt.base == last, window == Window::After(last));

        for key in all_keys.iter().filter(|key| selection.keys.contains(key)) {
            let is_in_window = |record: &&Record| {
                key_of(&record.kv) == *key
                    && (excerpt.base + 1..=last).contains(&record.revision.main)
            };
            let changes = records.iter().rev().filter(is_in_window);
            let changes = Vec::from_iter(changes.map(|record| record.revision));
            let mut listed = excerpt.index().last_changes(key, i64::MAX, usize::MAX);
            listed.retain(|revision| revision.main > excerpt.base);
            assert_eq!(listed, changes, "{selection:?} up to {last}");

            let has_base = match base {
                BaseState::None => false,
                BaseState::Changed => !changes.is_empty(),
                BaseState::All | BaseState::WithDeleted => true,
            };
            let revisions = changes.iter().map(|revision| revision.main);
            for at in revisions.chain(has_base.then_some(excerpt.base)) {
                assert_eq!(
                    version_in(&excerpt, key, at),
                    version(key, at),
                    "{selection:?} at {at}"
                );
            }
        }
    }
}

#[tokio::test]
async fn window_reaches_across_a_quiet_segment() {
    let folder = BackupTarget::in_memory(InMemory::new()).folder("site-1");
    let start = Timestamp::from_unix_s(1_800_000_000);
    let mut generator = Generator::new(folder, RecoveryKey::generate().backup_key(), start).await;

    for key in ["/app", "/other", "/app"] {
        let snapshot = generator.upload_snapshot().await;
        generator.add_snapshot(snapshot, true).await;
        for name in std::iter::once(key).chain(["/other"; FILES_PER_SEGMENT]) {
            generator.store.commit([(name.to_owned(), Some(vec![1]))]);
            generator.save_changes().await;
        }
    }

    let selection = Selection {
        keys: KeySelection::new(b"/app", true),
        window: Window::After(1),
        base: BaseState::None,
    };
    let last = generator.store.position.revision;
    let (excerpt, _) = generator.excerpt(&selection, last).await;
    assert_eq!(excerpt.index().last_changes(b"/app", last, 10).len(), 2);
}

#[tokio::test]
async fn only_an_authentic_index_saves_reads() {
    let (mut generator, records) = generate(&mut Rng::with_seed(seed())).await;
    let weekly = records
        .iter()
        .filter(|record| key_of(&record.kv) == b"/weekly");
    let weekly = Vec::from_iter(weekly.map(|record| record.revision.main));
    let selection = Selection {
        keys: KeySelection::new(b"/weekly", false),
        window: Window::Files(1000),
        base: BaseState::None,
    };
    let count_reads = async |generator: &Generator, segment: usize| {
        let (excerpt, files) = generator.excerpt(&selection, weekly[segment] + 30).await;
        assert_eq!(
            excerpt.index().last_change(b"/weekly", i64::MAX),
            Some(weekly[segment])
        );
        files
    };

    // The files that are written during the upload of a snapshot are not in the next index.
    assert!(count_reads(&generator, 0).await <= 3);
    assert!(count_reads(&generator, 1).await > 20);
    assert!(count_reads(&generator, 3).await <= 3);

    // Anyone can encrypt a file for the site.
    let first = generator.writer.snapshots()[0];
    let site = &generator.writer.site;
    let content = site.index(&generator.store.key, first).await;
    let forger = MemberKeys {
        backup_key: RecoveryKey::generate().backup_key(),
        cluster_key: None,
    };
    let forged = site
        .put_index(&forger, first, &content.expect("exists"))
        .await;
    forged.expect("writes");
    generator.writer.site.readers.extend(forger.readers());
    let site = &generator.writer.site;
    assert_eq!(site.index(&generator.store.key, first).await, None);
    assert!(count_reads(&generator, 0).await > 20);
}
