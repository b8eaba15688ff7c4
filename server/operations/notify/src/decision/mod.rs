//! Decides what to report, who reports it, and when to retry. Uses no clock, random source, file or socket.
//!
//! Every member has a [`Notifier`]. Its state is the replicated [`Ledger`] plus its own *unsaved* entries: new
//! notifications and delivery results that are not in the ledger yet. Normally these are saved within milliseconds.
//! Without a quorum or disk space they stay unsaved, delivery continues, and they are merged into the ledger later.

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

use holds::Holds;
use ledger::ENTRIES_MAX;
pub use ledger::{Entry, Ledger};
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

/// Delivery state of one channel on this member.
#[derive(Debug, Default)]
struct Queue {
    /// ID of the notification that is being sent.
    in_flight: Option<String>,
    failures: u32,
    retry_at_ms: u64,
    /// ID of a notification that some recipients have, and the recipients that are left.
    deferred: Option<(String, Vec<String>)>,
}

impl Outcome {
    /// Returns the result for the whole notification, if the attempt was only for the `rest` of its recipients.
    fn with_earlier_recipients(self, rest: &[String]) -> Self {
        let (error, deferred) = match self {
            Self::Unavailable(error) if !rest.is_empty() => (error, rest.to_vec()),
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
    queues: BTreeMap<String, Queue>,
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

        self.add_unsaved(Entry {
            generation: 0,
            is_without_quorum: false,
            notification,
        });
    }

    /// Resets the backoff of a channel that was changed, or is known to work.
    pub fn retry_now(&mut self, channel: &str) {
        if let Some(queue) = self.queues.get_mut(channel) {
            queue.failures = 0;
            queue.retry_at_ms = 0;
            queue.deferred = None;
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
        self.add_unsaved(Entry {
            generation,
            is_without_quorum: !seen.role.has_quorum(),
            notification: Notification {
                id: id.clone(),
                unix_ms: seen.time.unsigned_ms(),
                member: seen.member.to_owned(),
                changes,
                deliveries: seen.channels.iter().map(pending).collect(),
            },
        });
        id
    }

    /// Discards a new notification that could not be saved because this member lost leadership. The next leader
    /// decides for itself.
    pub fn withdraw(&mut self, id: &str) {
        self.unsaved.retain(|entry| entry.notification.id != id);
    }

    /// Returns the attempts to start now: for each idle channel, its oldest queued notification.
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

        let mut attempts: Vec<Attempt> = Vec::new();
        for entry in self.view().entries.iter().filter(may_send) {
            for Delivery { channel, state, .. } in &entry.notification.deliveries {
                let is_waiting = self
                    .queues
                    .get(channel)
                    .is_some_and(|queue| queue.in_flight.is_some() || now_ms < queue.retry_at_ms);
                let is_taken = attempts.iter().any(|attempt| attempt.channel == *channel);
                if state.is_queued() && !is_waiting && !is_taken {
                    attempts.push(Attempt {
                        channel: channel.clone(),
                        notification: entry.notification.clone(),
                        recipients: Vec::new(),
                    });
                }
            }
        }

        for attempt in &mut attempts {
            let queue = self.queues.entry(attempt.channel.clone()).or_default();
            if let Some((id, recipients)) = &queue.deferred
                && *id == attempt.notification.id
            {
                attempt.recipients.clone_from(recipients);
            }
            queue.in_flight = Some(attempt.notification.id.clone());
        }
        attempts
    }

    /// Returns `true` if another notification waits for the channel of an attempt.
    fn is_followed(&self, attempt: &Attempt) -> bool {
        let view = self.view();
        let others = (view.notifications()).filter(|other| other.id != attempt.notification.id);
        others
            .flat_map(|other| &other.deliveries)
            .any(|delivery| delivery.channel == attempt.channel && delivery.state.is_queued())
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
        let mut recipients = attempt.recipients.clone();
        let mut pause = Duration::ZERO;
        let (state, error) = match outcome.with_earlier_recipients(&attempt.recipients) {
            Outcome::Delivered => (DeliveryState::Delivered, String::new()),
            // One full mailbox must not hold up what follows for the other recipients.
            Outcome::Partial { error, deferred }
                if deferred.is_empty() || self.is_followed(attempt) =>
            {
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
            .remove(&attempt.channel)
            .map_or(0, |queue| queue.failures);
        if state == DeliveryState::Retrying {
            let backoff_ms = (BACKOFF_MS_MIN << failures.min(8)).min(BACKOFF_MS_MAX);
            let demanded_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            let queue = Queue {
                in_flight: None,
                failures: failures.saturating_add(1),
                retry_at_ms: now_ms + demanded_ms.clamp(backoff_ms, RETRY_AFTER_MS_MAX),
                deferred: Some((attempt.notification.id.clone(), recipients)),
            };
            self.queues.insert(attempt.channel.clone(), queue);
        }

        let Some(mut entry) = self.view().entry(&attempt.notification.id).cloned() else {
            return true;
        };
        let mut deliveries = entry.notification.deliveries.iter_mut();
        let Some(delivery) = deliveries.find(|delivery| delivery.channel == attempt.channel) else {
            return true;
        };

        let updated = Timestamp::from_unsigned_ms(delivery.unix_ms);
        let is_recent = time.distance(updated) < ERROR_UPDATE_INTERVAL;
        let is_same = delivery.state == state
            && delivery.settings_checksum == Some(checksum)
            && delivery.error.starts_with(PARTIAL) == error.starts_with(PARTIAL);
        if is_same && failures > 0 && (delivery.error == error || is_recent) {
            return false;
        }

        delivery.state = state;
        delivery.error = error;
        delivery.settings_checksum = Some(checksum);
        delivery.unix_ms = time.unsigned_ms().max(delivery.unix_ms + 1);
        self.add_unsaved(entry);
        true
    }
}
