//! Text and JSON of a notification.

use kvorum_admin_api::ClusterId;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Notification};
use kvorum_types::Timestamp;
use serde_json::{Value, json};

use crate::decision::shorten;

/// Sizes to which details are cut, in bytes, until a message fits.
const DETAIL_STEPS: [usize; 6] = [400, 250, 150, 100, 50, 0];

/// The cluster that a notification is about.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// Name of the cluster.
    pub cluster_name: String,
    /// Cluster ID in hexadecimal.
    pub cluster_id: ClusterId,
    /// Console of the sending member, if it has one.
    pub console_url: Option<String>,
}

#[derive(Clone, Copy)]
pub(super) struct Message<'a> {
    pub(super) origin: &'a Origin,
    pub(super) notification: &'a Notification,
    detail_bytes_max: usize,
    changes_max: usize,
}

impl<'a> Message<'a> {
    pub(super) const fn new(origin: &'a Origin, notification: &'a Notification) -> Self {
        Self {
            origin,
            notification,
            detail_bytes_max: usize::MAX,
            changes_max: usize::MAX,
        }
    }

    /// Renders as much as fits into `bytes_max`. The details give way first, and then the least urgent changes.
    pub(super) fn fit(mut self, bytes_max: usize, render: fn(Self) -> String) -> String {
        let mut detail_steps = DETAIL_STEPS.into_iter();
        loop {
            let mut text = render(self);
            if text.len() <= bytes_max {
                return text;
            }

            match (detail_steps.next(), self.changes().len()) {
                (Some(bytes), _) => self.detail_bytes_max = bytes,
                (None, count @ 2..) => self.changes_max = count - 1,
                // Only the console's URL can be this long, and it comes last.
                (None, _) => {
                    text.truncate(text.floor_char_boundary(bytes_max));
                    return text;
                }
            }
        }
    }

    /// Returns the changes that are shown.
    pub(super) fn changes(self) -> &'a [AlertChange] {
        let all = &self.notification.changes;
        &all[..all.len().min(self.changes_max)]
    }

    /// Returns the explanation of a change; empty if there is no space for it.
    pub(super) fn detail(self, change: &AlertChange) -> String {
        match change.event {
            _ if self.detail_bytes_max == 0 => String::new(),
            AlertEvent::Resolved => format!(
                "The check passes again. It started failing at {}.",
                Timestamp::from_unsigned_ms(change.since_unix_ms)
            ),
            AlertEvent::Firing | AlertEvent::Escalated => {
                shorten(&change.detail, self.detail_bytes_max)
            }
        }
    }

    /// Returns `critical`, `warning`, `resolved` or `test`, after the most urgent change.
    pub(super) fn status(self) -> &'static str {
        match self.notification.changes.first() {
            None => "test",
            Some(change) if change.event == AlertEvent::Resolved => "resolved",
            Some(change) if change.severity == CheckSeverity::Critical => "critical",
            Some(_) => "warning",
        }
    }

    pub(super) fn title(self) -> String {
        format!(
            "[{}] {}",
            self.origin.cluster_name,
            self.notification.summary()
        )
    }

    /// Returns the plain text that follows the title.
    pub(super) fn text(self) -> String {
        let paragraph = |change: &AlertChange| match self.notification.changes.len() {
            1 => self.detail(change),
            _ => {
                let (label, headline) = (change.label(), change.headline());
                let lines = format!("{label}: {headline}\n{}", self.detail(change));
                lines.trim_end().to_owned()
            }
        };

        let mut paragraphs = Vec::from_iter(self.changes().iter().map(paragraph));
        paragraphs.push(self.ending(&self.notification.member));
        paragraphs.join("\n\n")
    }

    /// Returns what follows the changes. `member` is the name of the sender, in the receiver's format.
    pub(super) fn ending(self, member: &str) -> String {
        let changes = &self.notification.changes;
        let notice = match changes.len() - self.changes().len() {
            _ if changes.is_empty() => {
                "This channel is notified when a health check starts failing and when it resolves.\n\n"
                    .to_owned()
            }
            0 => String::new(),
            omitted => format!("The console shows {omitted} more.\n\n"),
        };

        let is_outage = changes.first().is_some_and(|change| {
            change.check == CheckName::Quorum.as_str() && change.event != AlertEvent::Resolved
        });
        let page = if is_outage { "/recovery" } else { "" };
        let link = self
            .origin
            .console_url
            .as_ref()
            .map(|url| format!("\n{url}{page}"))
            .unwrap_or_default();
        let time = Timestamp::from_unsigned_ms(self.notification.unix_ms);
        format!("{notice}Reported by member {member} at {time}.{link}")
    }

    /// Returns the body for a generic webhook. The manual documents its fields.
    pub(super) fn json(self) -> Value {
        let check = |change: &AlertChange| {
            json!({
                "name": change.check,
                "event": change.event,
                "severity": change.severity,
                "subject": change.subject,
                "title": change.title,
                "detail": change.detail,
                "since": Timestamp::from_unsigned_ms(change.since_unix_ms).to_string(),
            })
        };

        json!({
            "id": self.notification.id,
            "time": Timestamp::from_unsigned_ms(self.notification.unix_ms).to_string(),
            "status": self.status(),
            "cluster": self.origin.cluster_name,
            "cluster_id": self.origin.cluster_id,
            "member": self.notification.member,
            "console_url": self.origin.console_url,
            "title": self.title(),
            "text": self.text(),
            "checks": Vec::from_iter(self.notification.changes.iter().map(check)),
        })
    }
}
