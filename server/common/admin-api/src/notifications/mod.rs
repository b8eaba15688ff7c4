//! Notification channels, and the notifications sent to them.

use serde::{Deserialize, Serialize};

use crate::Secret;
use crate::health::CheckSeverity;

/// Type of a notification channel.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum ChannelKind {
    /// HTTP POST with a JSON document.
    #[default]
    Webhook,
    /// Incoming webhook of Slack or a compatible service.
    Slack,
    /// Topic on an ntfy server.
    Ntfy,
    /// Email through an SMTP server.
    Email,
}

impl ChannelKind {
    /// Returns the display name.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Webhook => "Webhook",
            Self::Slack => "Slack",
            Self::Ntfy => "ntfy",
            Self::Email => "Email",
        }
    }
}

/// Encryption of the connection to an SMTP server.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum SmtpSecurity {
    /// The connection is upgraded to TLS. Delivery fails if the server does not offer that.
    #[default]
    Starttls,
    /// TLS from the start.
    Tls,
    /// No encryption.
    None,
}

impl SmtpSecurity {
    /// Returns the usual port.
    #[must_use]
    pub const fn default_port(self) -> u16 {
        match self {
            Self::Starttls => 587,
            Self::Tls => 465,
            Self::None => 25,
        }
    }
}

/// SMTP server and addresses of an email channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct EmailSettings {
    /// Host name or address of the server.
    pub host: String,
    /// Port of the server.
    #[cfg_attr(feature = "openapi", schema(maximum = 65535))]
    pub port: u16,
    /// Encryption of the connection.
    pub security: SmtpSecurity,
    /// Login name; empty to send without logging in.
    #[serde(default)]
    pub user: String,
    /// Sender address.
    pub from: String,
    /// Recipient addresses.
    pub to: Vec<String>,
}

/// Destination of notifications, without its credentials. The `notification-channels` setting is a list of these.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NotificationChannel {
    /// Unique name.
    pub name: String,
    /// Type of the channel.
    pub kind: ChannelKind,
    /// URL, or only its scheme, host and port if it is sealed. Empty for email.
    #[serde(default)]
    pub url: String,
    /// True if the full URL is stored as a credential.
    #[serde(default)]
    pub is_url_sealed: bool,
    /// True if a token or an SMTP password is stored.
    #[serde(default)]
    pub has_secret: bool,
    /// Settings of an email channel.
    #[serde(default)]
    pub email: Option<EmailSettings>,
}

impl NotificationChannel {
    /// Describes where notifications go.
    #[must_use]
    pub fn destination(&self) -> String {
        match &self.email {
            Some(email) => format!("{} via {}:{}", email.to.join(", "), email.host, email.port),
            None if self.is_url_sealed => format!("{}/…", self.url),
            None => self.url.clone(),
        }
    }
}

/// Request that adds or changes a channel.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SaveChannelRequest {
    /// Name of the channel.
    pub name: String,
    /// Type of the channel.
    pub kind: ChannelKind,
    /// True to change the existing channel of this name, false to add one.
    #[serde(default)]
    pub replace: bool,
    /// Full URL; `None` for email, or to keep the stored one.
    #[serde(default)]
    pub url: Option<Secret>,
    /// Bearer token or SMTP password. `None` keeps the stored one, which requires an unchanged server. An empty string
    /// removes it.
    #[serde(default)]
    pub secret: Option<Secret>,
    /// Settings of an email channel.
    #[serde(default)]
    pub email: Option<EmailSettings>,
}

/// Response of `SaveChannel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct SavedChannel {
    /// False if the channel already existed exactly as requested.
    pub is_changed: bool,
}

/// Request that names a channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChannelRef {
    /// Name of the channel.
    pub name: String,
}

/// What happened to an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum AlertEvent {
    /// The check started failing.
    Firing,
    /// A warning became critical.
    Escalated,
    /// The check passes again.
    Resolved,
}

/// Change of one health check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct AlertChange {
    /// What happened.
    pub event: AlertEvent,
    /// Name of the check.
    pub check: String,
    /// Subject of the check; empty for the whole cluster.
    pub subject: String,
    /// Severity; for a resolution, the highest that was reported.
    pub severity: CheckSeverity,
    /// Title of the check.
    pub title: String,
    /// Details of the failure; empty for a resolution.
    pub detail: String,
    /// When the check started failing, in Unix milliseconds.
    pub since_unix_ms: u64,
}

impl AlertChange {
    /// Returns `Resolved`, `Critical`, `Warning` or `Notice`.
    #[must_use]
    pub const fn label(&self) -> &'static str {
        match (self.event, self.severity) {
            (AlertEvent::Resolved, _) => "Resolved",
            (_, CheckSeverity::Critical) => "Critical",
            (_, CheckSeverity::Advice) => "Notice",
            _ => "Warning",
        }
    }

    /// Returns the title with the subject.
    #[must_use]
    pub fn headline(&self) -> String {
        if self.subject.is_empty() {
            self.title.clone()
        } else {
            format!("{} ({})", self.title, self.subject)
        }
    }
}

/// Progress of a delivery, in ascending order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
#[serde(rename_all = "snake_case")]
pub enum DeliveryState {
    /// Not attempted yet.
    Pending,
    /// An attempt failed, and further ones follow.
    Retrying,
    /// Not delivered, and not attempted again.
    Failed,
    /// The receiver accepted it.
    Delivered,
}

impl DeliveryState {
    /// Returns `true` while the notification is queued for the channel.
    #[must_use]
    pub const fn is_queued(self) -> bool {
        matches!(self, Self::Pending | Self::Retrying)
    }

    /// Returns the display name.
    #[must_use]
    pub const fn label(self) -> &'static str {
        match self {
            Self::Pending => "Pending",
            Self::Retrying => "Retrying",
            Self::Failed => "Failed",
            Self::Delivered => "Delivered",
        }
    }
}

/// Result of sending one notification to one channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Delivery {
    /// Name of the channel.
    pub channel: String,
    /// Progress of the delivery.
    pub state: DeliveryState,
    /// Time of this result, in Unix milliseconds.
    pub unix_ms: u64,
    /// Reason of the failure, or why some recipients were left out, without credentials; otherwise empty.
    pub error: String,
    /// Checksum of the channel's settings at the attempt. Only members exchange it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[cfg_attr(feature = "openapi", schema(ignore))]
    pub settings_checksum: Option<u32>,
}

/// One message about the checks that changed together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct Notification {
    /// Unique ID, which is the same for all channels and attempts.
    pub id: String,
    /// Time of creation, in Unix milliseconds.
    pub unix_ms: u64,
    /// Name of the member that created it.
    pub member: String,
    /// Changes, most urgent first. Empty for a test.
    pub changes: Vec<AlertChange>,
    /// Result for each channel.
    pub deliveries: Vec<Delivery>,
}

impl Notification {
    /// Returns a one-line summary, such as `Critical: No quorum`.
    #[must_use]
    pub fn summary(&self) -> String {
        match self.changes.as_slice() {
            [] => "Test notification".to_owned(),
            [only] => format!("{}: {}", only.label(), only.headline()),
            [first, rest @ ..] => format!(
                "{}: {} and {} more",
                first.label(),
                first.headline(),
                rest.len()
            ),
        }
    }
}

/// A channel and the state of its deliveries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct ChannelStatus {
    /// The channel.
    pub channel: NotificationChannel,
    /// Latest result; `None` if the history has no attempt with the channel's present settings.
    pub last: Option<Delivery>,
    /// Number of notifications that wait for delivery.
    pub queued: u64,
}

/// Response of `ListNotifications`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(utoipa::ToSchema))]
pub struct NotificationsResponse {
    /// Channels, sorted by name.
    pub channels: Vec<ChannelStatus>,
    /// Place in this member's configuration file that declares the channels, which then cannot be changed here.
    pub declared_in: Option<String>,
    /// Recent notifications, newest first.
    pub history: Vec<Notification>,
}
