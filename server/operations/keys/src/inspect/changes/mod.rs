//! Who changed what under a prefix. It is derived from the index and the stamps for each request, so nothing is stored.
//! The callers check permissions, and all methods may read the disk.
//!
//! `walk` finds the changes, `examine` reads what each did, `busy` sets aside the keys that are written constantly, and
//! `entry` groups the rest, with `object` for those of Kubernetes. `detail` returns the keys of one entry.

mod busy;
mod detail;
mod entry;
mod examine;
mod object;
mod walk;

use std::cmp::Reverse;
use std::time::Instant;

use kvorum_admin_api::KeyMask;
use kvorum_admin_api::changes::{ChangeCheck, ChangeList};
use kvorum_admin_api::past::PastSearch;
use kvorum_core::Error;

use super::Inspector;
use crate::text::named_count;
use busy::{BusyChanges, BusyKey};
use entry::{Entry, Origin, find_continued};
use examine::{ENTRY_BUDGET, Examined, Examiner, Kind, PAGE_BUDGET};
use walk::{Change, Step, Walk};

pub use detail::{EntryKeys, EntryRevisions};
pub use entry::KeySpan;

/// Number of busy keys that a page names.
const BUSY_KEYS_MAX: usize = 200;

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

impl ChangesRequest {
    fn selects(&self, origin: &Origin) -> bool {
        let wanted = self.author.as_deref();
        wanted.is_none_or(|wanted| wanted == origin.author.name())
    }
}

/// A page that is being filled, newest change first.
#[derive(Default)]
struct Page {
    changes: Vec<Examined>,
    entries: Vec<Entry>,
    busy: Vec<BusyKey>,
    /// The newest revision that the page does not have completely; `None` if it reaches the start of the history.
    unread: Option<Origin>,
}

impl Page {
    /// Reads the changes of the ordinary keys, until the page is full or the budget is spent.
    fn read(
        mut walk: Walk<'_>,
        request: &ChangesRequest,
        examiner: &mut Examiner<'_>,
    ) -> Result<Self, Error> {
        let mut page = Self::default();
        let mut previous = None;

        while let Some(revision) = walk.position() {
            let is_in_txn = previous.replace(revision) == Some(revision);
            if !examiner.may_step(if is_in_txn { ENTRY_BUDGET } else { PAGE_BUDGET }) {
                page.unread = Some(examiner.origin(revision)?);
                break;
            }

            let Step::Found(found) = walk.step()? else {
                continue;
            };
            if let Some(busy) = BusyKey::at(&found, examiner)? {
                page.busy.push(busy);
                walk.ignore_key();
                continue;
            }

            if request.author.is_some() && !request.selects(&examiner.origin(revision)?) {
                continue;
            }

            let change = examiner.examine(found)?;
            if change.kind == Kind::Rewrite {
                continue;
            }

            if !page.add(change, request.limit) {
                break;
            }
        }
        Ok(page)
    }

    /// Adds a change to its author's entry, or starts one. Ends the page and returns `false` if that would be too many.
    fn add(&mut self, change: Examined, limit: usize) -> bool {
        let (entries, origin) = (&mut self.entries, &change.origin);
        let object_key = change.object.as_ref().map(|_| &change.key[..]);
        let position = match find_continued(entries, origin, object_key) {
            Some(position) => position,
            None if entries.len() == limit => {
                self.unread = Some(change.origin);
                return false;
            }
            None => {
                entries.push(Entry::new(origin.clone()));
                entries.len() - 1
            }
        };

        entries[position].add(change.key.clone(), change.span, origin.unix_ms);
        if let Some(write) = &change.object {
            entries[position].add_object(write, origin.revision);
        }
        self.changes.push(change);
        true
    }

    /// Groups the changes again, with those of the busy keys. A folded one counts only within an entry of its author.
    fn merge(&mut self, BusyChanges { mut listed, folded }: BusyChanges, limit: usize) {
        if !listed.is_empty() {
            listed.append(&mut self.changes);
            listed.sort_by_key(|change| Reverse(change.origin.revision));

            self.entries.clear();
            for change in listed {
                if !self.add(change, limit) {
                    break;
                }
            }
        }

        for change in folded {
            if let Some(entry) = self
                .entries
                .iter_mut()
                .find(|entry| entry.spans(&change.origin))
            {
                entry.add(change.key, change.span, change.origin.unix_ms);
            }
        }
    }
}

impl Inspector {
    /// Returns one page of changes. A put that changes nothing is omitted, unless `mask` covers its key. Also returns
    /// the revision after which the history begins.
    ///
    /// # Errors
    /// Returns an error if the state store has failed, or the memory pool has no room for the page's changes.
    pub(crate) fn list_changes(
        &self,
        request: &ChangesRequest,
        mask: &KeyMask,
    ) -> Result<(ChangeList, i64), Error> {
        let mut examiner = Examiner::new(self, mask);
        let (current, oldest) = self.history_bounds();
        let walk = Walk::new(
            self,
            &request.prefix,
            current.min(request.before - 1),
            oldest,
        )?;

        let mut page = Page::read(walk, request, &mut examiner)?;
        let floor = page
            .unread
            .as_ref()
            .map_or(oldest, |unread| unread.revision);
        let of_busy_keys = busy::examine(&mut page.busy, floor, &mut examiner, |change| {
            request.selects(&change.origin)
        })?;
        page.merge(of_busy_keys, request.limit);

        // If a compaction has overtaken the walk, the changes up to it may be missing or wrong.
        let (_, oldest) = self.history_bounds();
        let is_cut = |entry: &Entry| page.unread.as_ref().is_some_and(|next| entry.reaches(next));
        let entries: Vec<_> = page
            .entries
            .iter()
            .filter(|entry| entry.last.revision > oldest)
            .map(|entry| entry.summary(is_cut(entry)))
            .collect();

        // Revision 1 is the empty store, which has no time.
        let history_start_unix_ms = examiner.origin(oldest.max(2))?.unix_ms;
        let unread = page.unread.as_ref();
        let past = PastSearch {
            searched_unix_ms: unread.map_or(history_start_unix_ms, |unread| unread.unix_ms),
            ..PastSearch::default()
        };

        // The next page must not repeat a transaction that was too large to be read completely.
        let first = entries.iter().map(|entry| entry.first_revision).min();
        let next = page.unread.map(|unread| {
            let is_stuck = unread.revision + 1 >= request.before || first == Some(unread.revision);
            unread.revision + i64::from(!is_stuck)
        });

        let mut constant_keys: Vec<_> = page
            .busy
            .into_iter()
            .filter_map(BusyKey::into_row)
            .collect();
        let constant_count = constant_keys.len() as u64;
        constant_keys.sort_by_cached_key(|row| row.key.bytes());
        let key_bytes = constant_keys.iter().map(|row| row.key.base64.len());
        constant_keys.truncate(named_count(key_bytes.take(BUSY_KEYS_MAX)));

        let list = ChangeList {
            revision: current,
            entries,
            constant_keys,
            constant_count,
            next,
            history_start_unix_ms,
            past,
        };
        Ok((list, oldest))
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
            let is_update = change.versions.before.is_some() && change.versions.after.is_some();
            is_shallow && is_update && change.key[prefix.len()..].contains(&b'/')
        };

        let mut walk = Walk::new(self, prefix, revision, after)?;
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
}
