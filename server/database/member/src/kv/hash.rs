//! Hashes of the store's contents.

use std::time::Instant;

use kvorum_core::Error;
use kvorum_core::auth::{AuthInfo, RequiredPermission};
use kvorum_core::backend::BackendError;
use kvorum_core::command_result::HashKvResult;
use kvorum_core::mvcc::hash::KvHasher;
use kvorum_core::watch::HistoryReader;

use crate::handle::MaintenanceHandle;
use crate::state::store::history::StoreHistory;

/// Maximum number of records per page.
const PAGE_RECORDS: usize = 512;

/// Hash of the store at a revision, with the parameters needed to reproduce it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreHash {
    /// Revision up to which the store was hashed.
    pub revision: i64,
    /// Compact revision when the hash was computed, or -1 if there was none.
    pub compact_revision: i64,
    /// Whether any key existed at the revision.
    pub has_keys: bool,
    /// CRC-32C of the records, as in `HashKV`.
    pub hash: u32,
}

impl MaintenanceHandle<'_> {
    /// Returns the hash of the store at a revision, 0 for the current one. It is equal on all members, and equal to
    /// etcd's for the same content. A negative revision hashes nothing.
    ///
    /// # Errors
    /// Returns an error if the revision is compacted or in the future, or the caller lacks the root role.
    pub async fn hash_kv(self, caller: &AuthInfo, revision: i64) -> Result<HashKvResult, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let start = Instant::now();
        let result = self.hash_at(revision).await;
        let metrics = self.handle.shared.telemetry.metrics();
        metrics
            .hash_rev_seconds
            .observe(start.elapsed().as_secs_f64());
        result
    }

    /// Returns the hash of the keys that exist at a revision, for comparison with a backup's snapshot. It is the hash of a
    /// store that was compacted there.
    ///
    /// # Errors
    /// Returns `Compacted` if the revision is compacted, and an error if the member stops.
    pub async fn live_hash(self, revision: i64) -> Result<StoreHash, Error> {
        let hash = self.hash_records(revision, revision, true).await?;

        let store = self.handle.shared.store.read();
        if store.compacted() > revision {
            return Err(Error::Compacted);
        }
        Ok(StoreHash {
            revision,
            compact_revision: revision,
            has_keys: store.has_keys_at(revision),
            hash,
        })
    }

    async fn hash_at(self, revision: i64) -> Result<HashKvResult, Error> {
        loop {
            let (current, compact, at, has_keys) = {
                let store = self.handle.shared.store.read();
                let at = match revision {
                    0 => store.current(),
                    requested => requested,
                };

                (
                    store.current(),
                    store.compacted(),
                    at,
                    store.has_keys_at(at),
                )
            };
            if revision > 0 && at > current {
                return Err(Error::FutureRevision);
            }

            if revision > 0 && at < compact {
                return Err(Error::Compacted);
            }

            let hash = self.hash_records(compact, at, has_keys).await?;

            // If a compaction ran in the meantime, it may have removed unread records: retry with the new compact
            // revision.
            if self.handle.shared.store.read().compacted() == compact {
                return Ok(HashKvResult {
                    hash,
                    compact_revision: compact,
                    hash_revision: at,
                    revision: current,
                });
            }
        }
    }

    /// Returns the hash at revision `at` of a store that was compacted at `compact`.
    async fn hash_records(self, compact: i64, at: i64, has_keys: bool) -> Result<u32, Error> {
        let mut hasher = KvHasher::new(compact, at);
        let mut from = 1;
        while from <= at {
            if self.handle.shared.is_stopping() {
                return Err(Error::Stopped);
            }

            let result = self.hash_page(&mut hasher, compact, from, at, has_keys);
            from = result.map_err(|e| self.handle.storage_failed(e))?;
            tokio::task::yield_now().await;
        }

        Ok(hasher.finish())
    }

    /// Hashes one page. Returns the start of the next one.
    fn hash_page(
        self,
        hasher: &mut KvHasher,
        compact: i64,
        from: i64,
        to: i64,
        has_keys: bool,
    ) -> Result<i64, BackendError> {
        let page = StoreHistory(&self.handle.shared.store).page(from, to, PAGE_RECORDS)?;
        let store = self.handle.shared.store.read();
        for record in &page.records {
            let is_later = record.revision.main > compact;
            hasher.add(
                record,
                is_later || store.hash_includes(record, to, has_keys),
            );
        }
        Ok(page.complete_to + 1)
    }

    /// Returns the hash of everything this member stores. It may differ between members with equal content.
    ///
    /// # Errors
    /// Returns the errors of `hash_kv`.
    pub async fn hash(self, caller: &AuthInfo) -> Result<u32, Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        let start = Instant::now();
        let result = self.hash_at(0).await;
        let metrics = self.handle.shared.telemetry.metrics();
        metrics.hash_seconds.observe(start.elapsed().as_secs_f64());
        Ok(result?.hash)
    }

    /// Does nothing: freed pages are reused, and the state file is defragmented automatically.
    ///
    /// # Errors
    /// Returns an error if the member is stopping or the caller lacks the root role.
    #[allow(clippy::unused_async, reason = "callers await all requests uniformly")]
    pub async fn defragment(self, caller: &AuthInfo) -> Result<(), Error> {
        self.handle
            .authorize(caller, &[RequiredPermission::RootRole])?;
        if self.handle.shared.is_stopping() {
            Err(Error::Stopped)
        } else {
            // Record a zero-duration defragmentation.
            self.handle
                .shared
                .telemetry
                .metrics()
                .disk
                .defrag
                .observe(0.0);
            Ok(())
        }
    }
}
