//! The sources of a plan. Each yields the keys that should exist.

use std::sync::Arc;

use kvorum_core::mvcc::key_scan::PAGE_KEY_BYTES;
use kvorum_core::mvcc::prefix_usage::UsageScan;
use kvorum_member::{AdminError, AuthInfo, Error};
use kvorum_proto::mvccpb::KeyValue;

use super::file::KeyFile;
use crate::inspect::changes::KeySpan;
use crate::inspect::record_cursor::RecordCursor;
use crate::store::KeyStore;
use crate::store::key_range::KeyInterval;
use crate::store::open_backups::OpenView;

/// Maximum number of keys that are read from a backup at a time.
const PAGE_KEYS: usize = 200;

/// One key, or the keys with a prefix.
#[derive(Clone, Debug)]
pub(super) struct Scope {
    pub(super) key: Vec<u8>,
    pub(super) is_prefix: bool,
}

impl Scope {
    pub(super) fn contains(&self, key: &[u8]) -> bool {
        key == self.key || self.is_prefix && key.starts_with(&self.key)
    }

    pub(super) fn interval(&self) -> KeyInterval {
        if self.is_prefix {
            KeyInterval::prefix(&self.key)
        } else {
            KeyInterval::key(self.key.clone())
        }
    }
}

/// The store as one user may read it.
#[derive(Clone)]
pub(super) struct Reader {
    pub(super) store: KeyStore,
    pub(super) auth_info: AuthInfo,
}

impl Reader {
    pub(super) fn check_read(&self, scope: &Scope) -> Result<(), AdminError> {
        let store = &self.store;
        store.check_read(&store.current(self.auth_info.clone()), &scope.interval())
    }

    pub(super) async fn get(
        &self,
        cursor: &mut RecordCursor,
        key: &[u8],
        at: i64,
    ) -> Result<Option<KeyValue>, AdminError> {
        let read = self.store.get_next(cursor, self.auth_info.clone(), key, at);
        Ok(read.await?.found)
    }

    /// Returns `true` if a scope has a key, or had one since the last compaction. Checks no permissions.
    pub(super) fn has_had(&self, scope: &Scope) -> bool {
        self.store.member.store().look_up(|index| {
            if scope.is_prefix {
                UsageScan::new(&scope.key).extent(index).is_some()
            } else {
                index.last_change(&scope.key, i64::MAX).is_some()
            }
        })
    }

    /// Returns the modification revision that a key had at a revision, without reading its value or checking permissions.
    pub(super) fn mod_revision(&self, key: &[u8], at: i64) -> Result<Option<i64>, AdminError> {
        let store = self.store.member.store();
        let (compacted, revision) =
            store.look_up(|index| (index.compacted(), index.revision_at(key, at)));

        // After a compaction, the index would deny that the key existed, and a plan would delete it.
        if at < compacted {
            return Err(Error::Compacted.into());
        }
        Ok(revision.map(|revision| revision.main))
    }
}

/// The names of the keys in a scope at one revision of the store.
pub(super) struct StoredKeys {
    pub(super) scope: Scope,
    pub(super) revision: i64,
    page: std::vec::IntoIter<Vec<u8>>,
    /// Start of the next page.
    from: Option<Vec<u8>>,
}

impl StoredKeys {
    pub(super) fn new(scope: Scope, revision: i64) -> Self {
        Self {
            scope,
            revision,
            page: Vec::new().into_iter(),
            from: Some(Vec::new()),
        }
    }

    pub(super) async fn next(&mut self, reader: &Reader) -> Result<Option<Vec<u8>>, AdminError> {
        loop {
            if let Some(key) = self.page.next() {
                return Ok(Some(key));
            }
            let Some(from) = self.from.take() else {
                return Ok(None);
            };

            let Scope { key, is_prefix } = &self.scope;
            if !is_prefix {
                return Ok(reader
                    .mod_revision(key, self.revision)?
                    .map(|_| key.clone()));
            }

            let store = &reader.store;
            let names = store
                .names(reader.auth_info.clone(), key, &from, self.revision)
                .await?;
            (self.page, self.from) = (names.keys.into_iter(), names.next);
            tokio::task::yield_now().await;
        }
    }
}

/// Key of a source.
pub(super) struct Wanted {
    pub(super) key: Vec<u8>,
    pub(super) value: Vec<u8>,
    pub(super) is_leased: bool,
    /// For an earlier version of the same key, its modification revision.
    pub(super) version: Option<i64>,
    /// For a copy or a rename, the key that has the value, and its modification revision.
    pub(super) origin: Option<(Vec<u8>, i64)>,
}

impl Wanted {
    fn stored(key: Vec<u8>, kv: &KeyValue) -> Self {
        Self {
            key,
            value: kv.value.to_vec(),
            is_leased: kv.lease != 0,
            version: Some(kv.mod_revision),
            origin: None,
        }
    }
}

pub(super) enum SourceKey {
    Wanted(Wanted),
    /// The key must not exist.
    Unwanted(Vec<u8>),
    /// The key has not changed since the source's revision, so its value was not read.
    Untouched {
        key: Vec<u8>,
        is_leased: bool,
    },
}

impl SourceKey {
    pub(super) fn name(&self) -> &[u8] {
        match self {
            Self::Wanted(Wanted { key, .. })
            | Self::Unwanted(key)
            | Self::Untouched { key, .. } => key,
        }
    }
}

/// The keys of a scope in an open backup.
pub(super) struct BackupKeys {
    pub(super) view: Arc<OpenView>,
    pub(super) revision: i64,
    scope: Scope,
    page: std::vec::IntoIter<Wanted>,
    /// Start of the next page.
    from: Vec<u8>,
}

impl BackupKeys {
    /// Returns an error if the backup is not open yet.
    pub(super) fn new(view: Arc<OpenView>, scope: Scope) -> Result<Self, AdminError> {
        let status = view.status();
        let revision = status.revision.ok_or_else(|| {
            let problem = status
                .error
                .as_deref()
                .unwrap_or("the backup is still being opened");
            AdminError::conflict(problem)
        })?;

        Ok(Self {
            view,
            revision,
            scope,
            page: Vec::new().into_iter(),
            from: Vec::new(),
        })
    }

    async fn next(&mut self) -> Result<Option<Wanted>, AdminError> {
        if let Some(wanted) = self.page.next() {
            return Ok(Some(wanted));
        }

        let (scope, from) = (self.scope.clone(), self.from.clone());
        let page = self
            .view
            .read(move |view| {
                let mut keys = view.keys(&scope.key, &from, PAGE_KEYS)?;
                keys.retain(|(key, _)| scope.is_prefix || *key == scope.key);

                let (mut page, mut bytes) = (Vec::new(), 0);
                for (key, version) in keys {
                    let value = view.value(version, usize::MAX)?;
                    bytes += value.len();
                    page.push(Wanted {
                        key,
                        value,
                        is_leased: version.is_leased,
                        version: Some(version.mod_revision),
                        origin: None,
                    });
                    if bytes >= PAGE_KEY_BYTES {
                        break;
                    }
                }
                Ok(page)
            })
            .await?;

        if let Some(last) = page.last() {
            self.from = [&last.key[..], &[0]].concat();
        }
        self.page = page.into_iter();
        Ok(self.page.next())
    }

    async fn contains(&self, key: &[u8]) -> Result<bool, AdminError> {
        let key = key.to_vec();
        let found = self.view.read(move |view| {
            let first = view.keys(&key, &key, 1)?.pop();
            Ok(first.is_some_and(|(first, _)| first == key))
        });
        found.await
    }
}

/// The keys that bring back a Kubernetes namespace.
pub(super) struct NamespaceKeys {
    /// Reads the keys at `revision`.
    pub(super) past: Reader,
    pub(super) revision: i64,
    /// In the order in which they are written.
    pub(super) keys: std::vec::IntoIter<Vec<u8>>,
    /// What does not return.
    pub(super) notes: Vec<String>,
}

pub(super) enum Source<'a> {
    /// The same keys at an earlier revision.
    History(StoredKeys),
    /// The keys of an entry in the list of changes, each as it was before the entry. Those that did not exist come last.
    Entry(std::vec::IntoIter<(Vec<u8>, KeySpan)>),
    Backup(BackupKeys),
    File(Box<KeyFile<'a>>),
    Namespace(NamespaceKeys),
    /// Other keys, at the revision of the comparison.
    Copy {
        from: StoredKeys,
        is_rename: bool,
    },
}

impl Source<'_> {
    /// Returns the keys that a copy or a rename reads.
    pub(super) const fn copied(&self) -> Option<&Scope> {
        match self {
            Self::Copy { from, .. } => Some(&from.scope),
            _ => None,
        }
    }

    /// Returns what a preview has to say beyond the keys.
    pub(super) fn notes(&self) -> Vec<String> {
        match self {
            Self::Namespace(namespace) => namespace.notes.clone(),
            _ => Vec::new(),
        }
    }

    /// Returns the next key, given the scope that is written and the revision of the comparison.
    pub(super) async fn next(
        &mut self,
        reader: &Reader,
        cursor: &mut RecordCursor,
        scope: &Scope,
        revision: i64,
    ) -> Result<Option<SourceKey>, AdminError> {
        let wanted = match self {
            Self::History(keys) => {
                let Some(key) = keys.next(reader).await? else {
                    return Ok(None);
                };
                if reader.mod_revision(&key, keys.revision)?
                    == reader.mod_revision(&key, revision)?
                {
                    let store = reader.store.member.store();
                    let latest = store.look_up(|index| index.latest(&key));
                    let is_leased = latest.is_some_and(|latest| latest.lease != 0);
                    return Ok(Some(SourceKey::Untouched { key, is_leased }));
                }

                let kv = reader.get(cursor, &key, keys.revision).await?;
                Some(Wanted::stored(key, &kv.ok_or(Error::Compacted)?))
            }
            Self::Entry(keys) => {
                let Some((key, span)) = keys.next() else {
                    return Ok(None);
                };
                match reader.get(cursor, &key, span.first - 1).await? {
                    Some(kv) => Some(Wanted::stored(key, &kv)),
                    None => return Ok(Some(SourceKey::Unwanted(key))),
                }
            }
            Self::Backup(keys) => keys.next().await?,
            Self::File(file) => file.next().await?.map(|line| Wanted {
                key: line.key,
                value: line.value,
                is_leased: line.lease != 0,
                version: None,
                origin: None,
            }),
            Self::Namespace(namespace) => {
                let Some(key) = namespace.keys.next() else {
                    return Ok(None);
                };

                let kv = namespace.past.get(cursor, &key, namespace.revision).await?;
                Some(Wanted::stored(key, &kv.ok_or(Error::Compacted)?))
            }
            Self::Copy { from, .. } => {
                let Some(key) = from.next(reader).await? else {
                    return Ok(None);
                };

                let kv = reader
                    .get(cursor, &key, revision)
                    .await?
                    .ok_or(Error::Compacted)?;
                let name = [&scope.key, &key[from.scope.key.len()..]].concat();
                Some(Wanted {
                    version: None,
                    origin: Some((key, kv.mod_revision)),
                    ..Wanted::stored(name, &kv)
                })
            }
        };
        Ok(wanted.map(SourceKey::Wanted))
    }

    /// Returns `true` if the source has a key. Call it only after the last key was read.
    pub(super) async fn contains(&self, reader: &Reader, key: &[u8]) -> Result<bool, AdminError> {
        match self {
            Self::History(keys) => Ok(reader.mod_revision(key, keys.revision)?.is_some()),
            Self::Backup(keys) => keys.contains(key).await,
            Self::File(file) => Ok(file.contains(key)),
            Self::Entry(_) | Self::Namespace(_) | Self::Copy { .. } => {
                unreachable!("these sources do not prune")
            }
        }
    }
}
