//! Sends one notification to one channel.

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
use crate::decision::Outcome;
pub use heartbeat::Heartbeat;
use message::Message;
pub use message::Origin;

/// Timeout of a whole attempt, including name resolution and the connection.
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
    },
    #[error("SMTP server {server}: {reason}")]
    Smtp { server: String, reason: String },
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
        match error {
            // The content is rejected, and would block the notifications behind it.
            DeliveryError::Status { status, .. } if matches!(status.as_u16(), 400 | 413 | 422) => {
                Self::Rejected(error.to_string())
            }
            _ => Self::Unavailable(error.to_string()),
        }
    }
}

/// Sends a notification, within 15 seconds. Never blocks the thread.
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
) -> Result<(), DeliveryError> {
    let message = Message {
        origin,
        notification,
    };
    let sending = async {
        match &target.channel.email {
            Some(settings) => email::send(settings, target.secret.as_ref(), message).await,
            None => webhook::send(target, message).await,
        }
    };

    let result = tokio::time::timeout(TIMEOUT, sending).await;
    result.unwrap_or(Err(DeliveryError::Timeout))
}
