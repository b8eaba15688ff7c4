//! Counts what a day of backups costs in a bucket, for a short and for a long retention.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{FutureExt as _, StreamExt as _};
use kvorum_pki::recovery_key::RecoveryKey;
use kvorum_types::Timestamp;
use object_store::memory::InMemory;
use object_store::path::Path;
use object_store::{
    CopyOptions, GetOptions, GetResult, ListResult, MultipartUpload, ObjectMeta, ObjectStore,
    PutMultipartOptions, PutOptions, PutPayload, PutResult, Result,
};
use parking_lot::Mutex;

use super::simulation::Store;
use crate::backup_target::BackupTarget;
use crate::catalog::CatalogSummary;
use crate::format::{BackupFile, SnapshotFile, TimelineId};
use crate::service::history::History as _;
use crate::service::writer::{UploadedSnapshot, Writer};
use crate::site::Site;

const DAY: Duration = Duration::from_hours(24);
const FILES_PER_DAY: u32 = 24;
/// A new leader, or the same one after an hour, opens the target after this many files.
const FILES_PER_LISTING: u32 = 6;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Work {
    writes: usize,
    reads: usize,
    deletions: usize,
    listings: usize,
    listed_entries: usize,
    /// Names of snapshot files.
    listed_snapshots: usize,
}

/// Bucket that counts its operations, and the names that it returns.
#[derive(Debug, Default)]
struct CountingStore {
    store: InMemory,
    work: Arc<Mutex<Work>>,
}

impl CountingStore {
    fn count(
        &self,
        listing: BoxStream<'static, Result<ObjectMeta>>,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        let work = Arc::clone(&self.work);
        work.lock().listings += 1;

        let count = move |listed: &Result<ObjectMeta>| {
            let name = listed
                .as_ref()
                .ok()
                .and_then(|meta| meta.location.filename());
            match name.and_then(BackupFile::parse) {
                Some(BackupFile::Entry(_)) => work.lock().listed_entries += 1,
                _ => work.lock().listed_snapshots += 1,
            }
        };
        listing.inspect(count).boxed()
    }
}

impl fmt::Display for CountingStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("counting store")
    }
}

#[async_trait]
impl ObjectStore for CountingStore {
    async fn put_opts(
        &self,
        path: &Path,
        content: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        self.work.lock().writes += 1;
        self.store.put_opts(path, content, options).await
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        self.work.lock().reads += 1;
        self.store.get_opts(path, options).await
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let work = Arc::clone(&self.work);
        let counted = paths.inspect(move |_| work.lock().deletions += 1);
        self.store.delete_stream(counted.boxed())
    }

    fn list(&self, prefix: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        self.count(self.store.list(prefix))
    }

    fn list_with_offset(
        &self,
        prefix: Option<&Path>,
        offset: &Path,
    ) -> BoxStream<'static, Result<ObjectMeta>> {
        self.count(self.store.list_with_offset(prefix, offset))
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        unreachable!("the snapshots of this test are small files")
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unreachable!("a writer lists no folders")
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unreachable!("a writer copies no files")
    }
}

/// A site whose members share nothing but the encoded summary.
struct BusySite {
    folder: BackupTarget,
    store: Store,
    retention: Duration,
    record: Vec<u8>,
}

impl BusySite {
    async fn take_over(&self) -> Writer {
        let (folder, summary) = (self.folder.clone(), CatalogSummary::decode(&self.record));
        let opening = Writer::open(
            folder,
            &self.store,
            None,
            summary.as_ref(),
            None,
            TimelineId(1),
        );
        opening.await.expect("is in memory")
    }

    /// Returns the largest number of entries that a writer has had in memory.
    async fn run_day(&mut self) -> usize {
        let mut writer = self.take_over().await;
        let file = SnapshotFile {
            revision: self.store.position().revision,
            time: self.store.now,
        };
        let upload = self.folder.put(BackupFile::Snapshot(file), Bytes::new());
        upload.await.expect("is in memory");

        let mut entries_max = 0;
        for index in 1..=FILES_PER_DAY {
            self.store.now = self.store.now + DAY / FILES_PER_DAY;
            self.store.changes.push([0; 8]);
            writer.append_changes(&self.store).await.expect("writes");

            // The upload has lasted for two files.
            if index == 2 {
                self.add_snapshot(&mut writer, file).await;
            }
            if index % FILES_PER_LISTING == 0 {
                writer = self.take_over().await;
            }
            entries_max = entries_max.max(writer.site.catalog.entries().count());
        }
        entries_max
    }

    async fn add_snapshot(&mut self, writer: &mut Writer, file: SnapshotFile) {
        let snapshot = UploadedSnapshot {
            file,
            digest: 0,
            bytes: 0,
        };
        let Store { key, now, .. } = &self.store;
        let appending = writer.append_snapshot(&self.store, snapshot, Vec::new());
        appending.await.expect("writes");

        let pruning = writer.prune(key, *now - self.retention, *now, Duration::MAX);
        assert!(pruning.await.expect("deletes"));
        let summary = writer.site.catalog.condense(writer.head);
        self.record = summary.expect("has entries").encode();
    }
}

/// Returns the work of a day on which backups expire, and the number of entries in memory.
async fn measure(retention_days: u32) -> (Work, usize) {
    let bucket = CountingStore::default();
    let work = Arc::clone(&bucket.work);
    let mut site = BusySite {
        folder: BackupTarget::in_memory(bucket).folder("site-1"),
        store: Store::new(RecoveryKey::generate().backup_key()),
        retention: DAY * retention_days,
        record: Vec::new(),
    };
    site.store.now = Timestamp::from_unix_s(1_800_000_000);

    for _ in 0..retention_days + 2 {
        site.run_day().await;
    }
    *work.lock() = Work::default();
    let entries = site.run_day().await;
    let day = *work.lock();
    eprintln!(
        "{retention_days} days: {day:?}, {entries} entries in memory, summary of {} bytes",
        site.record.len()
    );

    // The saving costs nothing: the report is that of a full listing, and no expired file is left.
    let Store { key, now, .. } = &site.store;
    let full = Site::open(site.folder.clone(), key, key.readers())
        .await
        .expect("is in memory")
        .catalog;
    let inventory = full.inventory(String::new(), *now);
    let summarized = site.take_over().await.site.catalog;
    assert_eq!(summarized.inventory(String::new(), *now), inventory);
    assert_eq!(inventory.snapshot_count, u64::from(retention_days) + 1);
    assert!(full.expired(*now - DAY - site.retention, *now).is_empty());
    (day, entries)
}

#[test]
#[ignore = "slow tier"]
fn routine_work_does_not_grow_with_the_retention() {
    const SHORT_DAYS: u32 = 2;
    const LONG_DAYS: u32 = 30;

    let [(short, short_entries), (long, long_entries)] = [SHORT_DAYS, LONG_DAYS].map(|days| {
        let run = tokio::task::unconstrained(measure(days));
        run.now_or_never().expect("a target in memory never waits")
    });
    // The index of the expired snapshot is deleted too, without a request to learn whether it has one.
    assert_eq!(short.deletions, short.writes + 1);

    // Each retained snapshot adds its name to a listing, and three summary entries. Its change logs add nothing.
    let snapshots = (LONG_DAYS - SHORT_DAYS) as usize;
    assert!(long.listed_snapshots <= short.listed_snapshots + snapshots * short.listings);
    assert!(long_entries <= short_entries + 3 * snapshots);
    let listed_snapshots = short.listed_snapshots;
    assert_eq!(
        Work {
            listed_snapshots,
            ..long
        },
        short
    );
}
