//! Reads the folder of one site, and trusts only what its key authenticates.

use std::collections::{BTreeSet, HashSet};
use std::ops::{ControlFlow, Range};
use std::path::Path;

use bytes::{Buf as _, Bytes};
use futures_util::future::join_all;
use kvorum_member::StateRows;
use kvorum_pki::recovery_key::BackupKey;

use crate::backup_target::{BackupTarget, NameRange, TargetError};
use crate::catalog::{Catalog, CatalogSummary, RestorablePoint, Timeline};
use crate::format::{
    BackupFile, ChangeLog, DecryptionKeys, Digest, Entry, EntryKind, PrivateKey, TimelineId,
    decode_rows, decrypt, encode_rows, encrypt,
};
use crate::keys::MemberKeys;

/// Rows of a handover: the digests of the listed names, and the keys that decrypt those files.
const FILES_ROW: &str = "files";
const READERS_ROW: &str = "readers";

/// The authenticated backups of one site.
#[derive(Clone, Debug)]
pub struct Site {
    pub folder: BackupTarget,
    pub catalog: Catalog,
    /// Keys that decrypt the files.
    pub readers: DecryptionKeys,
    /// Names of the files that the key does not authenticate: planted, renamed, or written with another key.
    pub rejected: Vec<String>,
    /// Listed files that count as missing, and are therefore not in the catalog.
    pub(crate) corrupt: BTreeSet<BackupFile>,
}

impl Site {
    /// Lists a folder. An entry is trusted if `key` has signed either the entry itself or a handover that lists it. A
    /// handover is the file with which a new key accepts the files of the previous one.
    pub async fn open(
        folder: BackupTarget,
        key: &BackupKey,
        readers: DecryptionKeys,
    ) -> Result<Self, TargetError> {
        let mut site = Self::unlisted(folder, readers);
        site.catalog = site.list(key, &NameRange::default(), true).await?;
        Ok(site)
    }

    /// Lists only the files that are newer than `summary`, unless they do not fit it. The result serves the writer and
    /// the inventory, but no restore.
    pub(crate) async fn open_recent(
        folder: BackupTarget,
        key: &BackupKey,
        readers: DecryptionKeys,
        summary: Option<&CatalogSummary>,
    ) -> Result<Self, TargetError> {
        if let Some(summary) = summary {
            let mut site = Self::unlisted(folder.clone(), readers.clone());
            let range = NameRange::starting_at(summary.recent_from);
            if let Some(catalog) = summary.complete(site.list(key, &range, false).await?) {
                return Ok(Self { catalog, ..site });
            }
        }
        Self::open(folder, key, readers).await
    }

    /// Replaces the summary entries with these orders by the files that are there.
    pub(crate) async fn expand(
        &mut self,
        key: &BackupKey,
        orders: &Range<i64>,
    ) -> Result<(), TargetError> {
        let listed = self.list_orders(key, orders).await?;
        self.catalog.expand(orders, listed);
        Ok(())
    }

    /// Returns the trusted entries with these orders.
    pub(crate) async fn list_orders(
        &mut self,
        key: &BackupKey,
        orders: &Range<i64>,
    ) -> Result<Catalog, TargetError> {
        self.list(key, &NameRange::orders(orders), false).await
    }

    /// Adds the keys of the recovery keys that were replaced after an entry was written.
    pub(crate) async fn read_earlier_keys(
        &mut self,
        key: &BackupKey,
        since: Entry,
    ) -> Result<(), TargetError> {
        let is_later_handover = |entry: &Entry| {
            entry.kind == EntryKind::Handover
                && entry.end.revision >= since.revision
                && entry.signed(key, self.folder.name()) == *entry
        };
        let handovers = self.catalog.entries().copied().filter(is_later_handover);
        self.read_handovers(handovers.collect()).await.map(drop)
    }

    /// Returns the tag that precedes the content of an index. An index is no entry, so its name does not authenticate it.
    fn index_tag(&self, key: &BackupKey, snapshot: Entry, content: &[u8]) -> u128 {
        let (site, link) = (self.folder.name(), snapshot.link());
        let message = format!("{site}/index/{link:016x}/{:032x}", Digest::of(content));
        Digest::of(key.tag(message.as_bytes()).as_ref())
    }

    /// Saves the index of the change logs that follow a snapshot. It is deleted with that.
    pub(crate) async fn put_index(
        &self,
        keys: &MemberKeys,
        snapshot: Entry,
        content: &[u8],
    ) -> Result<(), TargetError> {
        let tag = self.index_tag(&keys.backup_key, snapshot, content);
        let encrypted = encrypt([&tag.to_be_bytes()[..], content], &keys.recipients())
            .map_err(|cause| self.folder.encryption_error(snapshot.content(), cause))?;
        self.folder
            .put_index(snapshot.snapshot_file(), encrypted)
            .await
    }

    /// Returns what [`Self::put_index`] has saved, if that can be read and `key` authenticates it.
    pub(crate) async fn index(&self, key: &BackupKey, snapshot: Entry) -> Option<Bytes> {
        let encrypted = self.folder.get_index(snapshot.snapshot_file()).await?;
        let mut content = decrypt(&encrypted, &self.readers).ok()?;
        let tag = content.try_get_u128().ok()?;
        (tag == self.index_tag(key, snapshot, &content)).then_some(content)
    }

    fn unlisted(folder: BackupTarget, readers: DecryptionKeys) -> Self {
        Self {
            folder,
            catalog: Catalog::default(),
            readers,
            rejected: Vec::new(),
            corrupt: BTreeSet::new(),
        }
    }

    /// Returns the trusted files in a range, and records the others as rejected. `needs_readers` adds the keys of the
    /// earlier recovery keys even if no listed entry was written with them.
    async fn list(
        &mut self,
        key: &BackupKey,
        range: &NameRange,
        needs_readers: bool,
    ) -> Result<Catalog, TargetError> {
        let site = self.folder.name().to_owned();
        let is_signed = |entry: &Entry| entry.signed(key, &site) == *entry;

        let mut catalog = Catalog::default();
        let mut unsigned = Vec::new();
        let add = |name: String, bytes| {
            match BackupFile::parse(&name) {
                Some(file) if !self.folder.accepts(file, bytes) => {
                    self.corrupt.insert(file);
                }
                Some(BackupFile::Snapshot(file)) => catalog.add_snapshot_file(file, bytes),
                Some(BackupFile::Entry(entry)) if is_signed(&entry) => catalog.add(entry),
                Some(BackupFile::Entry(entry)) => unsigned.push(entry),
                None => self.rejected.push(name),
            }
            ControlFlow::Continue(())
        };
        self.folder.scan(range, add).await?;

        // A handover lists the whole history, so it is downloaded only if it can matter.
        let mut handovers = BTreeSet::new();
        if needs_readers || !unsigned.is_empty() {
            for entry in catalog.entries().chain(self.catalog.entries()) {
                if entry.kind == EntryKind::Handover && is_signed(entry) {
                    handovers.insert(*entry);
                }
            }
        }

        let listed = self.read_handovers(handovers).await?;
        for entry in unsigned {
            if listed.contains(&entry.name_digest()) {
                catalog.add(entry);
            } else {
                self.rejected.push(entry.to_string());
            }
        }
        self.rejected.sort();
        Ok(catalog)
    }

    /// Adds the keys of handovers, and returns the digests of the names that they list.
    async fn read_handovers(
        &mut self,
        handovers: BTreeSet<Entry>,
    ) -> Result<HashSet<u128>, TargetError> {
        let mut listed = HashSet::new();
        for entry in handovers {
            let rows = match self.rows(entry).await {
                // The backups after a handover are signed with the current key and do not depend on it. If it is
                // altered or cannot be decrypted, skip it instead of failing.
                Err(TargetError::Altered(_) | TargetError::Encryption { .. }) => {
                    self.rejected.push(entry.to_string());
                    continue;
                }
                // Another writer has pruned it since this catalog was listed.
                Err(error) if error.is_not_found() => continue,
                Err(error) => {
                    self.folder.tolerate(error)?;
                    continue;
                }
                Ok(rows) => rows,
            };

            for (name, value) in rows {
                if name == FILES_ROW {
                    listed.extend(value.as_chunks().0.iter().copied().map(u128::from_be_bytes));
                } else if let (READERS_ROW, Ok(keys)) = (
                    &*name,
                    PrivateKey::parse_file(&String::from_utf8_lossy(&value)),
                ) {
                    self.readers.extend(DecryptionKeys::new(keys));
                }
            }
        }
        Ok(listed)
    }

    /// Returns the content of a handover, with which a new key accepts exactly the files that are here now.
    pub(crate) fn handover(&self) -> Bytes {
        let files: Vec<u8> = self
            .catalog
            .entries()
            .flat_map(|entry| entry.name_digest().to_be_bytes())
            .collect();
        let readers = Bytes::copy_from_slice(self.readers.to_text().as_bytes());
        encode_rows(vec![
            (FILES_ROW.to_owned(), files.into()),
            (READERS_ROW.to_owned(), readers),
        ])
    }

    async fn read(&self, entry: Entry) -> Result<Bytes, TargetError> {
        self.open_content(entry, &self.folder.get(entry.content()).await?)
    }

    /// Authenticates and decrypts the content of a small file.
    fn open_content(&self, entry: Entry, content: &Bytes) -> Result<Bytes, TargetError> {
        let file = entry.content();
        if Digest::of(content) != entry.digest {
            return Err(TargetError::Altered(self.folder.location(file)));
        }
        decrypt(content, &self.readers).map_err(|cause| self.folder.encryption_error(file, cause))
    }

    /// Reads a state or a handover.
    pub(crate) async fn rows(&self, entry: Entry) -> Result<StateRows, TargetError> {
        decode_rows(self.read(entry).await?)
            .ok_or_else(|| TargetError::Altered(self.folder.location(entry.content())))
    }

    /// Reads a change log.
    pub(crate) async fn changes(&self, entry: Entry) -> Result<ChangeLog, TargetError> {
        self.decode_changes(entry, &self.folder.get(entry.content()).await?)
    }

    /// Downloads change logs concurrently, and decodes each when it is taken.
    pub(crate) async fn changes_of<'a>(
        &'a self,
        entries: &'a [Entry],
    ) -> impl Iterator<Item = Result<ChangeLog, TargetError>> + 'a {
        let mut downloads = Vec::new();
        for entry in entries {
            downloads.push(self.folder.get(entry.content()));
        }

        let files = entries.iter().zip(join_all(downloads).await);
        files.map(move |(entry, content)| self.decode_changes(*entry, &content?))
    }

    fn decode_changes(&self, entry: Entry, content: &Bytes) -> Result<ChangeLog, TargetError> {
        let log = ChangeLog::decode(
            vec![self.open_content(entry, content)?],
            (entry.revision, entry.end.revision),
        );
        log.map_err(|cause| TargetError::Changes {
            location: self.folder.location(entry.content()),
            cause,
        })
    }

    /// Writes a decrypted snapshot to `copy`. `on_progress` receives the downloaded bytes, and their total.
    pub(crate) async fn snapshot(
        &self,
        entry: Entry,
        copy: &Path,
        on_progress: impl FnMut(u64, u64),
    ) -> Result<(), TargetError> {
        let file = entry.content();
        self.folder
            .download(file, entry.digest, &self.readers, copy, on_progress)
            .await
    }

    /// Returns the end of a branch of the timeline `id` that has other data. A branch that only repeats its changes, as a
    /// former leader writes it, does not count.
    pub(crate) async fn find_fork(&self, id: TimelineId) -> Option<RestorablePoint> {
        let timelines = self.catalog.timelines();
        let own = timelines.iter().find(|timeline| timeline.id == id)?;
        for other in timelines
            .iter()
            .filter(|other| other.id != id && other.shares_start_with(own))
        {
            // A branch that cannot be read may have different data, so report it as a fork.
            if !self.repeats(other, own).await.unwrap_or(false) {
                return Some(other.end());
            }
        }
        None
    }

    /// Returns `true` if `timeline` has all changes of its `branch`.
    async fn repeats(&self, branch: &Timeline, timeline: &Timeline) -> Result<bool, TargetError> {
        let pairs = branch.entries.iter().zip(&timeline.entries);
        let shared = pairs.take_while(|(first, second)| first == second).count();
        let is_changes = |entry: &&Entry| entry.kind == EntryKind::Changes;
        let mut files = timeline.entries[shared..].iter().filter(is_changes);

        let mut unmatched = Vec::new();
        for entry in branch.entries[shared..].iter().filter(is_changes) {
            let records = match self.changes(*entry).await {
                // The branch ends here. The writer has continued the previous entry, because it has found this one corrupt.
                Err(TargetError::Altered(_)) => break,
                log => log?.records,
            };
            while unmatched.len() < records.len()
                && let Some(file) = files.next()
            {
                unmatched.extend(self.changes(*file).await?.records);
            }
            if !unmatched.starts_with(&records) {
                return Ok(false);
            }
            unmatched.drain(..records.len());
        }
        Ok(true)
    }
}

/// Returns a folder of `target` with a backup that `key` has signed; without a key, with any backup. Skips the folder
/// named `except`. Fails if it finds none, and a folder is unreadable.
pub async fn find_backups(
    target: &BackupTarget,
    key: Option<&BackupKey>,
    except: Option<&str>,
) -> Result<Option<BackupTarget>, TargetError> {
    let mut folders = target.site_folders().await?;
    folders.retain(|folder| Some(folder.name()) != except);

    let mut result = Ok(None);
    for folder in folders {
        match has_backups(&folder, key).await {
            Ok(true) => return Ok(Some(folder)),
            Ok(false) => {}
            Err(error) => result = Err(error),
        }
    }
    result
}

/// Returns `true` if a site's folder has a backup that `key` has signed; without a key, any backup.
pub(crate) async fn has_backups(
    folder: &BackupTarget,
    key: Option<&BackupKey>,
) -> Result<bool, TargetError> {
    let mut is_found = false;
    let check = |name: String, _| match BackupFile::parse(&name) {
        Some(BackupFile::Entry(entry))
            if key.is_none_or(|key| entry.signed(key, folder.name()) == entry) =>
        {
            is_found = true;
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    };
    folder.scan(&NameRange::default(), check).await?;
    Ok(is_found)
}
