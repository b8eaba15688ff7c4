//! HTTP delivery: generic JSON, Slack and ntfy.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use hyper::Request;
use hyper::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue, RETRY_AFTER, USER_AGENT};
use kvorum_admin_api::notifications::ChannelKind;

use super::message::Message;
use super::reason::{self, Credentials};
use super::{DeliveryError, chat};
use crate::channels::{Target, parse_url};

/// ntfy turns a longer message into an attachment.
const NTFY_BYTES_MAX: usize = 4000;

pub(super) async fn send(target: &Target, message: Message<'_>) -> Result<(), DeliveryError> {
    let request =
        request(target, parse_url(&target.url.0)?, message).map_err(DeliveryError::prepare)?;
    exchange(request).await
}

/// Sends a request, and fails unless the response is a success.
pub(super) async fn exchange(mut request: Request<String>) -> Result<(), DeliveryError> {
    let agent = HeaderValue::from_static(concat!("kvorum/", env!("CARGO_PKG_VERSION")));
    request.headers_mut().insert(USER_AGENT, agent);

    // The roots are not kept, as notifications are rare.
    let tls = tokio::task::spawn_blocking(|| kvorum_net::tls_config(None))
        .await
        .map_err(DeliveryError::prepare)?
        .map_err(DeliveryError::prepare)?;
    let credentials = Credentials::of(&request);
    let response = kvorum_net::send(request, &tls).await?;

    let status = response.status();
    match status {
        _ if status.is_success() => Ok(()),
        _ if status.is_redirection() => Err(DeliveryError::Redirect(status)),
        _ => {
            let retry_after = response.headers().get(RETRY_AFTER).and_then(parse_seconds);
            Err(DeliveryError::Status {
                status,
                reason: reason::read(response, &credentials).await,
                retry_after,
            })
        }
    }
}

fn parse_seconds(value: &HeaderValue) -> Option<Duration> {
    Duration::try_from_secs_f64(value.to_str().ok()?.parse().ok()?).ok()
}

fn request(
    target: &Target,
    uri: hyper::Uri,
    message: Message<'_>,
) -> hyper::http::Result<Request<String>> {
    let mut request = Request::post(uri);
    if let Some(token) = &target.secret {
        request = request.header(AUTHORIZATION, format!("Bearer {}", token.0));
    }

    let json = match target.channel.kind {
        ChannelKind::Ntfy => return ntfy_request(request, message),
        ChannelKind::Slack => chat::json(message),
        ChannelKind::Webhook | ChannelKind::Email => message.json(),
    };
    request
        .header(CONTENT_TYPE, "application/json")
        .body(json.to_string())
}

fn ntfy_request(
    request: hyper::http::request::Builder,
    message: Message<'_>,
) -> hyper::http::Result<Request<String>> {
    let (priority, tag) = match message.status() {
        "critical" => ("urgent", "rotating_light"),
        "warning" => ("high", "warning"),
        _ => ("default", "white_check_mark"),
    };

    // ntfy decodes whatever looks like an encoded word.
    let mut title = message.title();
    if title.contains("=?") || !title.bytes().all(|byte| matches!(byte, b' '..=b'~')) {
        title = format!("=?UTF-8?B?{}?=", STANDARD.encode(&title));
    }

    let text = message.fit(NTFY_BYTES_MAX, Message::text);
    request
        .header(CONTENT_TYPE, "text/plain; charset=utf-8")
        .header("Title", title)
        .header("Priority", priority)
        .header("Tags", tag)
        .body(text)
}
