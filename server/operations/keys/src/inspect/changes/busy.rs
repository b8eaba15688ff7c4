//! Keys that are written constantly, such as heartbeats. Being busy changes only how a key is listed.
//!
//! Their changes would use up a page, so they are examined last, with what is left of its budget.

use std::collections::VecDeque;

use kvorum_admin_api::ByteString;
use kvorum_admin_api::changes::ConstantKey;
use kvorum_core::Error;
use kvorum_core::mvcc::MvccStore;
use kvorum_types::Timestamp;

use super::examine::{Examined, Examiner, Kind, PAGE_BUDGET, ROUTINE_PAUSE_MS};
use super::walk::Change;

/// Number of consecutive writes, and their longest average interval in milliseconds. A person may edit a key twenty times in
/// an afternoon, so a slower rate has to last longer.
const RATES: [(usize, u64); 2] = [(20, 60_000), (50, ROUTINE_PAUSE_MS)];
/// Number of intervals without a write after which a key has stopped changing, and the minimum of that time.
const MISSED_INTERVALS: u64 = 3;
const SILENCE_MIN_MS: u64 = 1000;
/// Number of changes of one busy key that a page lists, so that other keys still appear.
const LISTED_MAX: usize = 10;

pub(super) struct BusyKey {
    key: Vec<u8>,
    /// Its row. `unexamined_until` is the next change to examine.
    row: ConstantKey,
    /// Its latest change, if it has stopped changing. That is listed, because its value stays.
    last_change: Option<i64>,
    listed: usize,
    has_folded: bool,
}

impl BusyKey {
    /// Returns the key of a change, if it was busy until then.
    pub(super) fn at(change: &Change, examiner: &mut Examiner<'_>) -> Result<Option<Self>, Error> {
        let Change { revision, key, .. } = change;
        let Some(interval_ms) = interval_ms(change, examiner)? else {
            return Ok(None);
        };

        // A job that rewrites one value has few real changes, and each of them is of interest.
        let store = examiner.inspector.store();
        let mut is_rewritten = false;
        for distance in [1, RATES[0].0 - 2] {
            let sample = store.look_up(|index| index.earlier_change(key, *revision, distance));
            if let Some(revision) = sample {
                is_rewritten |= examiner
                    .examine(Change::new(store, revision, key.clone()))?
                    .kind
                    == Kind::Rewrite;
            }
        }

        // An excerpt of the backups ends before the key's latest change.
        let live = examiner.inspector.handle.store();
        let last_change = |index: &MvccStore| index.last_change(key, i64::MAX);
        let known = store.look_up(last_change).unwrap_or(*revision);
        let (latest, latest_ms) = match live.look_up(last_change) {
            Some(latest) if latest > known => {
                (latest, live.time_of(latest)?.map(Timestamp::unsigned_ms))
            }
            _ => (known, examiner.origin(known)?.unix_ms),
        };
        let now_ms = examiner.inspector.handle.time().now.unsigned_ms();
        let silence_ms = now_ms.saturating_sub(latest_ms.unwrap_or(0));
        let is_ongoing = silence_ms <= SILENCE_MIN_MS.max(MISSED_INTERVALS * interval_ms);

        let row = ConstantKey {
            key: ByteString::new(key),
            interval_ms,
            is_ongoing,
            author: examiner.origin(*revision)?.author,
            unexamined_until: Some(*revision),
            is_rewritten,
        };
        Ok(Some(Self {
            key: key.clone(),
            row,
            last_change: (!is_ongoing).then_some(latest),
            listed: 0,
            has_folded: false,
        }))
    }

    /// Returns `true` if a change of this key starts or extends no entry.
    pub(super) fn folds(&self, change: &Examined) -> bool {
        change.kind == Kind::Routine
            && !self.row.is_rewritten
            && Some(change.origin.revision) != self.last_change
    }

    /// Returns the key's row, unless the entries have all its changes.
    pub(super) fn into_row(self) -> Option<ConstantKey> {
        (self.has_folded || self.row.unexamined_until.is_some()).then_some(self.row)
    }
}

/// Returns the average time between the writes of a key up to this change, if that is one of the [`RATES`].
fn interval_ms(change: &Change, examiner: &mut Examiner<'_>) -> Result<Option<u64>, Error> {
    let store = examiner.inspector.store();

    for (writes, interval_max_ms) in RATES {
        if change.versions.changes < writes {
            break;
        }
        let Some(first) =
            store.look_up(|index| index.earlier_change(&change.key, change.revision, writes - 1))
        else {
            break;
        };
        let times = examiner
            .origin(first)?
            .unix_ms
            .zip(examiner.origin(change.revision)?.unix_ms);
        let interval_ms = times.map(|(first, last)| last.abs_diff(first) / (writes as u64 - 1));
        if interval_ms.is_some_and(|interval_ms| interval_ms <= interval_max_ms) {
            return Ok(interval_ms);
        }
    }
    Ok(None)
}

/// The changes of busy keys, without rewrites.
#[derive(Default)]
pub(super) struct BusyChanges {
    pub(super) listed: Vec<Examined>,
    pub(super) folded: Vec<Examined>,
}

/// Examines the changes after revision `floor`, newest first. The keys take turns, so that the busiest starves no other.
pub(super) fn examine(
    keys: &mut [BusyKey],
    floor: i64,
    examiner: &mut Examiner<'_>,
    is_selected: impl Fn(&Examined) -> bool,
) -> Result<BusyChanges, Error> {
    let mut changes = BusyChanges::default();
    let mut queue: VecDeque<_> = keys.iter_mut().collect();
    examiner.steps = 0;

    while let Some(busy) = queue.pop_front() {
        busy.row
            .unexamined_until
            .take_if(|revision| *revision <= floor);
        let next = busy.row.unexamined_until;
        let Some(revision) =
            next.filter(|_| busy.listed < LISTED_MAX && examiner.may_step(PAGE_BUDGET))
        else {
            continue;
        };

        let store = examiner.inspector.store();
        let change = examiner.examine(Change::new(store, revision, busy.key.clone()))?;
        if change.kind == Kind::Rewrite || busy.folds(&change) && !busy.has_folded {
            busy.row.author = change.origin.author.clone();
        }
        match change.kind {
            Kind::Rewrite => {}
            _ if !is_selected(&change) => {}
            _ if busy.folds(&change) => {
                busy.has_folded = true;
                changes.folded.push(change);
            }
            _ => {
                busy.listed += 1;
                changes.listed.push(change);
            }
        }

        busy.row.unexamined_until =
            store.look_up(|index| index.last_change(&busy.key, revision - 1));
        queue.push_back(busy);
    }
    Ok(changes)
}
