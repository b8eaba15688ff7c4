//! Who changed what under a prefix. It is derived from the index and the stamps for each request, so nothing is stored.
//! The callers check permissions, and all methods may read the disk.
//!
//! `walk` finds the changes, `rate` sets aside the keys that change constantly, and `entry` groups the rest.

mod entry;
mod rate;
mod walk;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use kvorum_admin_api::ByteString;
use kvorum_admin_api::changes::{ChangeCheck, ChangeEntry, ChangeList, ConstantKey};
use kvorum_core::Error;

use super::{Inspector, stamps};
use crate::text::truncate_utf8;
use entry::{Entry, KEY_BYTES_MAX, Origin};
use walk::{Change, Step, Walk};

pub use entry::KeySpan;
pub use rate::ChangeRate;

/// Number of constantly changing keys that a page lists.
const CONSTANT_KEYS_MAX: usize = 20;
/// Number of steps that a request may take, however slow they are.
const STEPS_MIN: usize = 2000;
/// Limits of the work for a page. Open pages repeat their request whenever keys change.
const PAGE_BUDGET: Budget = Budget {
    steps: 20_000,
    time: Duration::from_millis(150),
};
/// Limits of the work for one entry. A transaction is split only if it exceeds these.
const ENTRY_BUDGET: Budget = Budget {
    steps: 200_000,
    time: Duration::from_secs(3),
};

#[derive(Clone, Copy)]
struct Budget {
    steps: usize,
    time: Duration,
}

impl Budget {
    fn is_spent(self, steps: usize, started: Instant) -> bool {
        steps >= self.steps || steps >= STEPS_MIN && started.elapsed() >= self.time
    }
}

/// Parameters of a page of changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangesRequest {
    pub prefix: Vec<u8>,
    /// Name of the only author to list.
    pub author: Option<String>,
    /// Only earlier revisions are listed.
    pub before: i64,
    /// Maximum number of entries.
    pub limit: usize,
}

/// Entry with its keys, in key order.
pub type EntryKeys = (ChangeEntry, Vec<(Vec<u8>, KeySpan)>);

/// The changes under a prefix with their origins, without those of keys that change constantly.
struct Changes<'a> {
    inspector: &'a Inspector,
    walk: Walk<'a>,
    /// Revision of the store, and the one after which the history is complete.
    current: i64,
    floor: i64,
    started: Instant,
    steps: usize,
    /// Keys that are known not to change constantly.
    ordinary: HashSet<Vec<u8>>,
    constant: Vec<(Vec<u8>, ChangeRate)>,
    /// Origin of the change that was returned last.
    origin: Option<Origin>,
}

impl<'a> Changes<'a> {
    fn new(inspector: &'a Inspector, prefix: &'a [u8], newest: i64) -> Self {
        let (current, floor) = inspector.history_bounds();
        Self {
            inspector,
            walk: Walk::new(inspector.store(), prefix, newest.min(current), floor),
            current,
            floor,
            started: Instant::now(),
            steps: 0,
            ordinary: HashSet::new(),
            constant: Vec::new(),
            origin: None,
        }
    }

    /// Returns the next change; `None` at the end, or at the first revision that is beyond the budget.
    fn next(&mut self, budget: Budget) -> Result<Option<(Vec<u8>, KeySpan, Origin)>, Error> {
        let mut revision = self.origin.as_ref().map(|origin| origin.revision);
        loop {
            let position = self.walk.position();
            let budget = if position == revision {
                ENTRY_BUDGET
            } else {
                budget
            };
            if budget.is_spent(self.steps, self.started) {
                return Ok(None);
            }

            (revision, self.steps) = (position, self.steps + 1);
            match self.walk.step()? {
                Step::End => return Ok(None),
                Step::Found(change) if !self.set_aside(&change.key)? => {
                    let span = self.inspector.span(&change);
                    let origin = self.origin_of(change.revision)?;
                    return Ok(Some((change.key, span, origin)));
                }
                Step::Found(_) | Step::Skipped => {}
            }
        }
    }

    /// Returns `true` if the key that was just found changes constantly, and skips its other changes.
    fn set_aside(&mut self, key: &[u8]) -> Result<bool, Error> {
        if self.ordinary.contains(key) {
            return Ok(false);
        }

        let Some(rate) = self.inspector.change_rate(key)? else {
            self.ordinary.insert(key.to_vec());
            return Ok(false);
        };
        self.walk.ignore_key();
        self.constant.push((key.to_vec(), rate));
        Ok(true)
    }

    fn origin_of(&mut self, revision: i64) -> Result<Origin, Error> {
        let origin = match self.origin.take() {
            Some(origin) if origin.revision == revision => origin,
            _ => self.inspector.origin(revision)?,
        };
        Ok(self.origin.insert(origin).clone())
    }

    /// Returns the origin of the newest revision that was not read completely, or `None` at the end.
    fn unread(&mut self) -> Result<Option<Origin>, Error> {
        let position = self.walk.position();
        position.map(|main| self.inspector.origin(main)).transpose()
    }

    /// Returns the compact revision, if a compaction has overtaken the walk. Changes up to it may be missing or wrong.
    fn overtaken_at(&self) -> Option<i64> {
        Some(self.inspector.history_bounds().1).filter(|floor| *floor > self.floor)
    }
}

impl Inspector {
    /// Returns one page of changes.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn list_changes(&self, request: &ChangesRequest) -> Result<ChangeList, Error> {
        let is_selected = |origin: &Origin| {
            let wanted = request.author.as_deref();
            wanted.is_none_or(|wanted| wanted == origin.author.name())
        };
        let mut changes = Changes::new(self, &request.prefix, request.before - 1);
        let mut entries: Vec<Entry> = Vec::new();

        let unread = loop {
            let Some((key, span, origin)) = changes.next(PAGE_BUDGET)? else {
                break changes.unread()?;
            };
            if !is_selected(&origin) {
                continue;
            }

            let latest = entries
                .iter()
                .rposition(|entry| entry.last.author == origin.author);
            let position = match latest.filter(|latest| entries[*latest].reaches(&origin)) {
                Some(position) => position,
                None if entries.len() == request.limit => break Some(origin),
                None => {
                    entries.push(Entry::new(origin.clone()));
                    entries.len() - 1
                }
            };
            entries[position].add(key, span, origin.unix_ms);
        };

        let floor = changes.overtaken_at().unwrap_or(changes.floor);
        let is_cut = |entry: &Entry| unread.as_ref().is_some_and(|next| entry.reaches(next));
        let mut entries: Vec<_> = entries
            .iter()
            .map(|entry| entry.summary(is_cut(entry)))
            .collect();
        entries.retain(|entry| entry.last_revision > floor);

        // The next page must not repeat a transaction that was too large to be read completely.
        let oldest = entries.iter().map(|entry| entry.first_revision).min();
        let next = unread.map(|unread| {
            let is_stuck = unread.revision + 1 >= request.before || oldest == Some(unread.revision);
            unread.revision + i64::from(!is_stuck)
        });

        let mut list = ChangeList {
            revision: changes.current,
            entries,
            next,
            // Revision 1 is the empty store, which has no time.
            history_start_unix_ms: self.origin(floor.max(2))?.unix_ms,
            ..ChangeList::default()
        };
        changes.constant.sort_by(|(a, _), (b, _)| a.cmp(b));
        for (key, rate) in &changes.constant {
            let latest = self.store().index().earlier_change(key, 0);
            let origin = self.origin(latest.unwrap_or(floor))?;
            list.constant_count += u64::from(is_selected(&origin));
            if is_selected(&origin) && list.constant_keys.len() < CONSTANT_KEYS_MAX {
                list.constant_keys.push(ConstantKey {
                    key: ByteString::new(truncate_utf8(key, KEY_BYTES_MAX)),
                    interval_ms: rate.interval_ms,
                    is_ongoing: rate.is_ongoing,
                    author: origin.author,
                });
            }
        }
        Ok(list)
    }

    /// Returns the entry that ends at `revision`, or `None` if that revision changed no listed key under `prefix`.
    ///
    /// # Errors
    /// Returns an error if the entry is compacted, or the state store has failed.
    pub fn change_entry(&self, prefix: &[u8], revision: i64) -> Result<Option<EntryKeys>, Error> {
        let mut changes = Changes::new(self, prefix, revision);
        if revision <= changes.floor {
            return Err(Error::Compacted);
        }

        let first = changes.next(ENTRY_BUDGET)?;
        let Some((key, span, origin)) = first.filter(|(_, span, _)| span.last == revision) else {
            return Ok(None);
        };
        let mut entry = Entry::new(origin.clone());
        entry.add(key, span, origin.unix_ms);

        let is_partial = loop {
            match changes.next(ENTRY_BUDGET)? {
                None => break changes.unread()?.is_some_and(|next| entry.reaches(&next)),
                Some((_, _, origin)) if !entry.reaches(&origin) => break false,
                Some((key, span, origin)) if origin.author == entry.last.author => {
                    entry.add(key, span, origin.unix_ms);
                }
                Some(_) => {}
            }
        };

        let summary = entry.summary(is_partial);
        if changes.overtaken_at() >= Some(summary.first_revision) {
            return Err(Error::Compacted);
        }
        Ok(Some((summary, entry.keys.into_iter().collect())))
    }

    /// Returns whether a key under `prefix` has changed after a revision. With `is_shallow`, new values of existing keys
    /// in subfolders do not count.
    ///
    /// # Errors
    /// Returns an error if the state store has failed.
    pub fn check_changes(
        &self,
        prefix: &[u8],
        after: i64,
        is_shallow: bool,
    ) -> Result<ChangeCheck, Error> {
        let (revision, _) = self.history_bounds();
        let is_hidden = |change: &Change| {
            let span = self.span(change);
            is_shallow && span.existed && span.exists && change.key[prefix.len()..].contains(&b'/')
        };

        let mut walk = Walk::new(self.store(), prefix, revision, after);
        let (started, mut steps) = (Instant::now(), 0);
        let has_changed = loop {
            steps += 1;
            match walk.step()? {
                // After a restore of the cluster, the client may have seen a revision that does not exist yet.
                Step::End => break !(self.history_bounds().1..=revision).contains(&after),
                Step::Found(change) if !is_hidden(&change) => break true,
                _ if PAGE_BUDGET.is_spent(steps, started) => break true,
                Step::Found(_) | Step::Skipped => {}
            }
        };
        Ok(ChangeCheck {
            revision,
            has_changed,
        })
    }

    /// Returns the latest revision, and the oldest one that can be read.
    fn history_bounds(&self) -> (i64, i64) {
        let index = self.store().index();
        (index.current(), index.compacted().max(1))
    }

    fn span(&self, Change { revision, key }: &Change) -> KeySpan {
        let index = self.store().index();
        KeySpan {
            first: *revision,
            last: *revision,
            existed: index.revision_at(key, revision - 1).is_some(),
            exists: index.revision_at(key, *revision).is_some(),
        }
    }

    fn origin(&self, revision: i64) -> Result<Origin, Error> {
        let stamp = self.stamp(revision)?;
        Ok(Origin {
            revision,
            unix_ms: stamps::unix_ms(stamp.as_ref()),
            author: stamps::author(stamp.as_ref()),
        })
    }
}
