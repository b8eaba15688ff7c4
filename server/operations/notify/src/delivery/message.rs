//! Text and JSON of a notification.

use kvorum_admin_api::ClusterId;
use kvorum_admin_api::health::{CheckName, CheckSeverity};
use kvorum_admin_api::notifications::{AlertChange, AlertEvent, Notification};
use kvorum_types::Timestamp;
use serde_json::{Value, json};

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
}

impl Message<'_> {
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
        let Notification {
            changes,
            member,
            unix_ms,
            ..
        } = self.notification;
        let describe = |change: &AlertChange| match change.event {
            AlertEvent::Resolved => format!(
                "The check passes again. It started failing at {}.",
                Timestamp::from_unsigned_ms(change.since_unix_ms)
            ),
            AlertEvent::Firing | AlertEvent::Escalated => change.detail.clone(),
        };

        let mut paragraphs: Vec<String> = match changes.as_slice() {
            [] => vec![
                "This channel is notified when a health check starts failing and when it resolves."
                    .to_owned(),
            ],
            [only] => vec![describe(only)],
            several => several
                .iter()
                .map(|change| {
                    format!(
                        "{}: {}\n{}",
                        change.label(),
                        change.headline(),
                        describe(change)
                    )
                })
                .collect(),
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
        paragraphs.push(format!(
            "Reported by member {member} at {}.{link}",
            Timestamp::from_unsigned_ms(*unix_ms)
        ));
        paragraphs.join("\n\n")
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

    /// Returns the body for Slack. Escaping prevents a subject, which a client may have chosen, from adding mentions.
    pub(super) fn slack_json(self) -> Value {
        let text = format!("*{}*\n{}", self.title(), self.text())
            .replace('&', "&amp;")
            .replace('<', "&lt;")
            .replace('>', "&gt;");
        json!({ "text": text })
    }
}
