//! The sources of a plan. Each yields the keys that should exist.

use kvorum_core::mvcc::prefix_usage::UsageScan;
use kvorum_member::{AdminError, AuthInfo, Error};
use kvorum_proto::mvccpb::KeyValue;

use super::file::KeyFile;
use crate::inspect::changes::KeySpan;
use crate::inspect::record_cursor::RecordCursor;
use crate::store::KeyStore;
use crate::store::key_range::KeyInterval;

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
    /// Returns the same user's reader of another store, such as one that is pinned to the backups.
    pub(super) fn of(&self, store: KeyStore) -> Self {
        Self {
            store,
            auth_info: self.auth_info.clone(),
        }
    }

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
        let store = self.store.records();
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
    /// The same keys at an earlier revision, and the reader that has it.
    History(StoredKeys, Reader),
    /// The keys of an entry in the list of changes, each as it was before the entry. Those that did not exist come last.
    Entry(std::vec::IntoIter<(Vec<u8>, KeySpan)>, Reader),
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

    /// Returns `true` if a compaction would take the source away.
    pub(super) fn is_in_history(&self) -> bool {
        match self {
            Self::History(_, past)
            | Self::Entry(_, past)
            | Self::Namespace(NamespaceKeys { past, .. }) => past.store.timeline().is_none(),
            _ => false,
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
            Self::History(keys, past) => {
                let Some(key) = keys.next(past).await? else {
                    return Ok(None);
                };
                // In another timeline, the same revision can have another value.
                if past.store.timeline().is_none()
                    && past.mod_revision(&key, keys.revision)?
                        == reader.mod_revision(&key, revision)?
                {
                    let store = reader.store.member.store();
                    let latest = store.look_up(|index| index.latest(&key));
                    let is_leased = latest.is_some_and(|latest| latest.lease != 0);
                    return Ok(Some(SourceKey::Untouched { key, is_leased }));
                }

                let kv = past.get(cursor, &key, keys.revision).await?;
                Some(Wanted::stored(key, &kv.ok_or(Error::Compacted)?))
            }
            Self::Entry(keys, past) => {
                let Some((key, span)) = keys.next() else {
                    return Ok(None);
                };
                match past.get(cursor, &key, span.first - 1).await? {
                    Some(kv) => Some(Wanted::stored(key, &kv)),
                    None => return Ok(Some(SourceKey::Unwanted(key))),
                }
            }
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
    pub(super) fn contains(&self, key: &[u8]) -> Result<bool, AdminError> {
        match self {
            Self::History(keys, past) => Ok(past.mod_revision(key, keys.revision)?.is_some()),
            Self::File(file) => Ok(file.contains(key)),
            Self::Entry(..) | Self::Namespace(_) | Self::Copy { .. } => {
                unreachable!("these sources do not prune")
            }
        }
    }
}
