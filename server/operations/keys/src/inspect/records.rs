//! The key index and the records that a report reads: the member's own, or those of an excerpt of the backups.

use std::ops::Deref;

use bytes::Bytes;
use kvorum_backup::Excerpt;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::{MvccStore, stamp};
use kvorum_core::{Error, Revision};
use kvorum_member::StoreReader;
use kvorum_member::request_memory::{self, RequestMemory};
use kvorum_proto::mvccpb::KeyValue;
use kvorum_types::Timestamp;
use prost::Message as _;

/// An excerpt, which stays charged to the request that has built it.
pub(crate) struct HeldExcerpt {
    /// `None` only while it is dropped.
    excerpt: Option<Excerpt>,
    memory: Option<RequestMemory>,
}

impl HeldExcerpt {
    pub(crate) fn new(excerpt: Excerpt) -> Self {
        Self {
            excerpt: Some(excerpt),
            memory: request_memory::current(),
        }
    }
}

impl Deref for HeldExcerpt {
    type Target = Excerpt;

    fn deref(&self) -> &Excerpt {
        self.excerpt.as_ref().expect("is not being dropped")
    }
}

impl Drop for HeldExcerpt {
    /// Another request would otherwise be credited with its memory.
    fn drop(&mut self) {
        let excerpt = self.excerpt.take();
        if let Some(memory) = &self.memory {
            memory.measure(|| drop(excerpt));
        }
    }
}

impl std::fmt::Debug for HeldExcerpt {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.excerpt.fmt(f)
    }
}

/// Reads like a [`StoreReader`], whose methods say more.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Records<'a> {
    live: StoreReader<'a>,
    excerpt: Option<&'a Excerpt>,
}

enum Index<'a, Locked> {
    Live(Locked),
    Excerpt(&'a MvccStore),
}

impl<Locked: Deref<Target = MvccStore>> Deref for Index<'_, Locked> {
    type Target = MvccStore;

    fn deref(&self) -> &MvccStore {
        match self {
            Self::Live(locked) => locked,
            Self::Excerpt(index) => index,
        }
    }
}

/// Reads the records of an excerpt. If its temporary file fails, their revision is no longer available.
fn scan(
    excerpt: &Excerpt,
    from: Revision,
    to: Revision,
    limit: usize,
) -> Result<Vec<Record>, Error> {
    request_memory::check()?;
    let records = excerpt.records().scan(from, to, limit);
    records.map_err(|_| Error::Compacted)
}

impl<'a> Records<'a> {
    pub(crate) fn new(live: StoreReader<'a>, excerpt: Option<&'a HeldExcerpt>) -> Self {
        Self {
            live,
            excerpt: excerpt.map(Deref::deref),
        }
    }

    pub(crate) async fn reserve_memory(self) -> Result<(), Error> {
        self.live.reserve_memory().await
    }

    pub(crate) fn index(self) -> Result<impl Deref<Target = MvccStore> + 'a, Error> {
        match self.excerpt {
            Some(excerpt) => request_memory::check().map(|()| Index::Excerpt(excerpt.index())),
            None => self.live.index().map(Index::Live),
        }
    }

    pub(crate) fn look_up<T: Copy>(self, find: impl FnOnce(&MvccStore) -> T) -> T {
        match self.excerpt {
            Some(excerpt) => find(excerpt.index()),
            None => self.live.look_up(find),
        }
    }

    pub(crate) fn any_change(self, main: i64) -> Result<Option<Record>, Error> {
        let Some(excerpt) = self.excerpt else {
            return self.live.any_change(main);
        };
        let (first, last) = (Revision::first_of(main), Revision::last_of(main));
        Ok(scan(excerpt, first, last, 1)?.pop())
    }

    pub(crate) fn change(self, revision: Revision) -> Result<Option<Record>, Error> {
        match self.excerpt {
            Some(excerpt) => Ok(scan(excerpt, revision, revision, 1)?.pop()),
            None => self.live.change(revision),
        }
    }

    pub(crate) fn changes_from(self, first: Revision, limit: usize) -> Result<Vec<Record>, Error> {
        match self.excerpt {
            Some(excerpt) => scan(excerpt, first, Revision::last_of(first.main), limit),
            None => self.live.changes_from(first, limit),
        }
    }

    pub(crate) fn changes(
        self,
        revisions: &'a [Revision],
    ) -> impl Iterator<Item = Result<Option<Record>, Error>> + 'a {
        let mut live = self.live.changes(revisions);
        revisions
            .iter()
            .map_while(move |revision| match self.excerpt {
                Some(_) => Some(self.change(*revision)),
                None => live.next(),
            })
    }

    /// Returns the key-value pairs for a read at revision `at`, or `Compacted` if that is compacted during the read.
    pub(crate) fn pairs_at(
        self,
        at: i64,
        revisions: &'a [Revision],
    ) -> impl Iterator<Item = Result<KeyValue, Error>> + 'a {
        self.changes(revisions).map(move |record| {
            let record = record?.ok_or_else(|| self.missing_record(at))?;
            self.decode_pair(record.kv)
        })
    }

    pub(crate) fn time_of(self, main: i64) -> Result<Option<Timestamp>, Error> {
        let Some(excerpt) = self.excerpt else {
            return self.live.time_of(main);
        };

        let record = self.any_change(main)?;
        let unix_ms = record.and_then(|record| stamp::unix_ms(&record.stamp));
        let known = excerpt.last_time.filter(|_| main == excerpt.last);
        Ok(unix_ms.map(Timestamp::from_unix_ms).or(known))
    }

    /// An invalid pair in the backups is no reason to stop the member.
    pub(crate) fn decode_pair(self, kv: Bytes) -> Result<KeyValue, Error> {
        match self.excerpt {
            Some(_) => KeyValue::decode(kv).map_err(|_| Error::Compacted),
            None => self.live.decode_pair(kv),
        }
    }

    pub(crate) fn missing_record(self, at: i64) -> Error {
        match self.excerpt {
            Some(_) => Error::Compacted,
            None => self.live.missing_record(at),
        }
    }
}
