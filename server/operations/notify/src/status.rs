//! Whether notifications reach each channel, for the list of channels and as a health check.

use std::time::Duration;

use kvorum_admin_api::health::{CheckName, CheckRemedy, CheckSeverity, HealthCheck};
use kvorum_admin_api::notifications::{
    ChannelStatus, Delivery, DeliveryState, Notification, NotificationChannel,
};
use kvorum_types::Timestamp;

use crate::channels::Channels;
use crate::decision::has_arrived;

/// Time for which one channel may fail before the others are alerted, and all channels before that is critical.
const GRACE: Duration = Duration::from_mins(10);
/// Time for which all channels may fail without a warning.
const SILENCE_GRACE: Duration = Duration::from_secs(30);

/// Attempted deliveries to a channel as it is configured now, with their notifications. The latest is first.
struct Results<'a>(Vec<(&'a Notification, &'a Delivery)>);

impl<'a> Results<'a> {
    fn new(channels: &Channels, name: &str, history: &'a [Notification]) -> Self {
        let checksum = channels.checksum(name);
        let is_result = |delivery: &Delivery| {
            delivery.state != DeliveryState::Pending
                && (delivery.settings_checksum).is_none_or(|known| known == checksum)
        };
        let mut results = Vec::from_iter(deliveries(history, name));
        results.retain(|(_, delivery)| is_result(delivery));

        // Retries do not update the time, so a notification that is still stuck outranks newer results.
        results.sort_by_key(|(_, delivery)| (delivery.state.is_queued(), delivery.unix_ms));
        results.reverse();
        Self(results)
    }

    fn last(&self) -> Option<&'a Delivery> {
        self.0.first().map(|(_, delivery)| *delivery)
    }

    /// Returns the oldest notification since which every result is a failure.
    fn first_failure(&self, is_failure: fn(&Delivery) -> bool) -> Option<&'a Notification> {
        let failures = (self.0.iter()).take_while(|(_, delivery)| is_failure(delivery));
        let notifications = failures.map(|(notification, _)| *notification);
        notifications.min_by_key(|notification| notification.unix_ms)
    }
}

fn deliveries<'a>(
    history: &'a [Notification],
    channel: &str,
) -> impl Iterator<Item = (&'a Notification, &'a Delivery)> {
    history.iter().filter_map(move |notification| {
        let mut deliveries = notification.deliveries.iter();
        let delivery = deliveries.find(|delivery| delivery.channel == channel)?;
        Some((notification, delivery))
    })
}

/// Returns each channel with its latest result. A result does not count once the channel has been changed.
#[must_use]
pub fn channel_statuses(channels: &Channels, history: &[Notification]) -> Vec<ChannelStatus> {
    let status = |channel: &NotificationChannel| {
        let last = Results::new(channels, &channel.name, history).last();
        let queued = deliveries(history, &channel.name)
            .filter(|(_, delivery)| delivery.state.is_queued())
            .count();

        ChannelStatus {
            channel: channel.clone(),
            last: last.map(|last| Delivery {
                settings_checksum: None,
                ..last.clone()
            }),
            queued: queued as u64,
        }
    };
    channels.list().iter().map(status).collect()
}

/// Returns a failing check for each channel whose notifications do not arrive.
#[must_use]
pub fn delivery_checks(
    channels: &Channels,
    history: &[Notification],
    now: Timestamp,
) -> Vec<HealthCheck> {
    let age =
        |notification: &Notification| now.since(Timestamp::from_unsigned_ms(notification.unix_ms));
    let names = channels.list().iter().map(|channel| &channel.name);
    let all = Vec::from_iter(names.map(|name| (name, Results::new(channels, name, history))));

    let silent_for = |results: &Results<'_>| {
        let failure = results.first_failure(|delivery| !has_arrived(delivery));
        failure.map_or(Duration::ZERO, age)
    };
    let silence = all.iter().map(|(_, results)| silent_for(results)).min();
    let silence = silence.unwrap_or_default();

    let check = |(name, results): &(&String, Results<'_>)| {
        let first = results.first_failure(|delivery| !delivery.error.is_empty())?;
        let (severity, title) = if silence >= GRACE {
            (CheckSeverity::Critical, "All notifications failing")
        } else if silence >= SILENCE_GRACE || age(first) >= GRACE {
            (CheckSeverity::Warning, "Notifications failing")
        } else {
            return None;
        };

        let detail = format!(
            "Notifications do not reach the channel {name}: {}. The first one affected is \"{}\".",
            results.last()?.error.trim_end_matches('.'),
            first.summary(),
        );
        let remedy = CheckRemedy::Link {
            label: "View channels".to_owned(),
            path: "/notifications".to_owned(),
        };
        let check = HealthCheck::new(CheckName::NotificationDelivery, severity, title, detail);
        Some(check.about(name).with_remedy(remedy))
    };
    all.iter().filter_map(check).collect()
}

#[cfg(test)]
mod tests {
    use kvorum_admin_api::Secret;
    use kvorum_admin_api::notifications::SaveChannelRequest;

    use super::*;
    use CheckSeverity::{Critical, Warning};
    use DeliveryState::{Delivered, Failed, Retrying};

    fn save(channels: &mut Channels, name: &str, path: &str) {
        let request = SaveChannelRequest {
            name: name.into(),
            replace: channels.checksum(name) != 0,
            url: Some(Secret(format!("https://example.com/{path}"))),
            ..SaveChannelRequest::default()
        };
        channels.save(request, true).expect("it is valid");
    }

    /// Returns two channels, and a notification from time 0 with these results.
    fn sent(results: [(DeliveryState, &str); 2]) -> (Channels, [Notification; 1]) {
        let mut channels = Channels::default();
        let mut deliveries = Vec::new();
        for (name, (state, error)) in ["a", "b"].into_iter().zip(results) {
            save(&mut channels, name, "hook");
            deliveries.push(Delivery {
                channel: name.into(),
                state,
                unix_ms: 0,
                error: error.into(),
                settings_checksum: Some(channels.checksum(name)),
            });
        }

        let notification = Notification {
            id: "1".into(),
            unix_ms: 0,
            member: "m".into(),
            changes: Vec::new(),
            deliveries,
        };
        (channels, [notification])
    }

    #[test]
    fn severity_follows_what_is_left_and_for_how_long() {
        let (works, stuck, lost) = ((Delivered, ""), (Retrying, "404"), (Failed, "554"));
        let partial = (Delivered, "no such user");
        let mailbox_full = format!("{}: 452", crate::decision::PARTIAL);
        let deferred = (Retrying, mailbox_full.as_str());

        for (results, seconds, expected) in [
            ([works, works], 9999, vec![]),
            ([works, stuck], 599, vec![]),
            ([works, stuck], 600, vec![Warning]),
            ([partial, partial], 600, vec![Warning, Warning]),
            ([deferred, deferred], 599, vec![]),
            ([deferred, deferred], 600, vec![Warning, Warning]),
            ([lost, stuck], 29, vec![]),
            ([lost, stuck], 30, vec![Warning, Warning]),
            ([lost, stuck], 600, vec![Critical, Critical]),
        ] {
            let (channels, history) = sent(results);
            let now = Timestamp::from_unsigned_ms(seconds * 1000);
            let checks = delivery_checks(&channels, &history, now);

            let severities = Vec::from_iter(checks.iter().map(|check| check.severity));
            assert_eq!(severities, expected, "{results:?} after {seconds} s");
        }
    }

    #[test]
    fn changed_channel_has_no_result() {
        let (mut channels, history) = sent([(Delivered, ""); 2]);
        save(&mut channels, "b", "another");

        let statuses = channel_statuses(&channels, &history);
        let has_result = Vec::from_iter(statuses.iter().map(|status| status.last.is_some()));
        assert_eq!(has_result, [true, false]);
    }
}
