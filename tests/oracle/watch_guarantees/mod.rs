//! The nine guarantees of a watch, each checked separately against the history; see etcd's
//! `tests/robustness/validate/watch.go` and its documentation of API guarantees.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use kvorum_proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use kvorum_proto::mvccpb::Event;
use kvorum_proto::mvccpb::event::EventType;

use super::model::{Model, Recorded, Selection};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Guarantee {
    /// Only requested events are delivered.
    Filter,
    /// Events are delivered in revision order.
    Ordered,
    /// No event is delivered twice.
    Unique,
    /// All events of a revision are delivered in one response.
    Atomic,
    /// No event is skipped.
    Reliable,
    /// A watch from a past revision starts with the first event at or after that revision.
    Resumable,
    /// After a progress notification for a revision, no event up to that revision follows.
    Bookmarkable,
    /// `prev_kv` is the previous state of the key.
    PrevKv,
    /// An event is marked as a creation if and only if it created the key.
    IsCreate,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("watch violated {guarantee:?}: {detail}")]
pub struct GuaranteeViolation {
    pub guarantee: Guarantee,
    /// Description of the observed responses.
    pub detail: String,
}

/// Request and responses of one watcher.
#[derive(Clone, Debug, Default)]
pub struct WatcherLog {
    pub request: WatchCreateRequest,
    /// The revision in the header of the created response.
    pub created_revision: i64,
    /// This watcher's responses in order, interleaved with the stream's progress notifications.
    pub responses: Vec<WatchResponse>,
}

impl WatcherLog {
    /// Returns the first revision that the watcher covers.
    #[must_use]
    pub fn first_revision(&self) -> i64 {
        match self.request.start_revision {
            0 => self.created_revision + 1,
            start => start,
        }
    }

    fn events(&self) -> impl Iterator<Item = &Event> + '_ {
        self.responses.iter().flat_map(|response| &response.events)
    }

    /// Returns the revision up to which the watcher has received all events.
    #[must_use]
    pub fn last_revision(&self) -> i64 {
        let covered_revision = |response: &WatchResponse| match response.events.last() {
            Some(event) => Some(revision_of(event)),
            None if is_progress(response) => Some(header_revision(response)),
            None => None,
        };
        self.responses
            .iter()
            .filter_map(covered_revision)
            .max()
            .unwrap_or(0)
    }

    /// Returns the batches of events as the client sees them, with fragments reassembled.
    fn batches(&self) -> Vec<Vec<&Event>> {
        let mut batches: Vec<Vec<&Event>> = Vec::new();
        let mut unfinished = false;
        for response in self
            .responses
            .iter()
            .filter(|response| !response.events.is_empty())
        {
            match batches.last_mut() {
                Some(batch) if unfinished => batch.extend(&response.events),
                _ => batches.push(response.events.iter().collect()),
            }
            unfinished = response.fragment;
        }

        batches
    }
}

/// Checks all guarantees and returns the first violation. `model` must contain all history that the watcher has seen.
pub fn check(received: &WatcherLog, model: &Model) -> Result<(), GuaranteeViolation> {
    let selection = Selection::of(&received.request);
    let expected = model.recorded(
        &selection,
        received.first_revision(),
        received.last_revision(),
    );
    filter(received, &selection)?;
    ordered(received)?;
    unique(received, &expected)?;
    atomic(received)?;
    bookmarkable(received)?;
    resumable(received, &expected)?;

    let matched = reliable(received, &expected)?;
    prev_kv(received, &matched, model.compact_revision())?;
    is_create(&matched)
}

fn filter(received: &WatcherLog, selection: &Selection) -> Result<(), GuaranteeViolation> {
    for event in received.events() {
        let wanted = selection.wants(key_of(event), is_put(event));
        let early = revision_of(event) < received.first_revision();
        ensure(wanted && !early, Guarantee::Filter, event)?;
    }
    Ok(())
}

fn ordered(received: &WatcherLog) -> Result<(), GuaranteeViolation> {
    let mut last = 0;
    for event in received.events() {
        ensure(revision_of(event) >= last, Guarantee::Ordered, event)?;
        last = revision_of(event);
    }
    Ok(())
}

/// An event may occur as often as in the history: one transaction can delete a key, put it and delete it again.
fn unique(received: &WatcherLog, expected: &[Recorded]) -> Result<(), GuaranteeViolation> {
    let identity = |event: &Event| (revision_of(event), key_of(event).to_vec(), is_put(event));
    let mut expected_counts: BTreeMap<_, usize> = BTreeMap::new();
    for recorded in expected {
        *expected_counts
            .entry(identity(&recorded.event))
            .or_default() += 1;
    }

    let mut seen: BTreeMap<_, usize> = BTreeMap::new();
    for event in received.events() {
        let times = seen.entry(identity(event)).or_default();
        *times += 1;
        let allowed = expected_counts
            .get(&identity(event))
            .copied()
            .unwrap_or(0)
            .max(1);
        ensure(*times <= allowed, Guarantee::Unique, event)?;
    }

    Ok(())
}

fn atomic(received: &WatcherLog) -> Result<(), GuaranteeViolation> {
    let mut last = 0;
    for batch in received.batches() {
        if let (Some(first), Some(end)) = (batch.first(), batch.last()) {
            ensure(revision_of(first) != last, Guarantee::Atomic, first)?;
            last = revision_of(end);
        }
    }
    Ok(())
}

fn bookmarkable(received: &WatcherLog) -> Result<(), GuaranteeViolation> {
    let mut progress = 0;
    let mut delivered = 0;
    for response in &received.responses {
        for event in &response.events {
            ensure(
                revision_of(event) > progress,
                Guarantee::Bookmarkable,
                event,
            )?;
            delivered = revision_of(event);
        }
        if is_progress(response) {
            let revision = header_revision(response);
            ensure(
                revision >= progress && revision >= delivered,
                Guarantee::Bookmarkable,
                response,
            )?;
            progress = revision;
        }
    }

    Ok(())
}

fn resumable(received: &WatcherLog, expected: &[Recorded]) -> Result<(), GuaranteeViolation> {
    let first_required = expected.iter().find(|recorded| !recorded.superseded);
    match (received.events().next(), first_required) {
        (Some(event), Some(first)) if received.request.start_revision != 0 => ensure(
            revision_of(event) <= first.revision.0,
            Guarantee::Resumable,
            (event, first),
        ),
        _ => Ok(()),
    }
}

/// Events must match the history in order. Only an event superseded within its own transaction may be missing.
fn reliable<'a>(
    received: &'a WatcherLog,
    expected: &'a [Recorded],
) -> Result<Vec<(&'a Event, &'a Recorded)>, GuaranteeViolation> {
    let mut expected = expected.iter();
    let mut matched = Vec::new();
    for event in received.events() {
        let same = |recorded: &&Recorded| {
            recorded.event.kv == event.kv && recorded.event.r#type == event.r#type
        };
        let next = expected
            .by_ref()
            .find(|recorded| !recorded.superseded || same(recorded));
        let next = next
            .filter(same)
            .ok_or_else(|| violation(Guarantee::Reliable, (event, next)))?;
        matched.push((event, next));
    }

    match expected.find(|recorded| !recorded.superseded) {
        Some(missing) => Err(violation(Guarantee::Reliable, missing)),
        None => Ok(matched),
    }
}

/// `prev_kv` must be correct if present. It must be present if it was requested, existed and is not compacted.
fn prev_kv(
    received: &WatcherLog,
    matched: &[(&Event, &Recorded)],
    compact_revision: i64,
) -> Result<(), GuaranteeViolation> {
    for (event, recorded) in matched {
        let before = if recorded.creates {
            None
        } else {
            recorded.before.as_ref()
        };
        let correct = match &event.prev_kv {
            Some(prev_kv) => received.request.prev_kv && Some(prev_kv) == before,
            None => {
                let compacted = recorded.revision.0 - 1 < compact_revision;
                !received.request.prev_kv || before.is_none() || compacted
            }
        };
        ensure(correct, Guarantee::PrevKv, (event, before))?;
    }
    Ok(())
}

fn is_create(matched: &[(&Event, &Recorded)]) -> Result<(), GuaranteeViolation> {
    for (event, recorded) in matched {
        let kv = event.kv.clone().unwrap_or_default();
        let marked_as_create = is_put(event) && kv.create_revision == kv.mod_revision;
        let first_version = is_put(event) && kv.version == 1;
        let correct = marked_as_create == recorded.creates && first_version == recorded.creates;
        ensure(correct, Guarantee::IsCreate, event)?;
    }
    Ok(())
}

fn ensure(
    holds: bool,
    guarantee: Guarantee,
    seen: impl std::fmt::Debug,
) -> Result<(), GuaranteeViolation> {
    if holds {
        Ok(())
    } else {
        Err(violation(guarantee, seen))
    }
}

fn violation(guarantee: Guarantee, seen: impl std::fmt::Debug) -> GuaranteeViolation {
    GuaranteeViolation {
        guarantee,
        detail: format!("{seen:?}"),
    }
}

fn is_put(event: &Event) -> bool {
    event.r#type == EventType::Put as i32
}

fn key_of(event: &Event) -> &[u8] {
    event.kv.as_ref().map_or(&[], |kv| &kv.key)
}

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn header_revision(response: &WatchResponse) -> i64 {
    response.header.as_ref().map_or(0, |header| header.revision)
}

fn is_progress(response: &WatchResponse) -> bool {
    response.events.is_empty() && !response.created && !response.canceled
}
