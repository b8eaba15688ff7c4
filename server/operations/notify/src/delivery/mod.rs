//! Sends one notification to one channel.

mod chat;
mod email;
mod heartbeat;
mod message;
mod reason;
mod webhook;

#[cfg(test)]
mod tests;

use std::time::Duration;

use kvorum_admin_api::notifications::Notification;

use crate::channels::{ChannelError, Target};
use crate::decision::{Outcome, PARTIAL};
pub use heartbeat::Heartbeat;
use message::Message;
pub use message::Origin;

/// Timeout of an HTTP request, including name resolution and the connection.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Failure of a delivery. It contains no credentials: no URL path, no token and no reply to a login.
#[derive(Debug, thiserror::Error)]
#[allow(missing_docs, reason = "the messages describe the variants")]
pub enum DeliveryError {
    #[error(transparent)]
    Channel(#[from] ChannelError),
    #[error(transparent)]
    Request(#[from] kvorum_net::RequestError),
    #[error("no response within {} s", TIMEOUT.as_secs())]
    Timeout,
    #[error("the server responded with {0}; redirects are not followed, so enter the final URL")]
    Redirect(hyper::StatusCode),
    #[error("the server responded with {status}{}", reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default())]
    Status {
        status: hyper::StatusCode,
        reason: Option<String>,
        retry_after: Option<Duration>,
    },
    #[error("SMTP server {server}: {reason}")]
    Smtp { server: String, reason: String },
    #[error("SMTP server {server} rejected the message: {reason}")]
    SmtpRejected { server: String, reason: String },
    #[error("{}: {reason}", PARTIAL)]
    SmtpRecipients {
        reason: String,
        deferred: Vec<String>,
    },
    #[error("the SMTP server rejected the login with code {0}; check the user name and password")]
    SmtpLogin(String),
    #[error("failed to prepare the message: {0}")]
    Prepare(String),
}

impl DeliveryError {
    fn prepare(error: impl std::fmt::Display) -> Self {
        Self::Prepare(error.to_string())
    }
}

impl From<DeliveryError> for Outcome {
    /// Most errors are retried, because an administrator can fix the channel or the receiver.
    fn from(error: DeliveryError) -> Self {
        let text = error.to_string();
        match error {
            // The content is rejected, and would block the notifications behind it.
            DeliveryError::Status { status, .. } if matches!(status.as_u16(), 400 | 413 | 422) => {
                Self::Rejected(text)
            }
            DeliveryError::SmtpRejected { .. } => Self::Rejected(text),
            DeliveryError::SmtpRecipients { deferred, .. } => Self::Partial {
                error: text,
                deferred,
            },
            DeliveryError::Status {
                retry_after: Some(pause),
                ..
            } => Self::Throttled(text, pause),
            _ => Self::Unavailable(text),
        }
    }
}

/// Sends a notification: over HTTP within 15 seconds, and by email within SMTP's timeouts. An email goes to `recipients`, or
/// to all if that is empty. Never blocks the thread.
///
/// Server certificates are verified with the host's CA bundle, which `SSL_CERT_FILE` overrides. Hosts without one use
/// the built-in public roots. HTTP requests honor the proxy variables.
///
/// # Errors
/// Returns an error unless the receiver accepted the notification.
pub async fn deliver(
    target: &Target,
    origin: &Origin,
    notification: &Notification,
    recipients: &[String],
) -> Result<(), DeliveryError> {
    let message = Message::new(origin, notification);
    if let Some(settings) = &target.channel.email {
        return email::send(settings, target.secret.as_ref(), message, recipients).await;
    }

    let result = tokio::time::timeout(TIMEOUT, webhook::send(target, message)).await;
    result.unwrap_or(Err(DeliveryError::Timeout))
}
