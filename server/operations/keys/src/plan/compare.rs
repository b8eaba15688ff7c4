//! Compares a source with one revision of the store: first the source's keys, then the keys that it lacks. Puts
//! therefore precede deletes, and nothing is deleted before the whole source has been read.

use kvorum_admin_api::KeyMask;
use kvorum_admin_api::plan::PlanAction;
use kvorum_key_files::is_hidden;
use kvorum_member::AdminError;
use kvorum_proto::mvccpb::KeyValue;

use super::checks::{Exclusions, MissingSlash};
use super::lost_folders::SourceFolders;
use super::source::{Reader, Scope, Source, SourceKey, StoredKeys, Wanted};
use crate::bulk::Step;
use crate::inspect::record_cursor::RecordCursor;
use crate::store::KeyChange;
use crate::values::masking::{check_stays_masked, key_mask};

/// Maximum number of exclusions. Each key is compared with all of them.
const EXCLUSIONS_MAX: usize = 1000;
/// Maximum total length of the prefix and the exclusions, in bytes.
const NAME_BYTES_MAX: usize = 64 * 1024;

/// Result for one key.
pub(super) enum Compared {
    Unchanged,
    /// The request leaves it out.
    Excluded,
    /// It has a lease, now or in the source. Its owner manages it, and without the lease it would never expire.
    Leased(Vec<u8>),
    /// The source lacks it, but cannot have it, because the import of a directory skips names that start with a dot.
    Hidden(Vec<u8>),
    Different(Box<Difference>),
}

pub(super) struct Difference {
    pub(super) action: PlanAction,
    pub(super) step: Step,
    pub(super) current: Option<KeyValue>,
}

impl Difference {
    /// Returns `true` if the user may make its changes.
    pub(super) fn is_permitted(&self, reader: &Reader) -> bool {
        let mut changes = self.step.changes();
        changes.all(|change| {
            reader
                .store
                .may_write(reader.auth_info.clone(), &change.key)
        })
    }
}

pub(super) struct Comparison<'a> {
    pub(super) reader: Reader,
    pub(super) source: Source<'a>,
    /// The keys that may be written.
    pub(super) scope: Scope,
    pub(super) revision: i64,
    pub(super) mask: KeyMask,
    overwrite: bool,
    /// The current keys, if those that the source lacks are deleted.
    prunable: Option<StoredKeys>,
    keep_hidden: bool,
    is_source_read: bool,
    pub(super) exclusions: Exclusions,
    source_folders: SourceFolders,
    /// An exclusion that matches no key; known once the source has been read.
    unmatched_exclusion: Option<Vec<u8>>,
    missing_slash: Option<MissingSlash>,
    source_records: RecordCursor,
    current_records: RecordCursor,
}

/// What a request allows and leaves out.
pub(super) struct Options {
    pub(super) overwrite: bool,
    pub(super) prune: bool,
    pub(super) keep_hidden: bool,
    pub(super) except: Vec<Vec<u8>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn new(
        reader: Reader,
        source: Source<'a>,
        scope: Scope,
        revision: i64,
        options: Options,
    ) -> Result<Self, AdminError> {
        let name_bytes = scope.key.len() + options.except.iter().map(Vec::len).sum::<usize>();
        if options.except.len() > EXCLUSIONS_MAX || name_bytes > NAME_BYTES_MAX {
            return Err(AdminError::too_large(format!(
                "the limit is {EXCLUSIONS_MAX} exclusions, and {} KiB for them and the prefix; exclude whole folders instead",
                NAME_BYTES_MAX / 1024
            )));
        }

        if options.prune {
            if scope.key.is_empty() {
                let message = "deleting keys requires a prefix that is not empty";
                return Err(AdminError::unprocessable(message));
            }
            reader.check_read(&scope)?;
        }

        let deletable = match &source {
            Source::Copy {
                from,
                is_rename: true,
            } => Some(&from.scope),
            _ => options.prune.then_some(&scope),
        };
        let scopes: Vec<&Scope> = source.copied().into_iter().chain([&scope]).collect();

        Ok(Self {
            exclusions: Exclusions::new(options.except, &reader, &scopes),
            source_folders: SourceFolders::default(),
            unmatched_exclusion: None,
            missing_slash: deletable.and_then(|scope| MissingSlash::new(scope, &reader)),
            mask: key_mask(&reader.store.member),
            overwrite: options.overwrite,
            prunable: options
                .prune
                .then(|| StoredKeys::new(scope.clone(), revision)),
            keep_hidden: options.keep_hidden,
            is_source_read: false,
            source_records: RecordCursor::default(),
            current_records: RecordCursor::default(),
            reader,
            source,
            scope,
            revision,
        })
    }

    /// Returns the result for the next key, or `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Compared>, AdminError> {
        tokio::task::coop::consume_budget().await;

        let Some(key) = self.next_key().await? else {
            return Ok(None);
        };
        let compared = match key {
            _ if self.is_excluded(&key) => Compared::Excluded,
            SourceKey::Wanted(wanted) => self.compare(wanted).await?,
            SourceKey::Unwanted(key)
                if self.keep_hidden && is_hidden(&key[self.scope.key.len()..]) =>
            {
                Compared::Hidden(key)
            }
            SourceKey::Unwanted(key) => self.remove(key).await?,
            SourceKey::Untouched {
                key,
                is_leased: true,
            } => Compared::Leased(key),
            SourceKey::Untouched { .. } => Compared::Unchanged,
        };

        if let Compared::Different(difference) = &compared {
            self.exclusions.check_deletions(&difference.step)?;
            if let Some(slash) = &mut self.missing_slash {
                slash.check(&difference.step)?;
            }
            // Only pruned keys follow the source.
            if let Some(unmatched) = &self.unmatched_exclusion {
                self.source_folders
                    .check_deletion(&difference.step.change.key, unmatched)?;
            }
        }
        Ok(Some(compared))
    }

    /// Returns the next key of the source, and after those, the next current key that the source lacks.
    async fn next_key(&mut self) -> Result<Option<SourceKey>, AdminError> {
        if !self.is_source_read {
            let next = self.source.next(
                &self.reader,
                &mut self.source_records,
                &self.scope,
                self.revision,
            );
            if let Some(key) = next.await? {
                if self.prunable.is_some() {
                    self.source_folders.add(key.name());
                }
                return Ok(Some(key));
            }
            self.is_source_read = true;
            self.unmatched_exclusion = self.exclusions.unmatched().next().map(<[u8]>::to_vec);
        }

        while let Some(keys) = &mut self.prunable
            && let Some(key) = keys.next(&self.reader).await?
        {
            if !self.source.contains(&key)? {
                return Ok(Some(SourceKey::Unwanted(key)));
            }
        }
        Ok(None)
    }

    /// A copied or renamed key is left out by either of its names.
    fn is_excluded(&mut self, key: &SourceKey) -> bool {
        let (name, origin) = match key {
            SourceKey::Wanted(wanted) => (&wanted.key, wanted.origin.as_ref()),
            SourceKey::Unwanted(key) | SourceKey::Untouched { key, .. } => (key, None),
        };

        let is_origin_covered = origin.is_some_and(|(origin, _)| self.exclusions.cover(origin));
        self.exclusions.cover(name) || is_origin_covered
    }

    async fn compare(&mut self, wanted: Wanted) -> Result<Compared, AdminError> {
        let current = self.current(&wanted.key).await?;
        if wanted.is_leased {
            let origin = wanted.origin.map(|(origin, _)| origin);
            return Ok(Compared::Leased(origin.unwrap_or(wanted.key)));
        }
        if current.as_ref().is_some_and(|current| current.lease != 0) {
            return Ok(Compared::Leased(wanted.key));
        }

        if let Some((origin, _)) = &wanted.origin {
            check_stays_masked(&self.mask, origin, &wanted.key)?;
        }

        let is_masked = self.mask.is_masked(&wanted.key);
        let is_rename = matches!(
            self.source,
            Source::Copy {
                is_rename: true,
                ..
            }
        );

        // Equality would confirm a guess of a masked value. A deployment needs it nevertheless, so the comparison with a
        // file is audited. The user may read the value, or `current` would have failed.
        let is_comparable = match (&mut self.source, &current) {
            (Source::File(file), Some(_)) if is_masked => {
                file.audit_masked_comparison(&self.reader.store.member)
                    .await?;
                true
            }
            (_, Some(current)) if is_masked => wanted.version == Some(current.mod_revision),
            _ => true,
        };
        // A rename has to delete the old key even if the new one has its value.
        let may_be_unchanged = is_comparable && !is_rename;

        let action = match &current {
            None => PlanAction::Create,
            Some(current) if may_be_unchanged && current.value == wanted.value => {
                return Ok(Compared::Unchanged);
            }
            Some(_) if self.overwrite => PlanAction::Overwrite,
            Some(_) => PlanAction::Keep,
        };

        let step = Step {
            change: KeyChange {
                key: wanted.key,
                value: Some(wanted.value),
                expected_revision: current.as_ref().map_or(0, |current| current.mod_revision),
            },
            removal: wanted
                .origin
                .filter(|_| is_rename)
                .map(|(key, revision)| deletion(key, revision)),
        };
        Ok(Compared::Different(Box::new(Difference {
            action,
            step,
            current,
        })))
    }

    async fn current(&mut self, key: &[u8]) -> Result<Option<KeyValue>, AdminError> {
        self.reader
            .get(&mut self.current_records, key, self.revision)
            .await
    }

    async fn remove(&mut self, key: Vec<u8>) -> Result<Compared, AdminError> {
        Ok(match self.current(&key).await? {
            None => Compared::Unchanged,
            Some(current) if current.lease != 0 => Compared::Leased(key),
            Some(current) => Compared::Different(Box::new(Difference {
                action: PlanAction::Delete,
                step: deletion(key, current.mod_revision).into(),
                current: Some(current),
            })),
        })
    }
}

const fn deletion(key: Vec<u8>, expected_revision: i64) -> KeyChange {
    KeyChange {
        key,
        value: None,
        expected_revision,
    }
}
