//! Decides what to report, who reports it, and when to retry. Uses no clock, random source, file or socket.
//!
//! Every member has a [`Notifier`]. Its state is the replicated [`Ledger`] plus its own *unsaved* entries: new
//! notifications and delivery results that are not in the ledger yet. Normally these are saved within milliseconds.
//! Without a quorum or disk space they stay unsaved, delivery continues, and they are merged into the ledger later.

mod entry;
mod holds;
mod ledger;
mod observation;
mod outages;

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use kvorum_admin_api::notifications::{AlertChange, Delivery, DeliveryState, Notification};
use kvorum_types::Timestamp;

pub use entry::Entry;
use holds::Holds;
use ledger::ENTRIES_MAX;
pub use ledger::Ledger;
pub(crate) use observation::shorten;
pub use observation::{Observation, Role};
pub use outages::EndedOutage;

const BACKOFF_MS_MIN: u64 = 2_000;
const BACKOFF_MS_MAX: u64 = 60_000;
/// Longest pause that a receiver can demand.
const RETRY_AFTER_MS_MAX: u64 = 15 * 60_000;
/// Minimum interval between updates of a delivery's error, so that retries cause no periodic writes.
const ERROR_UPDATE_INTERVAL: Duration = Duration::from_hours(1);
const ERROR_BYTES_MAX: usize = 240;
/// Start of the error of a delivery that has reached some recipients.
pub(crate) const PARTIAL: &str = "the SMTP server did not accept every recipient";

/// Returns `true` if at least one recipient has the notification.
pub(crate) fn has_arrived(delivery: &Delivery) -> bool {
    delivery.state == DeliveryState::Delivered || delivery.error.starts_with(PARTIAL)
}

/// Instruction to send a notification to a channel, and to pass the result to [`Notifier::finish`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// Name of the channel.
    pub channel: String,
    /// What to send.
    pub notification: Notification,
    /// Recipients that an earlier attempt has left; empty for all.
    pub recipients: Vec<String>,
}

/// Result of an [`Attempt`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The receiver accepted the notification.
    Delivered,
    /// Some recipients have it, and others do not.
    Partial {
        /// What the server said about the others.
        error: String,
        /// Those of them for whom a later attempt may succeed.
        deferred: Vec<String>,
    },
    /// The attempt failed for this reason, and a later one may succeed.
    Unavailable(String),
    /// Like `Unavailable`, and the receiver demands this pause.
    Throttled(String, Duration),
    /// The receiver will never accept this notification, for this reason.
    Rejected(String),
}

impl Attempt {
    fn queue(&self) -> QueueKey {
        QueueKey::new(&self.channel, &self.recipients)
    }
}

/// A channel has two queues, so that one full mailbox holds up nothing for the other recipients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct QueueKey {
    channel: String,
    /// True for the notifications that only some recipients lack.
    is_deferred: bool,
}

impl QueueKey {
    fn new(channel: &str, recipients: &[String]) -> Self {
        Self {
            channel: channel.to_owned(),
            is_deferred: !recipients.is_empty(),
        }
    }
}

/// State of one queue on this member.
#[derive(Debug, Default)]
struct Queue {
    /// ID of the notification that is being sent.
    in_flight: Option<String>,
    failures: u32,
    retry_at_ms: u64,
    /// ID of the notification whose attempt failed last.
    failed: Option<String>,
}

impl Queue {
    /// Returns the one of its `entries`, which are oldest first, to send now.
    fn next<'a>(&self, key: &QueueKey, entries: &[&'a Entry], now_ms: u64) -> Option<&'a Entry> {
        if self.in_flight.is_some() || now_ms < self.retry_at_ms {
            return None;
        }

        // Deferred notifications may wait for different mailboxes, so they take turns.
        let has_failed = |entry: &&Entry| Some(&entry.notification.id) == self.failed.as_ref();
        let failed = entries
            .iter()
            .position(has_failed)
            .filter(|_| key.is_deferred);
        let following = failed.and_then(|index| entries.get(index + 1));
        following.or(entries.first()).copied()
    }

    /// Delays the next attempt after a failure, by at least `pause`.
    fn back_off(&mut self, pause: Duration, now_ms: u64) {
        let backoff_ms = (BACKOFF_MS_MIN << self.failures.min(8)).min(BACKOFF_MS_MAX);
        let demanded_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
        self.retry_at_ms = now_ms + demanded_ms.clamp(backoff_ms, RETRY_AFTER_MS_MAX);
        self.failures = self.failures.saturating_add(1);
    }
}

impl Outcome {
    /// Returns the result for the whole notification, if the attempt was only for the `rest` of its recipients.
    fn with_earlier_recipients(self, rest: &[String]) -> Self {
        let (error, deferred) = match self {
            Self::Unavailable(error) | Self::Throttled(error, _) if !rest.is_empty() => {
                (error, rest.to_vec())
            }
            Self::Rejected(error) if !rest.is_empty() => (error, Vec::new()),
            other => return other,
        };

        let error = format!("{PARTIAL}: {error}");
        Self::Partial { error, deferred }
    }
}

/// Notification state of one member.
#[derive(Debug, Default)]
pub struct Notifier {
    saved: Ledger,
    unsaved: Vec<Entry>,
    holds: Holds,
    queues: BTreeMap<QueueKey, Queue>,
}

impl Notifier {
    /// Takes the current ledger, and forgets the unsaved entries that it contains.
    pub fn set_saved(&mut self, saved: Ledger) {
        let mut merged = saved.clone();
        self.unsaved.retain(|entry| {
            let before = merged.clone();
            merged.merge(entry);
            merged != before
        });
        self.saved = saved;
    }

    /// Returns the entries that are not in the ledger yet.
    #[must_use]
    pub fn unsaved(&self) -> &[Entry] {
        &self.unsaved
    }

    /// Adds an unsaved entry, such as one from before a restart or from another member without a quorum.
    pub fn add_unsaved(&mut self, entry: Entry) {
        let mut unsaved = self.unsaved.iter_mut();
        match unsaved.find(|known| known.notification.id == entry.notification.id) {
            Some(known) => known.merge_results(&entry),
            None => self.unsaved.push(entry),
        }

        if self.unsaved.len() > ENTRIES_MAX {
            let mut unsaved = self.unsaved.iter();
            let test = unsaved.position(|entry| entry.notification.changes.is_empty());
            self.unsaved.remove(test.unwrap_or(0));
        }
    }

    /// Adds a test notification to the history.
    pub fn add_test(&mut self, mut notification: Notification) {
        for delivery in &mut notification.deliveries {
            delivery.error = shorten(&delivery.error, ERROR_BYTES_MAX);
            if delivery.state == DeliveryState::Delivered {
                self.retry_now(&delivery.channel);
            }
        }

        self.add_unsaved(Entry::new(notification, 0, false));
    }

    /// Resets the backoff of a channel that was changed, or is known to work.
    pub fn retry_now(&mut self, channel: &str) {
        for (key, queue) in &mut self.queues {
            if key.channel == channel {
                queue.failures = 0;
                queue.retry_at_ms = 0;
            }
        }
    }

    /// Returns the ledger with the unsaved entries.
    #[must_use]
    pub fn view(&self) -> Cow<'_, Ledger> {
        self.merged(self.unsaved.iter())
    }

    fn merged<'a>(&self, entries: impl Iterator<Item = &'a Entry>) -> Cow<'_, Ledger> {
        let mut view = Cow::Borrowed(&self.saved);
        for entry in entries {
            view.to_mut().merge(entry);
        }
        view
    }

    /// Returns the ledger to write, if it has changed.
    #[must_use]
    pub fn to_save(&self, role: Role) -> Option<Ledger> {
        // The leader would send an entry again that it learns of while a follower is still sending it.
        let is_ready = |entry: &&Entry| {
            let id = &entry.notification.id;
            let mut queues = self.queues.values();
            let is_in_flight = queues.any(|queue| queue.in_flight.as_ref() == Some(id));
            role == Role::Leader || !is_in_flight || self.saved.entry(id).is_some()
        };

        let merged = self.merged(self.unsaved.iter().filter(is_ready));
        let is_changed = matches!(&merged, Cow::Owned(merged) if *merged != self.saved);
        (role.has_quorum() && is_changed).then(|| merged.into_owned())
    }

    /// Advances the hold times. If changes are due, creates a notification and returns its ID, which `new_id` provides.
    pub fn observe(
        &mut self,
        seen: &Observation<'_>,
        new_id: impl FnOnce() -> String,
    ) -> Option<String> {
        let mut holds = std::mem::take(&mut self.holds);
        let changes = holds.observe(&self.view(), seen);
        self.holds = holds;

        (!changes.is_empty()).then(|| self.create(new_id(), changes, seen))
    }

    /// Creates the notification of one of the `outages`, which are oldest first, and returns its ID. Returns `None` if each
    /// was reported, was covered by an alert, or is routine.
    pub fn report_outage(
        &mut self,
        outages: &[EndedOutage],
        seen: &Observation<'_>,
    ) -> Option<String> {
        // Unlike an alert, an outage is an event without a notification.
        if seen.role != Role::Leader || seen.channels.is_empty() {
            return None;
        }

        let due = outages::next_due(outages, &self.view())?;
        Some(self.create(due.id.clone(), vec![outages::change(due)], seen))
    }

    /// Adds a notification for all channels, and returns its ID.
    fn create(&mut self, id: String, changes: Vec<AlertChange>, seen: &Observation<'_>) -> String {
        let generation = self.view().next_generation();
        let pending = |channel: &String| Delivery {
            channel: channel.clone(),
            state: DeliveryState::Pending,
            unix_ms: seen.time.unsigned_ms(),
            error: String::new(),
            settings_checksum: None,
        };
        let notification = Notification {
            id: id.clone(),
            unix_ms: seen.time.unsigned_ms(),
            member: seen.member.to_owned(),
            changes,
            deliveries: seen.channels.iter().map(pending).collect(),
        };

        self.add_unsaved(Entry::new(
            notification,
            generation,
            !seen.role.has_quorum(),
        ));
        id
    }

    /// Discards a new notification that could not be saved because this member lost leadership. The next leader
    /// decides for itself.
    pub fn withdraw(&mut self, id: &str) {
        self.unsaved.retain(|entry| entry.notification.id != id);
    }

    /// Returns the attempts to start now: the next notification of each idle queue.
    pub fn attempts(&mut self, role: Role, now_ms: u64) -> Vec<Attempt> {
        // Entries in the ledger belong to the leader, which may still exist on the other side of a partition.
        let may_send = |entry: &&Entry| match role {
            Role::Leader => true,
            Role::Follower => false,
            Role::NoQuorum { is_sender } => {
                let is_saved = self.saved.entry(&entry.notification.id).is_some();
                is_sender && entry.is_without_quorum && !is_saved
            }
        };

        let view = self.view();
        let mut queued: BTreeMap<QueueKey, Vec<&Entry>> = BTreeMap::new();
        for entry in view.entries.iter().filter(may_send) {
            for Delivery { channel, state, .. } in &entry.notification.deliveries {
                if state.is_queued() {
                    let key = QueueKey::new(channel, entry.recipients(channel));
                    queued.entry(key).or_default().push(entry);
                }
            }
        }

        let idle = Queue::default();
        let attempt = |(key, entries): (QueueKey, Vec<&Entry>)| {
            let queue = self.queues.get(&key).unwrap_or(&idle);
            let entry = queue.next(&key, &entries, now_ms)?;
            Some(Attempt {
                recipients: entry.recipients(&key.channel).to_vec(),
                notification: entry.notification.clone(),
                channel: key.channel,
            })
        };
        let attempts = Vec::from_iter(queued.into_iter().filter_map(attempt));
        drop(view);

        for attempt in &attempts {
            let queue = self.queues.entry(attempt.queue()).or_default();
            queue.in_flight = Some(attempt.notification.id.clone());
        }
        attempts
    }

    /// Records the result of an attempt, which used the channel with this [checksum](crate::Channels::checksum). Returns
    /// `false` if it only repeats an earlier failure.
    pub fn finish(
        &mut self,
        attempt: &Attempt,
        (outcome, checksum): (Outcome, u32),
        now_ms: u64,
        time: Timestamp,
    ) -> bool {
        let mut recipients = Vec::new();
        let mut pause = Duration::ZERO;
        let (state, error) = match outcome.with_earlier_recipients(&attempt.recipients) {
            Outcome::Delivered => (DeliveryState::Delivered, String::new()),
            Outcome::Partial { error, deferred } if deferred.is_empty() => {
                (DeliveryState::Delivered, error)
            }
            Outcome::Partial { error, deferred } => {
                recipients = deferred;
                (DeliveryState::Retrying, error)
            }
            Outcome::Unavailable(error) => (DeliveryState::Retrying, error),
            Outcome::Throttled(error, demanded) => {
                pause = demanded;
                (DeliveryState::Retrying, error)
            }
            Outcome::Rejected(error) => (DeliveryState::Failed, error),
        };
        let error = shorten(&error, ERROR_BYTES_MAX);

        let failures = self
            .queues
            .remove(&attempt.queue())
            .map_or(0, |queue| queue.failures);
        if state == DeliveryState::Retrying {
            let key = QueueKey::new(&attempt.channel, &recipients);
            let is_same_queue = key == attempt.queue();
            let queue = self.queues.entry(key).or_default();
            queue.failures = if is_same_queue { failures } else { 0 };
            queue.failed = is_same_queue.then(|| attempt.notification.id.clone());
            queue.back_off(pause, now_ms);
        }

        let Some(mut entry) = self.view().entry(&attempt.notification.id).cloned() else {
            return true;
        };
        let Some(delivery) = entry.delivery(&attempt.channel) else {
            return true;
        };

        let updated = Timestamp::from_unsigned_ms(delivery.unix_ms);
        let is_recent = time.distance(updated) < ERROR_UPDATE_INTERVAL;
        let is_same = delivery.state == state
            && delivery.settings_checksum == Some(checksum)
            && entry.recipients(&attempt.channel) == recipients;
        if is_same && failures > 0 && (delivery.error == error || is_recent) {
            return false;
        }

        let delivery = Delivery {
            channel: attempt.channel.clone(),
            state,
            unix_ms: time.unsigned_ms().max(delivery.unix_ms + 1),
            error,
            settings_checksum: Some(checksum),
        };
        entry.set_delivery(delivery, &recipients);
        self.add_unsaved(entry);
        true
    }
}
