//! Builds an [`Excerpt`]. The files are read newest first, so that the old ones are not needed once every key has its version.

use std::collections::HashMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use kvorum_core::backend::Record;
use kvorum_core::mvcc::encoding::{decode_meta, key_field, key_of};
use kvorum_core::mvcc::{IndexBuilder, MvccStore, stamp};
use kvorum_core::{Error, Index, Term};
use kvorum_etcd_files::bbolt::{ChecksumPolicy, SnapshotItem, read_snapshot};
use kvorum_member::request_memory;
use kvorum_storage::StorageError;
use kvorum_types::Timestamp;
use prost::Message as _;

use super::files::{FileSource, download_snapshot, read_changes};
use super::record_file::{RecordFile, RecordWriter};
use super::{BaseState, Excerpt, ExcerptError, ExcerptPlan, Selection, Window};
use crate::format::Digest;

/// Number of records, and their size in bytes, at which a window of files ends early.
const WINDOW_RECORDS_MAX: usize = 50_000;
const WINDOW_BYTES_MAX: u64 = 32 << 20;

impl Excerpt {
    /// Builds an excerpt that ends at revision `last`, with its files in `dir`. `source` has the [files](ExcerptPlan::files) of
    /// the plan. Blocks.
    pub fn build(
        dir: &Path,
        plan: &ExcerptPlan,
        selection: Selection,
        last: i64,
        source: &mut dyn FileSource,
    ) -> Result<Self, ExcerptError> {
        let mut builder = Builder {
            plan,
            selection: &selection,
            records: RecordWriter::new(dir)?,
            needs: Needs::new(&selection),
            base: last,
            base_time: None,
            last,
            last_time: None,
        };

        builder.add_changes(source)?;
        if builder.needs.has_any() {
            builder.add_snapshot(dir, source)?;
        }
        if selection.base == BaseState::WithDeleted {
            builder.add_earlier(source)?;
        }

        let Builder {
            records,
            needs,
            base,
            base_time,
            last_time,
            ..
        } = builder;
        drop(needs);

        let records = Arc::new(records.finish()?);
        Ok(Self {
            index: index_of(&records, &selection, base)?,
            records,
            timeline: plan.timeline,
            selection,
            base,
            base_time,
            files_since_snapshot: (base == plan.snapshot.revision).then_some(plan.window_files),
            last,
            last_time,
        })
    }
}

/// What an excerpt still lacks of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    /// Its last change up to the base revision.
    Change,
    /// The version that a deletion has removed.
    DeletedVersion,
    Nothing,
}

/// The needs of all keys, by their digests.
struct Needs {
    known: HashMap<u128, Need>,
    /// The need of any other key.
    default: Need,
    /// Number of the known keys that lack something.
    open: usize,
}

impl Needs {
    fn new(selection: &Selection) -> Self {
        let mut needs = Self {
            known: HashMap::new(),
            default: Need::Nothing,
            open: 0,
        };
        match selection.base {
            BaseState::None | BaseState::Changed => {}
            BaseState::All if !selection.keys.is_prefix => {
                needs.set(&selection.keys.key, Need::Change);
            }
            BaseState::All | BaseState::WithDeleted => needs.default = Need::Change,
        }
        needs
    }

    fn has_any(&self) -> bool {
        self.open > 0 || self.default != Need::Nothing
    }

    fn get(&self, key: &[u8]) -> Need {
        *self.known.get(&Digest::of(key)).unwrap_or(&self.default)
    }

    fn set(&mut self, key: &[u8], need: Need) {
        let earlier = self.known.insert(Digest::of(key), need);
        self.open -= usize::from(earlier.is_some_and(|earlier| earlier != Need::Nothing));
        self.open += usize::from(need != Need::Nothing);
    }
}

struct Builder<'a> {
    plan: &'a ExcerptPlan,
    selection: &'a Selection,
    records: RecordWriter<'a>,
    needs: Needs,
    /// All changes after this revision have been added.
    base: i64,
    base_time: Option<Timestamp>,
    last: i64,
    last_time: Option<Timestamp>,
}

impl Builder<'_> {
    fn add_changes(&mut self, source: &mut dyn FileSource) -> Result<(), ExcerptError> {
        let plan = self.plan;
        let floor = match self.selection.window {
            Window::After(revision) => revision,
            Window::Files(_) => plan.snapshot.revision,
        };
        let mut window_files = plan.window_files;
        // A window that is not full reaches the floor, because the files that the plan has left out have no selected key.
        let mut is_whole = true;

        for file in plan.changes.iter().rev() {
            let is_in_window = window_files > 0;
            if !is_in_window && !self.needs.has_any() {
                break;
            }

            let log = read_changes(*file, &plan.readers, source)?;
            if is_in_window {
                window_files -= 1;
                self.base = floor.max(file.revision - 1);
                self.base_time = log.records.first().and_then(time_of);
            }

            let same_revision = |a: &Record, b: &Record| a.revision.main == b.revision.main;
            for transaction in log.records.chunk_by(same_revision).rev() {
                self.add_transaction(transaction, is_in_window)?;
            }
            request_memory::check()?;

            if is_in_window && self.is_window_full(plan.window_files - window_files) {
                (window_files, is_whole) = (0, false);
            }
        }

        if is_whole {
            self.base = floor;
            if floor == plan.snapshot.revision {
                self.base_time = Some(plan.snapshot.time);
            }
        }
        Ok(())
    }

    fn is_window_full(&self, files: usize) -> bool {
        let (records, bytes) = self.records.size();
        let is_large = records >= WINDOW_RECORDS_MAX || bytes >= WINDOW_BYTES_MAX;
        matches!(self.selection.window, Window::Files(limit) if files >= limit || is_large)
    }

    fn add_transaction(&mut self, records: &[Record], is_in_window: bool) -> io::Result<()> {
        let keys = &self.selection.keys;
        let is_selected = |record: &Record| keys.contains(key_of(&record.kv));
        let revision = records[0].revision.main;

        self.note_time(&records[0]);
        if revision > self.last || !records.iter().any(is_selected) {
            return Ok(());
        }
        if !is_in_window || revision <= self.base {
            let mut selected = records.iter().rev().filter(|record| is_selected(record));
            return selected.try_for_each(|record| self.add_to_base(record));
        }

        for record in records.iter().rev() {
            if !is_selected(record) {
                let kv = record.kv.slice(..key_field(&record.kv).len());
                self.records.add(&Record {
                    kv,
                    ..record.clone()
                })?;
                continue;
            }

            self.records.add(record)?;
            if self.selection.base == BaseState::Changed {
                let is_creation = decode_meta(&record.kv).is_some_and(|meta| meta.version == 1);
                let need = if is_creation {
                    Need::Nothing
                } else {
                    Need::Change
                };
                self.needs.set(key_of(&record.kv), need);
            }
        }
        Ok(())
    }

    /// Adds a change up to the base revision, unless a later one has replaced it.
    fn add_to_base(&mut self, record: &Record) -> io::Result<()> {
        let key = key_of(&record.kv);
        if self.needs.get(key) == Need::Nothing {
            return Ok(());
        }

        if record.tombstone && self.selection.base == BaseState::WithDeleted {
            self.needs.set(key, Need::DeletedVersion);
            return self.records.add(record);
        }
        self.needs.set(key, Need::Nothing);
        if record.tombstone {
            return Ok(());
        }
        self.records.add(record)
    }

    fn note_time(&mut self, record: &Record) {
        if record.revision.main == self.last {
            self.last_time = time_of(record);
        }
    }

    /// A snapshot is read oldest first, and can have several changes of a key. The index tells them apart.
    fn add_snapshot(
        &mut self,
        dir: &Path,
        source: &mut dyn FileSource,
    ) -> Result<(), ExcerptError> {
        let plan = self.plan;
        let file = download_snapshot(dir, plan.snapshot, &plan.readers, source)?;
        let name = plan.snapshot.content().to_string();

        let mut found = Vec::new();
        let mut add = |record: Record| {
            if source.is_canceled() {
                return Err(io::Error::other("canceled").into());
            }
            request_memory::check()?;

            self.note_time(&record);
            let key = key_of(&record.kv);
            if self.selection.keys.contains(key) && self.needs.get(key) != Need::Nothing {
                self.records.add(&record)?;
                if self.selection.base == BaseState::WithDeleted {
                    found.push(Digest::of(key));
                }
            }
            Ok::<_, ExcerptError>(())
        };

        let mut failure = None;
        let read = read_snapshot(file, &name, ChecksumPolicy::Required, |item| {
            let SnapshotItem::Record {
                revision,
                tombstone,
                kv,
                stamp,
            } = item
            else {
                return Ok(());
            };

            let record = Record {
                revision,
                tombstone,
                kv: kv.encode_to_vec().into(),
                stamp,
            };
            add(record).map_err(|error| {
                failure = Some(error);
                StorageError::io(&name, "index", io::ErrorKind::Interrupted.into())
            })
        });
        failure.map_or(read.map(drop).map_err(Into::into), Err)?;

        let settled = found.into_iter().map(|digest| (digest, Need::Nothing));
        self.needs.known.extend(settled);
        Ok(())
    }

    /// Adds the deletions before the snapshot. Which keys exist is left to the snapshot.
    fn add_earlier(&mut self, source: &mut dyn FileSource) -> Result<(), ExcerptError> {
        let plan = self.plan;
        for file in plan.earlier.iter().rev() {
            let log = match read_changes(*file, &plan.readers, source) {
                Ok(log) => log,
                Err(ExcerptError::Io(error)) => return Err(error.into()),
                // The existing keys are correct without this file, but a deletion in it would hide older versions.
                Err(_) => break,
            };

            for record in log.records.iter().rev() {
                let key = key_of(&record.kv);
                let is_wanted = record.revision.main <= plan.snapshot.revision
                    && self.selection.keys.contains(key)
                    && (record.tombstone || self.needs.get(key) == Need::DeletedVersion);
                if is_wanted {
                    self.add_to_base(record)?;
                }
            }
            request_memory::check()?;
        }
        Ok(())
    }
}

fn time_of(record: &Record) -> Option<Timestamp> {
    stamp::unix_ms(&record.stamp).map(Timestamp::from_unix_ms)
}

/// Builds the index of the selected keys, as that of a store which was compacted at `base`.
fn index_of(
    records: &Arc<RecordFile>,
    selection: &Selection,
    base: i64,
) -> Result<MvccStore, ExcerptError> {
    let mut index = IndexBuilder::with_limit(request_memory::ceiling_bytes() / 4 * 3);

    for record in records.iter() {
        let record = record?;
        let meta = decode_meta(&record.kv).ok_or_else(|| {
            let message = format!("invalid record at revision {}", record.revision.main);
            io::Error::new(io::ErrorKind::InvalidData, message)
        })?;
        if selection.keys.contains(meta.key) {
            index.add(record.revision, record.tombstone, &meta, record.kv.len());
        }
        request_memory::check()?;
    }

    index.check_limit().map_err(|_| Error::ResponseTooLarge)?;
    request_memory::check()?;
    Ok(index.finish(records.clone(), 0, Some(base), (Index(0), Term(0))))
}
