//! The keys of one entry, which are also the keys that undoing it writes.

use std::collections::BTreeSet;

use kvorum_admin_api::KeyMask;
use kvorum_admin_api::changes::{ChangeDetail, OutsideWrites, RevisionRange};
use kvorum_core::mvcc::encoding::key_of;
use kvorum_core::mvcc::interval_set::IntervalSet;
use kvorum_core::{Error, Revision};

use super::entry::{Entry, KeySpan};
use super::examine::{ENTRY_BUDGET, Examined, Examiner, Kind};
use super::walk::{Step, Walk};
use crate::inspect::Inspector;
use crate::text::shortened;

/// Number of keys outside the prefix that are named.
const OUTSIDE_KEYS: usize = 3;

/// An entry with all its keys.
#[derive(Debug)]
pub struct EntryKeys {
    /// The entry, without `diffs`.
    pub detail: ChangeDetail,
    /// Its keys, in key order.
    pub keys: Vec<(Vec<u8>, KeySpan)>,
}

/// Selects an entry.
#[derive(Debug)]
pub struct EntryRevisions {
    pub(crate) first: i64,
    pub(crate) last: i64,
    /// Unless empty, the entry has only these revisions, although its author may have written others in between.
    pub(crate) only: Vec<RevisionRange>,
}

impl Inspector {
    /// Returns all that the author of revision `last` changed under `prefix` from revision `first` on, including busy keys.
    /// Returns `None` unless the author made a change there at both revisions.
    ///
    /// # Errors
    /// Returns an error if the entry is compacted, the memory pool has no room for it, or the state store has failed.
    pub(crate) fn change_entry(
        &self,
        prefix: &[u8],
        mask: &KeyMask,
        selected: &EntryRevisions,
        may_read: impl Fn(&[u8]) -> bool,
    ) -> Result<Option<EntryKeys>, Error> {
        let EntryRevisions { first, last, .. } = *selected;
        let (current, oldest) = self.history_bounds();
        if first <= oldest {
            return Err(Error::Compacted);
        }

        let mut examiner = Examiner::new(self, mask);
        let mut entry = Entry::new(examiner.origin(last)?);
        let walk = Walk::new(self, prefix, last.min(current), first - 1)?;
        let (changes, is_complete) = collect(&entry, walk, selected, &mut examiner)?;

        let is_one_object = is_complete
            && (changes.iter())
                .all(|change| change.object.is_some() && change.key == changes[0].key);

        let mut revisions = BTreeSet::new();
        for change in changes {
            revisions.insert(change.origin.revision);
            entry.add(change.key, change.span, change.origin.unix_ms);
            if let Some(write) = change.object.filter(|_| is_one_object) {
                entry.add_object(&write, change.origin.revision);
            }
        }
        if !revisions.contains(&last) || is_complete && !revisions.contains(&first) {
            return Ok(None);
        }

        let (outside, is_scanned) = find_outside(
            prefix,
            &self.scope,
            &revisions,
            Examiner::new(self, mask),
            may_read,
        )?;
        let summary = entry.summary(!is_complete || !is_scanned);
        if self.history_bounds().1 >= summary.first_revision {
            return Err(Error::Compacted);
        }

        Ok(Some(EntryKeys {
            detail: ChangeDetail {
                entry: summary,
                diffs: Vec::new(),
                outside,
            },
            keys: entry.into_keys(),
        }))
    }
}

/// Returns the selected changes of an entry's author, and `false` if the budget did not suffice.
fn collect(
    entry: &Entry,
    mut walk: Walk<'_>,
    selected: &EntryRevisions,
    examiner: &mut Examiner<'_>,
) -> Result<(Vec<Examined>, bool), Error> {
    let mut changes = Vec::new();

    while let Some(revision) = walk.position() {
        let origin = examiner.origin(revision)?;
        if !examiner.may_step(ENTRY_BUDGET) {
            return Ok((changes, false));
        }

        let is_selected =
            origin.author == entry.last.author && RevisionRange::select(&selected.only, revision);
        let change = match walk.step()? {
            Step::Found(found) if is_selected => examiner.examine(found)?,
            _ => continue,
        };
        if change.kind != Kind::Rewrite {
            changes.push(change);
        }
    }
    Ok((changes, true))
}

/// Returns what these transactions wrote outside `prefix` or `scope`, and `false` if the budget did not suffice.
fn find_outside(
    prefix: &[u8],
    scope: &IntervalSet,
    revisions: &BTreeSet<i64>,
    mut examiner: Examiner<'_>,
    may_read: impl Fn(&[u8]) -> bool,
) -> Result<(Option<OutsideWrites>, bool), Error> {
    let mut outside: Option<OutsideWrites> = None;
    let has_outside = !prefix.is_empty() || *scope != IntervalSet::all();

    for main in revisions.iter().filter(|_| has_outside) {
        let mut next = Revision::first_of(*main);
        while let Some(record) = examiner.read(next)? {
            next.sub += 1;
            if !examiner.may_step(ENTRY_BUDGET) {
                return Ok((outside, false));
            }

            let key = key_of(&record.kv);
            if key.starts_with(prefix) && scope.contains(key) {
                continue;
            }
            let OutsideWrites {
                keys,
                has_deletions,
            } = outside.get_or_insert_default();
            *has_deletions |= record.tombstone;
            if keys.len() < OUTSIDE_KEYS && may_read(key) && !keys.contains(&shortened(key)) {
                keys.push(shortened(key));
            }
        }
    }
    Ok((outside, true))
}
