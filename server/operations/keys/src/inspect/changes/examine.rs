//! Reads what a change did, within a budget.

use std::time::{Duration, Instant};

use kvorum_admin_api::KeyMask;
use kvorum_core::backend::Record;
use kvorum_core::mvcc::stamp;
use kvorum_core::{Error, Revision};
use kvorum_member::request_memory;

use super::entry::{KeySpan, Origin};
use super::object::ObjectWrite;
use super::walk::Change;
use crate::inspect::Inspector;
use crate::inspect::record_cursor::RecordCursor;

/// Number of steps that a request may take, however slow they are.
const STEPS_MIN: usize = 2000;
/// Reading this many bytes counts as a step.
const STEP_BYTES: usize = 16 * 1024;

/// Limits of the work for a page. Open pages repeat their request whenever keys change.
pub(super) const PAGE_BUDGET: Budget = Budget {
    steps: 20_000,
    time: Duration::from_millis(150),
    memory_percent: 10,
};
/// Limits of the work for one entry. A transaction is split only if it exceeds these.
pub(super) const ENTRY_BUDGET: Budget = Budget {
    steps: 200_000,
    time: Duration::from_secs(3),
    memory_percent: 66,
};

/// Longest pause before an update that can be routine, in milliseconds.
pub(super) const ROUTINE_PAUSE_MS: u64 = 15 * 60_000;

#[derive(Clone, Copy)]
pub(super) struct Budget {
    steps: usize,
    time: Duration,
    /// Part of the most that a request can get. Other requests make it wait, but do not change its result.
    memory_percent: usize,
}

impl Budget {
    pub(super) fn is_spent(self, steps: usize, started: Instant) -> bool {
        steps >= self.steps || steps >= STEPS_MIN && started.elapsed() >= self.time
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// A put that kept the value and the lease. Never said of a masked key, because that would confirm a guess.
    Rewrite,
    /// A new value, soon after the last one and by the same author.
    Routine,
    /// A creation, a deletion, or any other update.
    Notable,
}

#[derive(Clone, Debug)]
pub(super) struct Examined {
    pub(super) key: Vec<u8>,
    pub(super) span: KeySpan,
    pub(super) origin: Origin,
    pub(super) kind: Kind,
    /// Set if its transaction has changed only one Kubernetes object.
    pub(super) object: Option<Box<ObjectWrite>>,
}

pub(super) struct Examiner<'a> {
    pub(super) inspector: &'a Inspector,
    mask: &'a KeyMask,
    started: Instant,
    pub(super) steps: usize,
    /// Memory of the request before the first step.
    start_bytes: usize,
    ceiling_bytes: usize,
    /// The origin that was read last. All changes of a transaction share it.
    origin: Option<Origin>,
    /// The same for the version that a change has replaced.
    previous_origin: Option<Origin>,
    records: RecordCursor,
    previous_records: RecordCursor,
}

impl<'a> Examiner<'a> {
    pub(super) fn new(inspector: &'a Inspector, mask: &'a KeyMask) -> Self {
        Self {
            inspector,
            mask,
            started: Instant::now(),
            steps: 0,
            start_bytes: 0,
            ceiling_bytes: request_memory::ceiling_bytes(),
            origin: None,
            previous_origin: None,
            records: RecordCursor::default(),
            previous_records: RecordCursor::default(),
        }
    }

    /// Counts a step. Returns `false` if the budget has none left.
    pub(super) fn may_step(&mut self, budget: Budget) -> bool {
        let bytes = request_memory::measured_bytes();
        if self.steps == 0 {
            self.start_bytes = bytes;
        }
        self.steps += 1;

        let kept_bytes = bytes.saturating_sub(self.start_bytes);
        kept_bytes <= self.ceiling_bytes / 100 * budget.memory_percent
            && !budget.is_spent(self.steps, self.started)
    }

    pub(super) fn examine(&mut self, change: Change) -> Result<Examined, Error> {
        let object = self.read_object(&change)?.map(Box::new);
        let Change {
            revision,
            key,
            versions,
            record,
        } = change;
        let store = self.inspector.store();
        let span = KeySpan {
            first: revision,
            last: revision,
            existed: versions.before.is_some(),
            exists: versions.after.is_some(),
        };
        if let Some(record) = &record {
            origin_of(record, &mut self.origin);
        }

        let records = match versions.before.zip(versions.after) {
            Some((before, after)) => self.read_update(before, after, record)?,
            None => None,
        };
        let Some((before, after)) = records else {
            return Ok(Examined {
                key,
                span,
                origin: self.origin(revision)?,
                kind: Kind::Notable,
                object,
            });
        };

        let previous = origin_of(&before, &mut self.previous_origin);
        let origin = origin_of(&after, &mut self.origin).clone();
        let pause_ms = previous
            .unix_ms
            .zip(origin.unix_ms)
            .map(|(earlier, later)| earlier.abs_diff(later));
        let (before, after) = (store.decode_pair(before.kv)?, store.decode_pair(after.kv)?);

        let kind = if !self.mask.is_masked(&key)
            && before.value == after.value
            && before.lease == after.lease
        {
            Kind::Rewrite
        } else if previous.author == origin.author
            && object.as_ref().is_none_or(|object| !object.is_notable)
            && pause_ms.is_some_and(|pause_ms| pause_ms <= ROUTINE_PAUSE_MS)
        {
            Kind::Routine
        } else {
            Kind::Notable
        };
        Ok(Examined {
            key,
            span,
            origin,
            kind,
            object,
        })
    }

    /// Describes the change of a Kubernetes object. The API server writes one at a time, unlike a rollback or an import.
    fn read_object(&mut self, change: &Change) -> Result<Option<ObjectWrite>, Error> {
        let second = Revision {
            main: change.revision,
            sub: 1,
        };
        if !ObjectWrite::is_possible(&change.key) || self.read(second)?.is_some() {
            return Ok(None);
        }

        let store = self.inspector.store();
        let mut read = |version: Option<Revision>| {
            let record = version.map(|version| self.read(version)).transpose()?;
            let pair = record.flatten().map(|record| store.decode_pair(record.kv));
            pair.transpose()
        };
        let pairs = [read(change.versions.before)?, read(change.versions.after)?];

        let values = pairs
            .each_ref()
            .map(|kv| kv.as_ref().map(|kv| &kv.value[..]));
        let is_masked = self.mask.is_masked(&change.key);
        let unix_ms = self.origin(change.revision)?.unix_ms;
        Ok(ObjectWrite::read(&change.key, values, is_masked, unix_ms))
    }

    /// Returns the records of two versions, unless one has just been compacted. `known` may be that of the later one.
    fn read_update(
        &mut self,
        before: Revision,
        after: Revision,
        known: Option<Record>,
    ) -> Result<Option<(Record, Record)>, Error> {
        let store = self.inspector.store();
        let before = self.previous_records.change(store, before)?;
        let after = match known.filter(|record| record.revision == after) {
            Some(record) => Some(record),
            None => self.records.change(store, after)?,
        };

        self.steps += steps_of(before.as_ref()) + steps_of(after.as_ref());
        Ok(before.zip(after))
    }

    /// Returns a record, or `None` if there is none or it has just been compacted.
    pub(super) fn read(&mut self, revision: Revision) -> Result<Option<Record>, Error> {
        let record = self.records.change(self.inspector.store(), revision)?;
        self.steps += steps_of(record.as_ref());
        Ok(record)
    }

    pub(super) fn origin(&mut self, revision: i64) -> Result<Origin, Error> {
        let origin = match self.origin.take() {
            Some(origin) if origin.revision == revision => origin,
            _ => Origin::new(revision, self.inspector.stamp(revision)?.as_ref()),
        };
        Ok(self.origin.insert(origin).clone())
    }
}

fn steps_of(record: Option<&Record>) -> usize {
    record.map_or(0, |record| record.kv.len() / STEP_BYTES)
}

/// Returns the origin of a record, and keeps it in `latest` for the other records of its transaction.
fn origin_of<'a>(record: &Record, latest: &'a mut Option<Origin>) -> &'a Origin {
    let main = record.revision.main;
    latest.take_if(|origin| origin.revision != main);
    latest.get_or_insert_with(|| Origin::new(main, stamp::decode(&record.stamp).as_ref()))
}
