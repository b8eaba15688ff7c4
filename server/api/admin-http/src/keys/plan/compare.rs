//! Compares a source with one revision of the store: first the source's keys, then the keys that it lacks. Puts
//! therefore precede deletes, and nothing is deleted before the whole source has been read.

use kvorum_admin::bulk::Step;
use kvorum_admin::keys::error::StoreError;
use kvorum_admin::keys::store::KeyChange;
use kvorum_admin_api::KeyMask;
use kvorum_admin_api::plan::PlanAction;
use kvorum_proto::mvccpb::KeyValue;

use super::source::{Reader, Scope, Source, SourceKey, StoredKeys, Wanted};

/// Result for one key.
pub(super) enum Compared {
    Unchanged,
    /// It has a lease, now or in the source. Its owner manages it, and without the lease it would never expire.
    Leased(Vec<u8>),
    Different(Box<Difference>),
}

pub(super) struct Difference {
    pub(super) action: PlanAction,
    pub(super) step: Step,
    pub(super) current: Option<KeyValue>,
    /// The masked key whose value the step copies.
    pub(super) masked_origin: Option<Vec<u8>>,
}

pub(super) struct Comparison<'a> {
    pub(super) reader: Reader,
    pub(super) source: Source<'a>,
    /// The keys that may be written.
    pub(super) scope: Scope,
    pub(super) revision: i64,
    pub(super) mask: KeyMask,
    pub(super) overwrite: bool,
    /// The current keys, if those that the source lacks are deleted.
    pub(super) prunable: Option<StoredKeys>,
    pub(super) is_source_read: bool,
}

impl Comparison<'_> {
    /// Returns the result for the next key, or `None` after the last one.
    pub(super) async fn next(&mut self) -> Result<Option<Compared>, StoreError> {
        tokio::task::coop::consume_budget().await;

        if !self.is_source_read {
            match self
                .source
                .next(&self.reader, &self.scope, self.revision)
                .await?
            {
                Some(SourceKey::Wanted(wanted)) => return self.compare(wanted).await.map(Some),
                Some(SourceKey::Untouched {
                    key,
                    is_leased: true,
                }) => {
                    return Ok(Some(Compared::Leased(key)));
                }
                Some(SourceKey::Untouched { .. }) => return Ok(Some(Compared::Unchanged)),
                None => self.is_source_read = true,
            }
        }
        self.next_surplus().await
    }

    async fn compare(&self, wanted: Wanted) -> Result<Compared, StoreError> {
        let current = self.reader.get(&wanted.key, self.revision).await?;
        if wanted.is_leased || current.as_ref().is_some_and(|current| current.lease != 0) {
            return Ok(Compared::Leased(wanted.key));
        }

        let origin = wanted.origin.as_ref().map(|(key, _)| key);
        let masked_origin = origin.filter(|key| self.mask.is_masked(key)).cloned();
        let may_be_unchanged = match self.source {
            Source::History(_) | Source::Backup(_) => true,
            // The old key has to be deleted even if the new one has its value.
            Source::Copy {
                is_rename: true, ..
            } => false,
            // The user can choose one of the values, so an equality would confirm a guess of the other.
            Source::File(_) | Source::Copy { .. } => {
                masked_origin.is_none() && !self.mask.is_masked(&wanted.key)
            }
        };
        let action = match &current {
            None => PlanAction::Create,
            Some(current) if may_be_unchanged && current.value == wanted.value => {
                return Ok(Compared::Unchanged);
            }
            Some(_) if self.overwrite => PlanAction::Overwrite,
            Some(_) => PlanAction::Keep,
        };

        let is_rename = matches!(
            self.source,
            Source::Copy {
                is_rename: true,
                ..
            }
        );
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
            masked_origin,
        })))
    }

    /// Returns the result for the next current key that the source lacks.
    async fn next_surplus(&mut self) -> Result<Option<Compared>, StoreError> {
        let Some(keys) = &mut self.prunable else {
            return Ok(None);
        };

        while let Some(key) = keys.next(&self.reader).await? {
            if self.source.contains(&self.reader, &key).await? {
                continue;
            }

            let current = self.reader.get(&key, self.revision).await?;
            let current = current.ok_or(StoreError::Compacted)?;
            if current.lease != 0 {
                return Ok(Some(Compared::Leased(key)));
            }
            return Ok(Some(Compared::Different(Box::new(Difference {
                action: PlanAction::Delete,
                step: deletion(key, current.mod_revision).into(),
                current: Some(current),
                masked_origin: None,
            }))));
        }
        Ok(None)
    }
}

const fn deletion(key: Vec<u8>, expected_revision: i64) -> KeyChange {
    KeyChange {
        key,
        value: None,
        expected_revision,
    }
}
