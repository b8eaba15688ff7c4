//! One notification in the ledger, with the state of its deliveries.

use std::collections::BTreeMap;

use kvorum_admin_api::format;
use kvorum_admin_api::health::CheckSeverity;
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Delivery, Notification};
use kvorum_types::Timestamp;
use serde::{Deserialize, Serialize};

use super::observation::shorten;

/// Takes the place of a check's name in the notice of dropped notifications.
pub(super) const DROPPED: &str = "notifications-dropped";
const FAILING_BYTES_MAX: usize = 600;

/// A notification with the data that orders it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// Logical clock: higher than that of every change that the entry's creator knew.
    pub(super) generation: u64,
    /// True if it was created without a quorum.
    pub(super) is_without_quorum: bool,
    pub(super) notification: Notification,
    /// For each channel in which some recipients have the notification, those that are still to be tried.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) deferred: BTreeMap<String, Vec<String>>,
    /// For the notice of dropped notifications, their number; otherwise 0.
    #[serde(default)]
    pub(super) dropped: u64,
}

impl Entry {
    pub(super) const fn new(
        notification: Notification,
        generation: u64,
        is_without_quorum: bool,
    ) -> Self {
        Self {
            generation,
            is_without_quorum,
            notification,
            deferred: BTreeMap::new(),
            dropped: 0,
        }
    }

    /// Returns `true` if it was created without a quorum.
    #[must_use]
    pub const fn is_without_quorum(&self) -> bool {
        self.is_without_quorum
    }

    pub(super) fn is_queued(&self) -> bool {
        let mut deliveries = self.notification.deliveries.iter();
        deliveries.any(|delivery| delivery.state.is_queued())
    }

    /// Returns the recipients of a channel that are still to be tried; none if that is all of them.
    pub(super) fn recipients(&self, channel: &str) -> &[String] {
        self.deferred.get(channel).map_or(&[], Vec::as_slice)
    }

    /// Sets the delivery of a channel, and the recipients that it has left.
    pub(super) fn set_delivery(&mut self, delivery: Delivery, recipients: &[String]) {
        let channel = &delivery.channel;
        if recipients.is_empty() {
            self.deferred.remove(channel);
        } else {
            self.deferred.insert(channel.clone(), recipients.to_vec());
        }

        let deliveries = &mut self.notification.deliveries;
        match deliveries.iter_mut().find(|ours| ours.channel == *channel) {
            Some(ours) => *ours = delivery,
            None => deliveries.push(delivery),
        }
    }

    pub(super) fn delivery(&self, channel: &str) -> Option<&Delivery> {
        let mut deliveries = self.notification.deliveries.iter();
        deliveries.find(|delivery| delivery.channel == channel)
    }

    /// Takes the delivery results of another copy of this entry, where they are more advanced.
    pub(super) fn merge_results(&mut self, other: &Self) {
        for theirs in &other.notification.deliveries {
            if let Some(ours) = self.delivery(&theirs.channel)
                && (theirs.state, theirs.unix_ms) > (ours.state, ours.unix_ms)
            {
                self.set_delivery(theirs.clone(), other.recipients(&theirs.channel));
            }
        }
    }

    /// Returns the notice that this notification was dropped, and those of an `earlier` notice. It goes to everyone who lacks
    /// one of them, and names the alerts that are still `failing`.
    pub(super) fn into_notice(self, earlier: Option<Self>, failing: &[String]) -> Self {
        let count = self.dropped.max(1) + earlier.as_ref().map_or(0, |earlier| earlier.dropped);
        let first = earlier.as_ref().unwrap_or(&self).notification.unix_ms;
        let failing = match failing {
            [] => "none".to_owned(),
            _ => shorten(&failing.join(", "), FAILING_BYTES_MAX),
        };
        let change = AlertChange {
            event: AlertEvent::Firing,
            check: DROPPED.to_owned(),
            subject: String::new(),
            severity: CheckSeverity::Advice,
            title: format!(
                "{} dropped",
                format::plural(count, "notification", "notifications")
            ),
            detail: format!(
                "Too many notifications waited for delivery, so those from {} to {} were dropped. Alerts until then that are still failing: {failing}.",
                Timestamp::from_unsigned_ms(first),
                Timestamp::from_unsigned_ms(self.notification.unix_ms),
            ),
            since_unix_ms: first,
        };

        // The ID is new, because the earlier notice may be in flight, and its result does not apply to this one.
        let notification = Notification {
            id: format!("{}-dropped", self.notification.id),
            unix_ms: first,
            member: self.notification.member.clone(),
            changes: vec![change],
            deliveries: Vec::new(),
        };
        let mut notice = Self {
            dropped: count,
            ..Self::new(notification, self.generation, self.is_without_quorum)
        };

        for entry in earlier.iter().chain([&self]) {
            notice.add_queued(entry);
        }
        notice
    }

    /// Queues this entry for the channels and recipients that lack `other`.
    fn add_queued(&mut self, other: &Self) {
        let deliveries = other.notification.deliveries.iter();
        for theirs in deliveries.filter(|delivery| delivery.state.is_queued()) {
            let channel = &theirs.channel;
            let (ours, mut recipients) =
                (self.recipients(channel), other.recipients(channel).to_vec());
            if ours.is_empty() && self.delivery(channel).is_some() {
                continue;
            }

            if !recipients.is_empty() {
                recipients.extend_from_slice(ours);
                recipients.sort();
                recipients.dedup();
            }
            self.set_delivery(theirs.clone(), &recipients);
        }
    }
}
